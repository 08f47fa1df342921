//! Packs short streams: a compaction copies their values into its output, and so frees their files.
//!
//! Versions before 0.1.3 gave every stream a file. Today only a very large commit of streams leaves short files.
//!
//! Invariant: no compaction depends on this. A stream keeps its file if it is damaged, or if the disk is nearly full.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::format::entry::{EntryHead, Place};
use crate::format::segment_header::SegmentKind;
use crate::log::frame_entry::OwnedSubject;
use crate::log::payload::PayloadRef;
use crate::log::segment::Segment;
use crate::maintenance::tasks::Maintenance;
use crate::options::VerifyReads;
use crate::state::store_state::StoreState;
use crate::value::Value;

impl Maintenance {
    fn short_stream_bytes(&self, segment: &Segment) -> u64 {
        let state = &self.state;
        let files = segment.streams().into_iter().filter_map(|id| state.log.segments.get(id));
        let short = files.filter(|file| state.is_short_stream(file));
        short.filter(|file| !file.packing_has_failed.load(Ordering::Relaxed)).map(|file| file.end()).sum()
    }

    /// The most bytes of streams that a compaction of `inputs` packs; 0 if the disk has too little space for them.
    pub(super) fn packable_bytes(&self, inputs: &[Arc<Segment>]) -> u64 {
        let stream_bytes = inputs.iter().map(|input| self.short_stream_bytes(input)).sum();
        if stream_bytes == 0 {
            return 0;
        }
        let live_bytes = self.sizes(inputs).live_bytes;
        let space = self.state.log.reserve.disk_space();
        // A sort writes the other entries twice, and commits go on meanwhile.
        let needed = 2 * (live_bytes + stream_bytes) + space.kept_bytes;
        if !space.is_full && space.free_bytes.is_none_or(|free| needed <= free) { stream_bytes } else { 0 }
    }

    /// For an idle store: the first of these inputs that has short streams, with the log segments that must go first.
    pub(super) fn choose_for_packing(&self, inputs: &[Arc<Segment>]) -> Vec<Arc<Segment>> {
        let Some(first) = inputs.iter().find(|input| self.short_stream_bytes(input) > 0) else {
            return Vec::new();
        };
        let chosen = if first.kind == SegmentKind::Log {
            inputs.iter().filter(|input| input.kind == first.kind && input.id <= first.id).cloned().collect()
        } else {
            vec![Arc::clone(first)]
        };
        if self.packable_bytes(&chosen) > 0 { chosen } else { Vec::new() }
    }
}

/// The new place and the verified value of an entry that refers to a short stream. `None` for any other entry, and if
/// the file cannot be read. The entry then keeps that file, so that reads and `verify` report it.
pub(super) fn packed(state: &StoreState, head: &EntryHead<'_>) -> Option<(Place, Value)> {
    let Place::External { segment, length, checksum } = head.place else { return None };
    if length > state.options.short_stream_bytes() {
        return None;
    }
    let subject = OwnedSubject::from(head.subject);
    let payload = state.external_payload(segment, length, checksum, None, &subject).transpose()?;
    let Ok(value) = payload.and_then(|payload| PayloadRef { policy: VerifyReads::Always, ..payload }.value())
    else {
        // Otherwise an idle store would rewrite the entry again and again.
        state.log.segments.get(segment)?.packing_has_failed.store(true, Ordering::Relaxed);
        return None;
    };
    Some((Place::Inline { length, checksum }, value))
}
