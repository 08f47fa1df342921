//! Recovery: reads the segments at every open, passes their frames to a [`Replay`] that builds the indexes,
//! and distinguishes a torn write from corruption.
//!
//! Frames, catalogs and checkpoints record a durable watermark. The highest one decides (`docs/format.md`
//! §8):
//!
//! | a frame that is | up to the watermark | above the watermark |
//! | --- | --- | --- |
//! | valid | is replayed | is *undecided*: it may exist only in the page cache |
//! | invalid | is corruption | is a torn write, and the log ends before it |
//!
//! Each piece of corruption is a *finding*, which goes to `policy.report`. Under the usual [`policy`] that
//! call fails the open. Only an open that skips damage runs the code after it.
//!
//! Two inputs, both in `Checkpointed`, narrow the work. A checkpoint covers the frames up to some point, and
//! these are not replayed. A reader without the lock brings the catalog that it has *observed*, and the last
//! frame that a running writer has published; the replay then ends at that frame.
//!
//! [`recover`] takes these steps:
//!
//! 1. It loads the catalog. If both copies are lost, [`without_catalog`] does the rest.
//! 2. [`listed`] goes through the segments of the catalog. The catalog records the end of each sealed
//!    segment, and this file replays those. [`active`] finds the end of the last, active segment.
//! 3. [`unlisted`] continues in the newer segments that the catalog lacks.
//!
//! A reader then calls [`replay_undecided`]. A writer checks the [`counter_limits`] and calls [`resume`],
//! which makes the undecided frames durable and the log writable. [`followed`] has the parts for stores that
//! several processes use.
//!
//! Invariant: only [`resume`] changes the disk.

use std::path::Path;
use std::sync::Arc;

use self::policy::{RecoveryPolicy, Skipped};
use super::checkpoint::coverage::Coverage;
use super::frame_reader::MapSource;
use super::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use super::sealing::unlisted::Unlisted;
use super::segment::Segment;
use crate::env::{Access, Disk, StoreMap};
use crate::error::{Error, Result};
use crate::format::UNIT;
use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
use crate::format::entry::{EntryHeader, Layout};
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
    /// An entry of the frame that was passed last.
    fn entry(&mut self, segment: &Arc<Segment>, entry_header: &EntryHeader<'_>, layout: &Layout);
    /// The body of the frame that was passed last, if that body is a number: a retention watermark, or the
    /// truncation of a record log. Recovery tracks retention watermarks itself, in [`LogState`].
    fn number(&mut self, _segment: &Arc<Segment>, _kind: FrameKind, _number: u64) {}
}

/// The contents of a store's files.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) catalog: Catalog,
    pub(crate) segments: Vec<Arc<Segment>>,
    /// The end of the active segment; `None` if no such segment was read.
    pub(crate) active: Option<ActiveTail>,
    /// The state of the log before the undecided frames of `active`.
    pub(crate) state: LogState,
    /// The segments that step 3 has sealed in `catalog`, and that the catalog on disk does not seal. Their
    /// frames are all replayed, but some may not be durable.
    pub(crate) unsynced: Vec<Unsynced>,
}

/// The files of the store that is being recovered.
struct Files<'a> {
    disk: &'a Arc<dyn Disk>,
    dir: &'a Path,
    identity: &'a Identity,
    /// The least length of the map of a file that may grow. It is 0 unless another process may append to the
    /// log.
    map_bytes: u64,
}

/// The facts that the caller has before recovery, from the checkpoints and from the other processes.
#[derive(Debug, Default)]
pub(crate) struct Checkpointed {
    /// The highest durable watermark in any valid checkpoint. It is true even if that checkpoint does not
    /// match the catalog.
    pub(crate) durable_watermark: FrameNumber,
    /// The checkpoint from which the open continues.
    pub(crate) covered: Option<Coverage>,
    /// For a reader without the lock: the catalog and the end of the log that it has observed. The checkpoint
    /// was chosen for that catalog, so recovery must use the same one.
    pub(crate) observed: Option<followed::Observed>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogState {
    pub(crate) last_frame: FrameNumber,
    pub(crate) last_sequence: Sequence,
    /// The greatest store time so far.
    pub(crate) time: Timestamp,
    pub(crate) durable_watermark: FrameNumber,
    /// The oldest commit that the log retains for watches and other readers of commits.
    pub(crate) retention_watermark: Sequence,
    /// The highest epoch of a frame. Each open for writing begins a new epoch.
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
    let unlisted = find_unlisted(&**disk, dir, identity, &catalog, observed)?;
    let mut highest_watermark = catalog.durable_watermark.max(checkpoint.durable_watermark);
    // The only record of the last sync may be in an unlisted segment.
    for first_frame in unlisted.iter().filter_map(|segment| segment.first_frame.as_ref()) {
        highest_watermark = highest_watermark.max(first_frame.durable_watermark);
    }

    let files = Files { disk, dir, identity, map_bytes };
    let covered = checkpoint.covered.as_ref();
    let listed_reader = ListedReader {
        files: &files,
        catalog: &catalog,
        covered,
        published_frame,
        highest_watermark,
        policy,
        replay,
    };
    let ListedSegments { segments, active, state } = listed_reader.read()?;
    let mut recovered = Recovered { catalog, segments, active, state, unsynced: Vec::new() };
    if has_writer {
        unlisted::add_last_sequences(&mut recovered);
    }
    unlisted::follow(&files, &unlisted, &mut recovered, policy, replay)?;
    check_epoch(dir, &recovered, policy)?;
    Ok(recovered)
}

/// The log segments after the active segment of `catalog`, in which the log may continue.
fn find_unlisted(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    catalog: &Catalog,
    observed: Option<&followed::Observed>,
) -> Result<Vec<Unlisted>> {
    // Beside a running writer, the observed catalog has these segments already. A record log never has any.
    let has_writer = observed.is_some_and(|observed| observed.frame.is_some());
    if has_writer || identity.log_kind() != LogKind::Commits {
        return Ok(Vec::new());
    }
    let mut segments = super::sealing::unlisted::find(disk, dir, catalog)?;
    if observed.is_some() {
        // A writer with a newer epoch may have started since the observation. This reader has not pinned its
        // segments, and they may shrink under a map.
        segments.retain(|segment| segment.first_frame.is_none_or(|first| first.epoch <= catalog.epoch));
    }
    Ok(segments)
}

/// Reports frames with an epoch that the catalog does not know. A new epoch is in both copies of the catalog
/// before its first frame is written. So these copies are out of date, and so is their list of segments.
fn check_epoch(dir: &Path, recovered: &Recovered, policy: &mut RecoveryPolicy) -> Result<()> {
    let catalog_epoch = recovered.catalog.epoch;
    let undecided = recovered.active.iter().flat_map(|active| &active.undecided);
    let frame_epoch = undecided.map(|(_, header)| header.epoch).fold(recovered.state.epoch, u32::max);
    if frame_epoch <= catalog_epoch {
        return Ok(());
    }
    let what = format!(
        "the catalog has epoch {catalog_epoch}, but a frame has epoch {frame_epoch}: \
         this catalog is an older one"
    );
    policy.report(Skipped::at(dir.join(names::CATALOGS[0]), 0, what))
}

/// The state of the log before the first frame of a segment. Only the frame number is known.
fn state_before(description: &SegmentDescription) -> LogState {
    LogState { last_frame: FrameNumber(description.first_frame.0.saturating_sub(1)), ..LogState::default() }
}

/// Reports that the frames between the log so far and `segment`, which begins with frame `first`, are
/// missing.
fn report_hole_before(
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

/// Checks the file of a stream segment, which holds one long value. If the file is missing or too short,
/// reports that and returns `true`. The entries that refer to it can then be listed but not read.
fn report_if_stream_is_missing(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    description: &SegmentDescription,
    policy: &mut RecoveryPolicy,
) -> Result<bool> {
    let path = dir.join(names::segment(description.id, description.kind));
    let needed = description.sealed.map_or(0, |sealed| sealed.length);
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

/// Passes the undecided frames to `replay` without writing them again, and adds them to `state`.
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
        if advance_state(segment, *offset, header, identity, state, policy)? {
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
        advance_state(segment, *offset, header, identity, &mut state, &mut RecoveryPolicy::Refuse)?;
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

/// Opens and maps a segment that is not a stream. Returns the segment with the length of its file, or `None`
/// if the policy skips it. If `coverage` includes the segment, the segment takes its facts from that
/// checkpoint.
fn open_segment(
    files: &Files<'_>,
    description: &SegmentDescription,
    coverage: Option<&Coverage>,
    policy: &mut RecoveryPolicy,
) -> Result<Option<(Arc<Segment>, u64)>> {
    let Files { disk, dir, identity, map_bytes } = *files;
    let path = dir.join(names::segment(description.id, description.kind));
    let whole_segment_lost = |what: &str| {
        let skipped = Skipped::at(&path, 0, what);
        match (description.kind, description.sealed) {
            (SegmentKind::Log, Some(sealed)) => skipped.frames(description.first_frame, sealed.last_frame),
            _ => skipped,
        }
    };
    let file = match disk.open(&path, Access::Read) {
        Ok(file) => file,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
            policy.report(whole_segment_lost("the file is missing"))?;
            return Ok(None);
        }
        Err(e) => return Err(Error::io("open", &path, &e)),
    };

    // A sealed segment must have its recorded length. An active one must have the part that the checkpoint
    // covers, and at least its header, which was durable before the catalog listed the segment.
    let length = file.length().map_err(|e| Error::io("read the length of", &path, &e))?;
    let covered = coverage.and_then(|coverage| coverage.segments.get(&description.id));
    let needed = match (description.sealed, covered) {
        (Some(sealed), _) => sealed.length,
        (None, Some((covered, _))) => covered.end,
        (None, None) => segment_header::LENGTH,
    };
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
        && !description.has_header(&header, identity.store_id)
    {
        policy.report(whole_segment_lost("the file belongs to another store or another segment"))?;
        return Ok(None);
    }

    // An active segment may be longer than the catalog knows. So may a linked one, which belongs to a record
    // log.
    let may_grow = description.sealed.is_none() || description.kind == SegmentKind::Linked;
    let readable_length = if may_grow { length } else { needed.min(length) };
    let map = if may_grow && map_bytes > readable_length {
        file.map_ahead_for_store(map_bytes)
    } else {
        file.map_for_store(readable_length)
    };
    let map = map.map_err(|e| Error::io("map", &path, &e))?;

    // The segment takes its end from this description, and that end must agree with the file.
    let mut description = description.clone();
    if let Some(sealed) = &mut description.sealed {
        sealed.length = readable_length;
    }
    let segment = Segment::mapped(dir, &description, map);
    let segment = match covered {
        Some((covered, parts)) => segment.with_checkpoint(covered, parts.clone()),
        None => segment,
    };
    Ok(Some((Arc::new(segment), length)))
}

/// Replays a sealed segment from the frame at `offset` on, which must follow `state`. All frames of a sealed
/// segment were durable, so any damage is corruption. The replay ends at `segment.end()`, which is less than
/// the length in `description` if the file was cut short.
fn replay_sealed(
    segment: &Arc<Segment>,
    description: &SegmentDescription,
    mut offset: u64,
    identity: &Identity,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<()> {
    let io = |e| Error::io("read", &segment.path, &e);
    let sealed: Sealed = description.sealed.unwrap_or_default();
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
                // A normal open refuses a damaged header. An open that skips damage tries to reconstruct it.
                let reconstructed = match &next {
                    Some(next) if policy.skips() => {
                        let before = (state.last_frame, state.last_sequence);
                        frames.verify_without_header(offset, before, next, VerifyDepth::Keys).map_err(io)?
                    }
                    _ => FrameStatus::NoFrame,
                };
                let FrameStatus::Valid(header) = reconstructed else {
                    // All frames up to the next valid header, or else up to the end, are lost.
                    let (next_offset, last_lost) = match next {
                        Some((at, next_header)) => (at, FrameNumber(next_header.number.0 - 1)),
                        None => (length, sealed.last_frame),
                    };
                    policy.report(bad_header(segment, offset, state, last_lost))?;
                    state.last_frame = state.last_frame.max(last_lost);
                    offset = next_offset;
                    continue;
                };
                policy.report_recovered(reconstructed_header(segment, offset, &header));
                header
            }
        };
        // No key depends on a dictionary, so its damage never fails an open.
        if policy.skips()
            && let Some((damage_offset, what)) = frames.dictionary_damage(&header).map_err(io)?
        {
            let made_up_for = segment.dictionary().is_some();
            policy.report(Skipped { made_up_for, ..Skipped::at(&segment.path, damage_offset, what) })?;
        }
        if advance_state(segment, offset, &header, identity, state, policy)? {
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

/// Checks that a frame belongs in its segment, and has the next frame number and the next sequence. If so,
/// adds it to `state` and returns `true`. Returns `false` if the policy skips the frame.
///
/// A skipped frame of the wrong kind or sequence still raises `state.last_frame`, so that its successor fits.
/// A frame with the wrong number does not.
fn advance_state(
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
    // Compaction may have removed the earlier commits, so the first commit of a replay may have any sequence.
    let is_first_commit = state.last_sequence == Sequence(0);
    if header.kind == FrameKind::Commit && !is_first_commit {
        // After skipped frames, sequences may be missing too, so they only have to increase.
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

/// Passes a verified frame and its contents to `replay`, and extends the segment's published end over the
/// frame.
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
    frames
        .entries(offset, header, &mut |entry_header, layout| replay.entry(segment, entry_header, layout))
        .map_err(io)?;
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

/// A finding for a frame with a valid header and an invalid body. `fault` completes the sentence about its
/// keys.
fn bad_body(segment: &Segment, offset: u64, header: &FrameHeader, fault: &str) -> Skipped {
    let what = format!("the keys of frame {} (sequence {}) {fault}", header.number, header.sequence);
    let skipped = Skipped::at(&segment.path, offset, what).frames(header.number, header.number);
    if header.kind == FrameKind::Commit { skipped.sequence(header.sequence) } else { skipped }
}

/// A finding for a log or a segment that ends with the frame `last`, and not with `expected`.
fn missing_frames(path: &Path, offset: u64, last: FrameNumber, expected: FrameNumber) -> Skipped {
    let what = format!("it ends with frame {last}, and frame {expected} was acknowledged");
    Skipped::at(path, offset, what).frames(last.next(), expected)
}
