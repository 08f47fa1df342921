//! Recovery: reads the segments at open, and distinguishes a torn write from corruption.
//!
//! The highest durable watermark decides. An invalid frame above it counts as a torn write, and the log ends
//! there. An invalid frame at or below it is corruption. Valid frames above it are *undecided*: they may
//! exist only in the page cache. `docs/format.md` §8 has the rules.
//!
//! [`listed`] goes through the segments of the catalog. This file replays the sealed segments, and [`active`] reads
//! the last listed one. [`unlisted`] continues in the segments that the catalog lacks. [`policy`] refuses or skips
//! corruption. [`without_catalog`] reads a store that has lost both catalogs. [`counter_limits`] refuses
//! numbers that could overflow. [`resume`] then makes the log writable. [`followed`] covers other processes.
//!
//! Invariant: only [`resume`] changes the disk.

use std::path::Path;
use std::sync::Arc;

use self::policy::{RecoveryPolicy, Skipped};
use super::checkpoint::coverage::Coverage;
use super::frame_reader::MapSource;
use super::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use super::segment::Segment;
use crate::env::{Access, Disk, StoreMap};
use crate::error::{Error, Result};
use crate::format::UNIT;
use crate::format::catalog::{Catalog, Sealed, SegmentRecord};
use crate::format::entry::{EntryHead, Layout};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::identity::{Identity, LogKind};
use crate::format::names;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind};
use crate::numbers::{FrameNumber, Sequence, Timestamp};

mod active;
pub(crate) mod counter_limits;
pub(crate) mod followed;
mod listed;
pub(crate) mod policy;
pub(crate) mod resume;
mod unlisted;
mod without_catalog;

pub(crate) use self::active::ActiveTail;
use self::listed::{ListedReader, ListedSegments};
use self::unlisted::Unsynced;

/// Receives the frames and entries of a store at open: first the compacted segments, then the log in order.
pub(crate) trait Replay {
    /// A valid frame. Its entries follow.
    fn frame(&mut self, segment: &Arc<Segment>, offset: u64, header: &FrameHeader);
    /// An entry of the last frame.
    fn entry(&mut self, segment: &Arc<Segment>, head: &EntryHead<'_>, layout: &Layout);
    /// The number in the last frame. Retention watermarks need no handling, because the state of the log
    /// tracks them.
    fn number(&mut self, _segment: &Arc<Segment>, _kind: FrameKind, _number: u64) {}
}

/// The contents of a store's files.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) catalog: Catalog,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) active: Option<ActiveTail>,
    /// The state of the log up to the last frame that was certainly durable, or lies in `unsynced`.
    pub(crate) state: LogState,
    /// The segments that `catalog` seals, unlike the catalog on disk.
    pub(crate) unsynced: Vec<Unsynced>,
}

/// The files of the store that is being recovered.
struct Files<'a> {
    disk: &'a Arc<dyn Disk>,
    dir: &'a Path,
    identity: &'a Identity,
    /// The least length of the map of a file that may grow.
    map_bytes: u64,
}

/// The facts from the checkpoints of a store.
#[derive(Debug, Default)]
pub(crate) struct Checkpointed {
    /// The highest durable watermark in any valid checkpoint. It is true even if that checkpoint does not
    /// match the catalog.
    pub(crate) durable_watermark: FrameNumber,
    /// The checkpoint from which the open continues.
    pub(crate) covered: Option<Coverage>,
    /// The state that a reader without the lock has chosen the checkpoint for.
    pub(crate) observed: Option<followed::Observed>,
}

/// The state of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogState {
    pub(crate) last_frame: FrameNumber,
    pub(crate) last_sequence: Sequence,
    pub(crate) time: Timestamp,
    pub(crate) durable_watermark: FrameNumber,
    pub(crate) retention_watermark: Sequence,
    /// The highest epoch of a frame.
    pub(crate) epoch: u32,
}

/// Reads the store in `dir` and passes its frames to `replay`, except the undecided frames of the active
/// segment: a writer first writes them again, and a reader calls [`replay_undecided`]. `policy` decides what
/// happens if something is missing.
pub(crate) fn recover(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    policy: &mut RecoveryPolicy,
    checkpoint: &Checkpointed,
    replay: &mut dyn Replay,
) -> Result<Recovered> {
    let observed = checkpoint.observed.as_ref();
    let map_bytes = observed.map_or(0, |observed| observed.map_bytes);
    let loaded = followed::load_catalog(&**disk, dir, observed)?;
    let faults: Vec<_> = loaded.faults().collect();
    let Some(catalog) = loaded.catalog else {
        let what = if loaded.damaged.is_empty() { "is missing" } else { "is damaged" };
        let path = dir.join(names::CATALOGS[0]);
        policy.report(Skipped::at(path, 0, format!("the catalog {what}, both copies")))?;
        return without_catalog::recover(disk, dir, identity, policy, replay);
    };
    for (path, what) in faults {
        policy.report_recovered(Skipped::at(path, 0, what));
    }
    let published_frame = observed.and_then(|observed| observed.frame);
    let has_writer = published_frame.is_some();
    // An observed catalog has the unlisted segments of a running writer already.
    let mut unlisted = if has_writer || identity.log_kind() != LogKind::Commits {
        Vec::new()
    } else {
        super::sealing::unlisted::find(&**disk, dir, &catalog)?
    };
    if observed.is_some() {
        // A writer may have started since the observation. Its segments are not pinned, and may shrink under a map.
        unlisted.retain(|segment| segment.first_frame.is_none_or(|first| first.epoch <= catalog.epoch));
    }
    let mut highest_watermark = catalog.durable_watermark.max(checkpoint.durable_watermark);
    // The only record of the last sync may be in an unlisted segment.
    for first_frame in unlisted.iter().filter_map(|segment| segment.first_frame.as_ref()) {
        highest_watermark = highest_watermark.max(first_frame.durable_watermark);
    }

    let files = Files { disk, dir, identity, map_bytes };
    let covered = checkpoint.covered.as_ref();
    let reader = ListedReader {
        files: &files,
        catalog: &catalog,
        covered,
        published_frame,
        highest_watermark,
        policy,
        replay,
    };
    let ListedSegments { segments, active, state } = reader.read()?;
    let mut recovered = Recovered { catalog, segments, active, state, unsynced: Vec::new() };
    if has_writer {
        unlisted::add_last_sequences(&mut recovered);
    }
    unlisted::follow(&files, &unlisted, &mut recovered, policy, replay)?;
    check_epoch(dir, &recovered, policy)?;
    Ok(recovered)
}

/// Reports frames with an epoch that the catalog does not know. A new epoch is in both copies of the catalog
/// before its first frame is written. So these copies are out of date, and so is their list of segments.
fn check_epoch(dir: &Path, recovered: &Recovered, policy: &mut RecoveryPolicy) -> Result<()> {
    let known = recovered.catalog.epoch;
    let undecided = recovered.active.iter().flat_map(|active| &active.undecided);
    let epoch = undecided.map(|(_, header)| header.epoch).chain([recovered.state.epoch]).max().unwrap_or(0);
    if epoch <= known {
        return Ok(());
    }
    let what =
        format!("the catalog has epoch {known}, but a frame has epoch {epoch}: this catalog is an older one");
    policy.report(Skipped::at(dir.join(names::CATALOGS[0]), 0, what))
}

/// The state of the log before the first frame of a segment. Only the frame number is known.
fn at_start_of(record: &SegmentRecord) -> LogState {
    LogState { last_frame: FrameNumber(record.first_frame.0.saturating_sub(1)), ..LogState::default() }
}

/// Reports that the frames between the log so far and `segment`, which begins with frame `first`, are
/// missing.
fn hole_before(
    segment: &Segment,
    first: FrameNumber,
    state: &LogState,
    policy: &mut RecoveryPolicy,
) -> Result<()> {
    let what = format!(
        "begins with frame {first}, and the segment before ends with frame {}: a segment is missing",
        state.last_frame
    );
    let last = FrameNumber(first.0.saturating_sub(1));
    policy.report(Skipped::at(&segment.path, 0, what).frames(state.last_frame.next(), last))
}

/// Checks the file of a stream. If it is missing or too short, reports that and returns true. Its entries can
/// then be listed but not read.
fn stream_is_missing(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    record: &SegmentRecord,
    policy: &mut RecoveryPolicy,
) -> Result<bool> {
    let path = dir.join(names::segment(record.id, record.kind));
    let needed = record.sealed.map_or(0, |sealed| sealed.length);
    let (offset, what) = match disk.open(&path, Access::Read) {
        Ok(file) => match file.length().map_err(|e| Error::io("read the length of", &path, &e))? {
            length if length >= needed => return Ok(false),
            length => (length, format!("the file ends here; {needed} bytes were written")),
        },
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => (0, "the file is missing".to_owned()),
        Err(e) => return Err(Error::io("open", &path, &e)),
    };
    policy.report(Skipped::at(&path, offset, what))?;
    Ok(true)
}

/// Passes the undecided frames to `replay` from their current position, and adds them to `state`.
pub(crate) fn replay_undecided(
    tail: &ActiveTail,
    identity: &Identity,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<()> {
    let segment = &tail.segment;
    let map = segment.map()?;
    let mut frames = frames_of(segment, &map, tail.end, identity);
    for (offset, header) in &tail.undecided {
        if advance(segment, *offset, header, identity, state, policy)? {
            replay_frame(segment, &mut frames, *offset, header, state, replay)?;
        }
    }
    Ok(())
}

/// The state of the log including the undecided frames, after checking that they are consecutive. Replays
/// nothing, so a writer can call this before it changes anything.
pub(crate) fn state_with_undecided(
    tail: &ActiveTail,
    identity: &Identity,
    state: LogState,
) -> Result<LogState> {
    let segment = &tail.segment;
    let map = segment.map()?;
    let mut frames = frames_of(segment, &map, tail.end, identity);
    let mut state = state;
    for (offset, header) in &tail.undecided {
        advance(segment, *offset, header, identity, &mut state, &mut RecoveryPolicy::Refuse)?;
        if header.kind == FrameKind::RetentionWatermark {
            let retention_watermark =
                frames.number(*offset).map_err(|e| Error::io("read", &segment.path, &e))?;
            state.retention_watermark = state.retention_watermark.max(Sequence(retention_watermark));
        }
    }
    Ok(state)
}

fn frames_of<'a>(
    segment: &Segment,
    map: &'a StoreMap,
    end: u64,
    identity: &Identity,
) -> FrameReader<MapSource<'a>> {
    FrameReader::up_to(segment, map, identity.alignment.bytes(), end)
}

/// Opens and maps a segment that is not a stream. Returns it with the length of its file, or `None` if it is
/// skipped. If the file may grow, its map has at least `map_bytes`.
fn open_segment(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    record: &SegmentRecord,
    covered: Option<&Coverage>,
    map_bytes: u64,
    policy: &mut RecoveryPolicy,
) -> Result<Option<(Arc<Segment>, u64)>> {
    let path = dir.join(names::segment(record.id, record.kind));
    let skipped = |offset, what: String| {
        let skipped = Skipped::at(&path, offset, what);
        match (record.kind, record.sealed) {
            (SegmentKind::Log, Some(sealed)) => skipped.frames(record.first_frame, sealed.last_frame),
            _ => skipped,
        }
    };
    let file = match disk.open(&path, Access::Read) {
        Ok(file) => file,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            policy.report(skipped(0, "the file is missing".to_owned()))?;
            return Ok(None);
        }
        Err(e) => return Err(Error::io("open", &path, &e)),
    };
    let length = file.length().map_err(|e| Error::io("read the length of", &path, &e))?;
    // The header was durable before the catalog listed the segment.
    let covered = covered.and_then(|covered| covered.segments.get(&record.id));
    let written = covered.map_or(segment_header::LENGTH, |(covered, _)| covered.end);
    let needed = record.sealed.map_or(written, |sealed| sealed.length);
    if length < needed {
        let what = format!("the file ends here; {needed} bytes were written");
        policy.report(Skipped::at(&path, length, what))?;
    }
    if length < segment_header::LENGTH {
        return Ok(None);
    }
    let mut header = [0; segment_header::BYTES];
    let read = file.read_full_at(&mut header, 0).map_err(|e| Error::io("read", &path, &e))?;
    // The catalog replaces a damaged header. A valid header of another segment means that the files were
    // exchanged.
    if let Some(header) = SegmentHeader::decode(&header[..read])
        && !record.has_header(&header, identity.store_id)
    {
        policy.report(skipped(0, "the file belongs to another store or another segment".to_owned()))?;
        return Ok(None);
    }
    // A linked segment has grown since the catalog recorded it.
    let mapped = if record.sealed.is_some() && record.kind != SegmentKind::Linked {
        needed.min(length)
    } else {
        length
    };
    let may_grow = record.sealed.is_none() || record.kind == SegmentKind::Linked;
    let map = if may_grow && map_bytes > mapped {
        file.map_ahead_for_store(map_bytes)
    } else {
        file.map_for_store(mapped)
    };
    let map = map.map_err(|e| Error::io("map", &path, &e))?;
    let mut record = record.clone();
    if let Some(sealed) = &mut record.sealed {
        sealed.length = mapped;
    }
    let segment = Segment::mapped(dir, &record, map);
    let segment = match covered {
        Some((covered, parts)) => segment.with_checkpoint(covered, parts.clone()),
        None => segment,
    };
    Ok(Some((Arc::new(segment), length)))
}

/// Reads a complete segment, all of which was acknowledged, from the frame at `offset` on. That frame must
/// follow `state`. The segment's own length is authoritative.
fn replay_sealed(
    segment: &Arc<Segment>,
    record: &SegmentRecord,
    mut offset: u64,
    identity: &Identity,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<()> {
    let io = |e| Error::io("read", &segment.path, &e);
    let sealed: Sealed = record.sealed.unwrap_or_default();
    let map = segment.map()?;
    let length = segment.end();
    let mut frames = frames_of(segment, &map, length, identity);
    while offset < length {
        let header = match frames.verify(offset, VerifyDepth::Keys).map_err(io)? {
            FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _) => header,
            FrameStatus::BadBody(header) => {
                let fault = frames.body_fault(offset, &header).map_err(io)?;
                policy.report(bad_body(segment, offset, &header, fault))?;
                state.last_frame = state.last_frame.max(header.number);
                offset += header.frame_length();
                continue;
            }
            FrameStatus::NoFrame => {
                let next = frames.find_header(offset + UNIT).map_err(io)?;
                if let Some(next @ (next_offset, _)) = &next
                    && policy.skips()
                {
                    let last = (state.last_frame, state.last_sequence);
                    let reconstructed =
                        frames.verify_without_header(offset, last, next, VerifyDepth::Keys).map_err(io)?;
                    if let FrameStatus::Valid(header) = reconstructed {
                        policy.report_recovered(reconstructed_header(segment, offset, &header));
                        if advance(segment, offset, &header, identity, state, policy)? {
                            replay_frame(segment, &mut frames, offset, &header, state, replay)?;
                        }
                        offset = *next_offset;
                        continue;
                    }
                }
                let last = next.map_or(sealed.last_frame, |(_, header)| FrameNumber(header.number.0 - 1));
                policy.report(bad_header(segment, offset, state, last))?;
                state.last_frame = state.last_frame.max(last);
                offset = next.map_or(length, |(at, _)| at);
                continue;
            }
        };
        if policy.skips()
            && let Some((offset, what)) = frames.dictionary_damage(&header).map_err(io)?
        {
            let made_up_for = segment.dictionary().is_some();
            policy.report(Skipped { made_up_for, ..Skipped::at(&segment.path, offset, what) })?;
        }
        if advance(segment, offset, &header, identity, state, policy)? {
            replay_frame(segment, &mut frames, offset, &header, state, replay)?;
        }
        offset += header.frame_length();
    }
    if state.last_frame != sealed.last_frame {
        policy.report(missing_frames(&segment.path, length, state.last_frame, sealed.last_frame))?;
        state.last_frame = state.last_frame.max(sealed.last_frame);
    }
    Ok(())
}

/// Checks that a frame is the next one, and adds it to the state. Returns `false` if the frame is skipped.
/// After skipped frames, sequences may be missing too, so they only have to increase.
fn advance(
    segment: &Segment,
    offset: u64,
    header: &FrameHeader,
    identity: &Identity,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
) -> Result<bool> {
    let is_from_compaction = matches!(header.kind, FrameKind::Moved | FrameKind::Dictionary);
    let is_in_compacted_segment = segment.kind == SegmentKind::Compacted;
    if is_from_compaction != is_in_compacted_segment || !header.kind.belongs_in(identity.log_kind()) {
        let what = format!("frame {} has the wrong kind for this segment", header.number);
        policy.report(Skipped::at(&segment.path, offset, what).frames(header.number, header.number))?;
        state.last_frame = state.last_frame.max(header.number);
        return Ok(false);
    }
    if header.number != state.last_frame.next() {
        let what = format!("found frame {}, expected frame {}", header.number, state.last_frame.next());
        policy.report(Skipped::at(&segment.path, offset, what).frames(header.number, header.number))?;
        return Ok(false);
    }
    let next = state.last_sequence.next();
    if header.kind == FrameKind::Commit && state.last_sequence.0 != 0 {
        let follows = if policy.skips() { header.sequence >= next } else { header.sequence == next };
        if !follows {
            let what = format!("found commit {}, expected commit {next}", header.sequence);
            let skipped = Skipped::at(&segment.path, offset, what).frames(header.number, header.number);
            policy.report(skipped.sequence(header.sequence))?;
            state.last_frame = header.number;
            return Ok(false);
        }
    }
    state.last_frame = header.number;
    state.durable_watermark = state.durable_watermark.max(header.durable_watermark);
    state.time = state.time.max(header.time);
    state.epoch = state.epoch.max(header.epoch);
    if header.kind == FrameKind::Commit {
        state.last_sequence = header.sequence;
    }
    Ok(true)
}

fn replay_frame(
    segment: &Arc<Segment>,
    frames: &mut FrameReader<MapSource<'_>>,
    offset: u64,
    header: &FrameHeader,
    state: &mut LogState,
    replay: &mut dyn Replay,
) -> Result<()> {
    let io = |e| Error::io("read", &segment.path, &e);
    segment.raise_last_sequence(header.sequence.0);
    replay.frame(segment, offset, header);
    if header.kind.has_number() {
        let number = frames.number(offset).map_err(io)?;
        if header.kind == FrameKind::RetentionWatermark {
            state.retention_watermark = state.retention_watermark.max(Sequence(number));
        }
        replay.number(segment, header.kind, number);
    }
    frames.entries(offset, header, &mut |head, layout| replay.entry(segment, head, layout)).map_err(io)?;
    segment.set_end(segment.end().max(offset + header.frame_length()));
    Ok(())
}

/// A finding for a frame of which only the header is damaged.
fn reconstructed_header(segment: &Segment, offset: u64, header: &FrameHeader) -> Skipped {
    let what = format!(
        "the header of frame {} is damaged; it was reconstructed from the frames around it",
        header.number
    );
    Skipped::at(&segment.path, offset, what).frames(header.number, header.number)
}

/// A finding for the frames after `state` up to `last`, the first of which has a damaged header.
fn bad_header(segment: &Segment, offset: u64, state: &LogState, last: FrameNumber) -> Skipped {
    let first = state.last_frame.next();
    if segment.kind == SegmentKind::Compacted {
        let what = format!("frame {first} of moved entries was acknowledged and cannot be read");
        return Skipped::at(&segment.path, offset, what).frames(first, last);
    }
    let sequence = state.last_sequence.next();
    let what = format!("frame {first} was acknowledged and cannot be read (sequence {sequence} or later)");
    Skipped::at(&segment.path, offset, what).frames(first, last).sequence(sequence)
}

fn bad_body(segment: &Segment, offset: u64, header: &FrameHeader, fault: &str) -> Skipped {
    let what = format!("the keys of frame {} (sequence {}) {fault}", header.number, header.sequence);
    let skipped = Skipped::at(&segment.path, offset, what).frames(header.number, header.number);
    if header.kind == FrameKind::Commit { skipped.sequence(header.sequence) } else { skipped }
}

fn missing_frames(path: &Path, offset: u64, last: FrameNumber, expected: FrameNumber) -> Skipped {
    let what = format!("it ends with frame {last}, and frame {expected} was acknowledged");
    Skipped::at(path, offset, what).frames(last.next(), expected)
}
