//! Recovers a store that has lost both catalogs, for an open that skips damage. It builds a catalog in
//! memory:
//!
//! 1. It finds the segments by their file names and headers.
//! 2. It opens the linked segments, which hold only values.
//! 3. It replays the compacted segments, and then the log segments. No segment has a recorded end, so it
//!    searches each file for its last frame.
//! 4. It adds the stream segments, which hold one long value each. They come last, because only the replayed
//!    entries record their lengths and checksums.
//!
//! Two log segments may have the same frames, because an earlier recovery may have copied the last frames of
//! a segment into a new one. The later segment wins, and the frames in the earlier one are *void*.
//!
//! The result may be incomplete. A missing segment is noticed only between two other segments, and segments
//! that the catalog had dropped may return.
//!
//! Invariant: every replayed frame passes its checksums, as in a normal recovery.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};

use super::active::{ActiveScan, NO_VOID_FRAMES, read_active};
use super::policy::{RecoveryPolicy, Skipped};
use super::{
    Files, LogState, Recovered, Replay, frames_of, open_segment, replay_sealed, replay_undecided,
    report_hole_before, report_if_stream_is_missing, state_before,
};
use crate::env::{Access, Disk};
use crate::error::{Error, Result};
use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
use crate::format::entry::{EntryHeader, Layout, Place};
use crate::format::frame::FrameHeader;
use crate::format::identity::Identity;
use crate::format::names;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind, stream_file_length};
use crate::log::checkpoint::coverage::Coverage;
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};

/// A checkpoint is usable only together with a catalog that it matches.
const NO_CHECKPOINT: Option<&Coverage> = None;

/// Reads the store in `dir`. It also replays the valid frames that may not be durable, so
/// [`Recovered::active`] is `None`.
pub(super) fn recover(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<Recovered> {
    let files = Files { disk, dir, identity, map_bytes: 0 };
    let mut collector = StreamCollector { inner: replay, streams: BTreeMap::new() };
    let descriptions = find_descriptions(&**disk, dir, identity, policy)?;
    let mut recovered = Recovered {
        catalog: empty_catalog(identity),
        segments: Vec::new(),
        active: None,
        state: LogState::default(),
        unsynced: Vec::new(),
    };

    for description in of_kind(&descriptions, SegmentKind::Linked) {
        if let Some((segment, _)) = open_segment(&files, &description, NO_CHECKPOINT, policy)? {
            recovered.segments.push(segment);
        }
        recovered.catalog.add(description);
    }
    replay_compacted(&files, &descriptions, &mut recovered, policy, &mut collector)?;
    let logs = open_logs(&files, &descriptions, policy)?;
    replay_logs(&logs, identity, &mut recovered, policy, &mut collector)?;
    add_streams(&files, &descriptions, &collector.streams, &mut recovered, policy)?;

    recovered.state.durable_watermark = recovered.state.last_frame;
    recovered.catalog.last_frame = recovered.state.last_frame;
    recovered.catalog.last_sequence = recovered.state.last_sequence;
    Ok(recovered)
}

/// Replays the compacted segments. Each counts as sealed after its last valid header.
fn replay_compacted(
    files: &Files<'_>,
    descriptions: &[SegmentDescription],
    recovered: &mut Recovered,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<()> {
    let identity = files.identity;
    for mut description in of_kind(descriptions, SegmentKind::Compacted) {
        let Some((segment, length)) = open_segment(files, &description, NO_CHECKPOINT, policy)? else {
            continue;
        };
        let Some((end, last_frame)) = find_last_frame(&segment, length, identity)? else { continue };
        description.sealed = Some(Sealed { length: end, last_frame, last_sequence: Sequence(0) });
        segment.set_end(end);
        // A compacted segment numbers its frames independently of the log.
        let mut own_state = state_before(&description);
        replay_sealed(
            &segment,
            &description,
            segment_header::LENGTH,
            identity,
            &mut own_state,
            policy,
            replay,
        )?;
        recovered.segments.push(segment);
        recovered.catalog.add(description);
    }
    Ok(())
}

/// A log segment with at least one frame.
struct LogFile {
    description: SegmentDescription,
    segment: Arc<Segment>,
    length: u64,
}

/// Opens the log segments. Leaves out those without frames: they were never used, so they must not make the
/// frames of an earlier segment void.
fn open_logs(
    files: &Files<'_>,
    descriptions: &[SegmentDescription],
    policy: &mut RecoveryPolicy,
) -> Result<Vec<LogFile>> {
    let mut logs = Vec::new();
    for description in of_kind(descriptions, SegmentKind::Log) {
        let Some((segment, length)) = open_segment(files, &description, NO_CHECKPOINT, policy)? else {
            continue;
        };
        if find_last_frame(&segment, length, files.identity)?.is_some() {
            logs.push(LogFile { description, segment, length });
        }
    }
    Ok(logs)
}

/// Replays the log segments in order. Each is read like an active segment, up to its last valid frame.
fn replay_logs(
    logs: &[LogFile],
    identity: &Identity,
    recovered: &mut Recovered,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<()> {
    let Recovered { catalog, segments, state, .. } = recovered;
    for (index, LogFile { description, segment, length }) in logs.iter().enumerate() {
        let is_first_segment = state.last_frame == FrameNumber(0);
        // Segments may overlap here, so only a jump forward shows a hole.
        if !is_first_segment && description.first_frame > state.last_frame.next() {
            report_hole_before(segment, description.first_frame, state, policy)?;
        }
        // The frames here are void from the first frame of any later segment on.
        let later_first_frame = logs[index + 1..].iter().map(|later| later.description.first_frame).min();
        state.last_frame = state_before(description).last_frame;
        // Only the durable watermarks in this segment prove that frames after a hole in it were acknowledged.
        state.durable_watermark = FrameNumber(0);
        let scan = ActiveScan {
            start: segment_header::LENGTH,
            epoch: 0,
            length: *length,
            fallback_sequence: state.last_sequence,
            void_from: later_first_frame.unwrap_or(NO_VOID_FRAMES),
            identity,
        };
        let tail = read_active(Arc::clone(segment), &scan, state, policy, replay)?;
        replay_undecided(&tail, identity, state, policy, replay)?;
        segments.push(Arc::clone(segment));
        catalog.add(description.clone());
    }
    Ok(())
}

/// Adds the stream segments to which entries refer, and reports those that are missing.
fn add_streams(
    files: &Files<'_>,
    descriptions: &[SegmentDescription],
    referred_streams: &BTreeMap<SegmentId, StreamValue>,
    recovered: &mut Recovered,
    policy: &mut RecoveryPolicy,
) -> Result<()> {
    let Files { disk, dir, .. } = *files;
    for mut description in of_kind(descriptions, SegmentKind::Stream) {
        let Some(value) = referred_streams.get(&description.id) else { continue };
        description.sealed = Some(Sealed { length: stream_file_length(value.length), ..Sealed::default() });
        description.payload_length = value.length;
        description.payload_checksum = value.checksum;
        if report_if_stream_is_missing(disk, dir, &description, policy)? {
            continue;
        }
        let no_lease = Weak::new();
        recovered.segments.push(Arc::new(Segment::stream(dir, &description, Arc::clone(disk), no_lease)));
        recovered.catalog.add(description);
    }
    for &id in referred_streams.keys() {
        let is_found = descriptions.iter().any(|description| description.id == id);
        if !is_found {
            let path = dir.join(names::segment(id, SegmentKind::Stream));
            policy.report(Skipped::at(path, 0, "a stream that entries refer to is missing or unreadable"))?;
        }
    }
    Ok(())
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

fn of_kind(
    descriptions: &[SegmentDescription],
    kind: SegmentKind,
) -> impl Iterator<Item = SegmentDescription> {
    descriptions.iter().filter(move |description| description.kind == kind).cloned()
}

/// Builds a description from the header of each segment file, ascending by id. A header has no length, so
/// these descriptions have none either. Reports the files that do not have the right header.
fn find_descriptions(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    policy: &mut RecoveryPolicy,
) -> Result<Vec<SegmentDescription>> {
    let file_names = disk.list(dir).map_err(|e| Error::io("list", dir, &e))?;
    let mut ids: Vec<_> =
        file_names.iter().filter_map(|name| names::parse_segment(&name.to_string_lossy())).collect();
    ids.sort_by_key(|(id, kind)| (*id, kind.code()));
    let mut descriptions: Vec<SegmentDescription> = Vec::new();
    for (id, kind) in ids {
        let path = dir.join(names::segment(id, kind));
        let file = disk.open(&path, Access::Read).map_err(|e| Error::io("open", &path, &e))?;
        let mut bytes = [0; segment_header::BYTES];
        let read = file.read_full_at(&mut bytes, 0).map_err(|e| Error::io("read", &path, &e))?;
        let what = match SegmentHeader::decode(&bytes[..read]) {
            // The header of a linked segment belongs to a record log, and may even be damaged. That does no
            // harm, because the entries have the checksums of the values there.
            header if kind == SegmentKind::Linked => {
                let nonce = header.map(|header| header.nonce).unwrap_or_default();
                descriptions.push(SegmentDescription::linked(id, nonce));
                continue;
            }
            Some(header) if header.store_id != identity.store_id => "the file belongs to another store",
            Some(header) if (header.id, header.kind) != (id, kind) => "the file belongs to another segment",
            Some(header) => {
                descriptions.push(SegmentDescription::active(&header));
                continue;
            }
            None => "the segment's header fails its checksum, and no catalog has a copy of it",
        };
        policy.report(Skipped::at(path, 0, what))?;
    }
    Ok(descriptions)
}

/// The end and the number of the last frame with a valid header; `None` if there is none.
fn find_last_frame(
    segment: &Segment,
    length: u64,
    identity: &Identity,
) -> Result<Option<(u64, FrameNumber)>> {
    let map = segment.map()?;
    let mut frames = frames_of(segment, &map, length, identity);
    let mut last = None;
    let mut search_from = segment_header::LENGTH;
    while let Some((start, header)) =
        frames.find_header(search_from).map_err(|e| Error::io("read", &segment.path, &e))?
    {
        search_from = start + header.frame_length();
        // The file may end inside the frame.
        last = Some((search_from.min(length), header.number));
    }
    Ok(last)
}

/// The value of a stream segment, as an entry describes it.
struct StreamValue {
    length: u64,
    checksum: u32,
}

/// Passes the frames and entries on to `inner`, and collects the streams to which the entries refer.
struct StreamCollector<'a> {
    inner: &'a mut dyn Replay,
    streams: BTreeMap<SegmentId, StreamValue>,
}

impl Replay for StreamCollector<'_> {
    fn frame(&mut self, segment: &Arc<Segment>, offset: u64, header: &FrameHeader) {
        self.inner.frame(segment, offset, header);
    }

    fn entry(&mut self, segment: &Arc<Segment>, entry_header: &EntryHeader<'_>, layout: &Layout) {
        if let Place::External { segment: stream, length, checksum } = entry_header.place {
            self.streams.insert(stream, StreamValue { length, checksum });
        }
        self.inner.entry(segment, entry_header, layout);
    }
}
