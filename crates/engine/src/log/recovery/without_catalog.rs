//! Recovers a store that has lost both catalogs. It finds the segments by their names and headers.
//!
//! The result may be incomplete. A missing segment is noticed only between two other segments, and segments
//! that the catalog had dropped may return.
//!
//! Invariant: every replayed frame passes its checksums, as in a normal recovery.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};

use super::active::{ActiveScan, read_active};
use super::policy::{RecoveryPolicy, Skipped};
use super::{
    LogState, Recovered, Replay, at_start_of, frames_of, hole_before, open_segment, replay_sealed,
    replay_undecided,
};
use crate::env::{Access, Disk};
use crate::error::{Error, Result};
use crate::format::catalog::{Catalog, Sealed, SegmentRecord};
use crate::format::entry::{EntryHead, Layout, Place};
use crate::format::frame::FrameHeader;
use crate::format::identity::Identity;
use crate::format::names;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind, stream_file_length};
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};

/// Reads the store in `dir`, including undecided frames, so [`Recovered::active`] is `None`.
pub(super) fn recover(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<Recovered> {
    let mut replay = StreamCollector { inner: replay, streams: BTreeMap::new() };
    let records = records(&**disk, dir, identity, policy)?;
    let mut catalog = empty_catalog(identity);
    let mut segments = Vec::new();
    let mut state = LogState::default();

    for record in of_kind(&records, SegmentKind::Linked) {
        if let Some((segment, _)) = open_segment(disk, dir, identity, &record, None, 0, policy)? {
            segments.push(segment);
        }
        catalog.add(record);
    }
    for mut record in of_kind(&records, SegmentKind::Compacted) {
        let Some((segment, length)) = open_segment(disk, dir, identity, &record, None, 0, policy)? else {
            continue;
        };
        let Some((end, last_frame)) = last_frame(&segment, length, identity)? else { continue };
        record.sealed = Some(Sealed { length: end, last_frame, last_sequence: Sequence(0) });
        segment.set_end(end);
        let mut own = at_start_of(&record);
        replay_sealed(&segment, &record, segment_header::LENGTH, identity, &mut own, policy, &mut replay)?;
        segments.push(segment);
        catalog.add(record);
    }
    let mut logs = Vec::new();
    for record in of_kind(&records, SegmentKind::Log) {
        let Some((segment, length)) = open_segment(disk, dir, identity, &record, None, 0, policy)? else {
            continue;
        };
        // A segment without frames was never used, and does not limit the segment before it.
        if last_frame(&segment, length, identity)?.is_some() {
            logs.push((record, segment, length));
        }
    }
    for at in 0..logs.len() {
        let (record, segment, length) = &logs[at];
        if state.last_frame.0 != 0 && record.first_frame > state.last_frame.next() {
            hole_before(segment, record.first_frame, &state, policy)?;
        }
        // A segment that was not closed cleanly is replaced by one that begins with the first frame that was
        // not certainly durable. From that frame on, the older segment is void.
        let later = logs[at + 1..].iter().map(|(record, ..)| record.first_frame).min();
        let before = later.unwrap_or(FrameNumber(u64::MAX));
        state.last_frame = FrameNumber(record.first_frame.0.saturating_sub(1));
        // Only the durable watermarks in this segment prove that frames after a hole in it were acknowledged.
        state.durable_watermark = FrameNumber(0);
        let scan = ActiveScan {
            start: segment_header::LENGTH,
            epoch: 0,
            length: *length,
            recorded: state.last_sequence,
            before,
            identity,
        };
        let tail = read_active(Arc::clone(segment), &scan, &mut state, policy, &mut replay)?;
        replay_undecided(&tail, identity, &mut state, policy, &mut replay)?;
        segments.push(Arc::clone(segment));
        catalog.add(record.clone());
    }
    state.durable_watermark = state.last_frame;

    let referred_streams = replay.streams;
    for mut record in of_kind(&records, SegmentKind::Stream) {
        // Only entries record the length and the checksum of a stream.
        let Some(&(length, checksum)) = referred_streams.get(&record.id) else { continue };
        record.sealed = Some(Sealed { length: stream_file_length(length), ..Sealed::default() });
        record.payload_length = length;
        record.payload_checksum = checksum;
        if crate::log::recovery::stream_is_missing(disk, dir, &record, policy)? {
            continue;
        }
        segments.push(Arc::new(Segment::stream(dir, &record, Arc::clone(disk), Weak::new())));
        catalog.add(record);
    }
    for segment in referred_streams.keys().filter(|id| !records.iter().any(|record| record.id == **id)) {
        let path = dir.join(names::segment(*segment, SegmentKind::Stream));
        policy.report(Skipped::at(path, 0, "a stream that entries refer to is missing or unreadable"))?;
    }
    catalog.last_frame = state.last_frame;
    catalog.last_sequence = state.last_sequence;
    Ok(Recovered { catalog, segments, active: None, state, unsynced: Vec::new() })
}

fn empty_catalog(identity: &Identity) -> Catalog {
    Catalog {
        generation: 0,
        identity: identity.encode(),
        epoch: 0,
        closed: false,
        last_frame: FrameNumber(0),
        last_sequence: Sequence(0),
        time: Timestamp(0),
        durable_watermark: FrameNumber(0),
        active_end: 0,
        retention_watermark: Sequence(0),
        next_segment: SegmentId(1),
        history: Sequence(0),
        segments: Vec::new(),
    }
}

fn of_kind(records: &[SegmentRecord], kind: SegmentKind) -> impl Iterator<Item = SegmentRecord> {
    records.iter().filter(move |record| record.kind == kind).cloned()
}

/// The headers of all segment files, ascending by id. They do not record lengths.
fn records(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    policy: &mut RecoveryPolicy,
) -> Result<Vec<SegmentRecord>> {
    let listed = disk.list(dir).map_err(|e| Error::io("list", dir, &e))?;
    let mut ids: Vec<_> =
        listed.iter().filter_map(|name| names::parse_segment(&name.to_string_lossy())).collect();
    ids.sort_by_key(|(id, kind)| (*id, kind.code()));
    let mut records: Vec<SegmentRecord> = Vec::new();
    for (id, kind) in ids {
        let path = dir.join(names::segment(id, kind));
        let file = disk.open(&path, Access::Read).map_err(|e| Error::io("open", &path, &e))?;
        let mut bytes = [0; segment_header::BYTES];
        let read = file.read_full_at(&mut bytes, 0).map_err(|e| Error::io("read", &path, &e))?;
        let what = match SegmentHeader::decode(&bytes[..read]) {
            // The entries have the checksums of its values, so its header does not matter.
            header if kind == SegmentKind::Linked => {
                records
                    .push(SegmentRecord::linked(id, header.map(|header| header.nonce).unwrap_or_default()));
                continue;
            }
            Some(header) if header.store_id != identity.store_id => "the file belongs to another store",
            Some(header) if (header.id, header.kind) != (id, kind) => "the file belongs to another segment",
            Some(header) => {
                records.push(SegmentRecord::active(&header));
                continue;
            }
            None => "the segment's header fails its checksum, and no catalog has a copy of it",
        };
        policy.report(Skipped::at(path, 0, what))?;
    }
    Ok(records)
}

/// The end and the number of the last frame with a valid header; `None` if there is none.
fn last_frame(segment: &Segment, length: u64, identity: &Identity) -> Result<Option<(u64, FrameNumber)>> {
    let map = segment.map()?;
    let mut frames = frames_of(segment, &map, length, identity);
    let mut last = None;
    let mut at = segment_header::LENGTH;
    while let Some((found, header)) =
        frames.find_header(at).map_err(|e| Error::io("read", &segment.path, &e))?
    {
        at = found + header.frame_length();
        last = Some((at.min(length), header.number));
    }
    Ok(last)
}

/// Passes everything on, and collects the facts about streams from the entries.
struct StreamCollector<'a> {
    inner: &'a mut dyn Replay,
    /// The length and the checksum of each stream.
    streams: BTreeMap<SegmentId, (u64, u32)>,
}

impl Replay for StreamCollector<'_> {
    fn frame(&mut self, segment: &Arc<Segment>, offset: u64, header: &FrameHeader) {
        self.inner.frame(segment, offset, header);
    }

    fn entry(&mut self, segment: &Arc<Segment>, head: &EntryHead<'_>, layout: &Layout) {
        if let Place::External { segment: stream, length, checksum } = head.place {
            self.streams.insert(stream, (length, checksum));
        }
        self.inner.entry(segment, head, layout);
    }
}
