//! Frees the files of short streams, by copying their values into the output of a compaction.
//!
//! A short stream, of at most 1 MiB, wastes a file of its own. To *pack* it is to copy its value into the
//! entry. Short streams have files if a release before 0.1.3 wrote them, or if they came in a very large
//! commit of streams.
//!
//! 1. A compaction asks `packable_bytes` whether its inputs have short streams, and whether these fit on the
//!    disk.
//! 2. If so, its output calls `packed` for each entry.
//! 3. The compaction ends by removing the stream files to which no entry refers any more.
//!
//! An idle store also starts a compaction only for this purpose, with the inputs from `choose_for_packing`.
//!
//! Invariant: no compaction depends on packing. A stream keeps its file if it is damaged, or if the disk is
//! nearly full.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::format::entry::{EntryHeader, Place};
use crate::format::segment_header::SegmentKind;
use crate::log::frame_entry::OwnedSubject;
use crate::log::payload::PayloadRef;
use crate::log::segment::Segment;
use crate::maintenance::tasks::Maintenance;
use crate::options::VerifyReads;
use crate::state::store_state::StoreState;
use crate::value::Value;

impl Maintenance {
    /// The length of the files of the short streams to which `segment` refers. Omits the streams that an
    /// earlier attempt could not read.
    fn short_stream_bytes(&self, segment: &Segment) -> u64 {
        let state = &self.state;
        let files = segment.streams().into_iter().filter_map(|id| state.log.segments.get(id));
        let short = files.filter(|file| state.is_short_stream(file));
        short.filter(|file| !file.packing_has_failed.load(Ordering::Relaxed)).map(|file| file.end()).sum()
    }

    /// The most bytes of streams that a compaction of `inputs` packs; 0 if the disk has too little space for
    /// them.
    pub(super) fn packable_bytes(&self, inputs: &[Arc<Segment>]) -> u64 {
        let stream_bytes = inputs.iter().map(|input| self.short_stream_bytes(input)).sum();
        if stream_bytes == 0 {
            return 0;
        }
        let live_bytes = self.sizes(inputs).live_bytes;
        let space = self.state.log.reserve.disk_space();
        // The factor 2 is a margin: a sort writes the other entries twice, and commits go on meanwhile.
        // `kept_bytes` is the part of the free space that the store reserves for deletes and compactions.
        let needed = 2 * (live_bytes + stream_bytes) + space.kept_bytes;
        let has_space = !space.is_full && space.free_bytes.is_none_or(|free| needed <= free);
        if has_space { stream_bytes } else { 0 }
    }

    /// Chooses the first of `inputs` that has short streams; nothing if the disk lacks the space. A log
    /// segment comes with all earlier log segments, because only the beginning of the log can be removed.
    pub(super) fn choose_for_packing(&self, inputs: &[Arc<Segment>]) -> Vec<Arc<Segment>> {
        let Some(first) = inputs.iter().find(|input| self.short_stream_bytes(input) > 0) else {
            return Vec::new();
        };
        let chosen = if first.kind == SegmentKind::Log {
            let logs = inputs.iter().filter(|input| input.kind == SegmentKind::Log);
            logs.filter(|log| log.id <= first.id).cloned().collect()
        } else {
            vec![Arc::clone(first)]
        };
        if self.packable_bytes(&chosen) > 0 { chosen } else { Vec::new() }
    }
}

/// For an entry that refers to a short stream: the verified value, and the `Place` that stores it in the
/// entry. `None` for any other entry, and if the file cannot be read. The entry then keeps that file, so that
/// reads and `verify` report the damage.
pub(super) fn packed(state: &StoreState, header: &EntryHeader<'_>) -> Option<(Place, Value)> {
    let Place::External { segment, length, checksum } = header.place else { return None };
    if length > state.options.short_stream_bytes() {
        return None;
    }
    let subject = OwnedSubject::from(header.subject);
    let sequence = None;
    let read = match state.external_payload(segment, length, checksum, sequence, &subject) {
        Ok(Some(payload)) => PayloadRef { policy: VerifyReads::Always, ..payload }.value(),
        // The store does not have the file.
        Ok(None) => return None,
        Err(error) => Err(error),
    };
    let Ok(value) = read else {
        // Without this mark, an idle store would rewrite the entry again and again.
        state.log.segments.get(segment)?.packing_has_failed.store(true, Ordering::Relaxed);
        return None;
    };
    Some((Place::Inline { length, checksum }, value))
}
