//! Makes a recovered log writable. These are the only steps of an open that change the disk.
//!
//! The order (`docs/format.md` §8):
//! 1. Sync the unlisted segments.
//! 2. Record them and the new epoch in both catalogs.
//! 3. Write the undecided frames again, in their place or into a new segment, and sync them.
//! 4. Write a catalog that seals the old segment and lists the new one.
//! 5. Only then remove files. On a full disk, the files that no durable catalog lists are removed earlier.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::followed::settle_in_place;
use super::{ActiveTail, LogState, Recovered, Replay};
use crate::env::{Access, StoreMap, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Catalog, Sealed};
use crate::format::entry::{EntryHead, Layout, Place};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::identity::LogKind;
use crate::format::names;
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{NUMBERS_END, align_up};
use crate::log::active_segment::ActiveSegment;
use crate::log::checkpoint;
use crate::log::create::{NewSegment, discard};
use crate::log::frame_entry::{OwnedEntry, OwnedSubject, OwnedValue, PayloadBytes};
use crate::log::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use crate::log::frame_writer::{Buffers, FrameWriter};
use crate::log::head::Flag;
use crate::log::reserve::SpaceBudget;
use crate::log::segment::Segment;
use crate::log::writer::WriteFailure;
use crate::log::writer::{LogContext, LogWriter, PAGE_BYTES, activate, new_log_segment};
use crate::numbers::{FrameNumber, LogOffset, SegmentId};
use crate::planted::{Bug, NewerBug, planted};
use crate::value::Value;

/// How long an open waits for readers that scan the end of the log.
const SCAN_PAUSE: Duration = Duration::from_millis(1);
const SCAN_PAUSES_MAX: u32 = 50;

/// The other processes that may use the active segment. Each variant adds a duty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Readers {
    /// The lock excludes them.
    Excluded,
    /// Values outlive the close of their reader, so every valid frame must stay in its file.
    Closed,
    /// Their indexes refer to the undecided frames, so these must keep their addresses.
    Following,
    /// They read the bytes after the last frame too.
    Scanning,
}

impl Readers {
    /// Raises the writer's flag first. So a reader that this call misses waits for the recovery.
    fn of(context: &LogContext, was_closed: bool) -> Result<Self> {
        let Some(publisher) = context.catalog.publisher.get() else { return Ok(Self::Excluded) };
        publisher.flags.raise(Flag::Changing)?;
        publisher.flags.raise(Flag::Recovering)?;
        // A scan usually ends within a moment, and the open then needs no new segment.
        let mut pauses = 0;
        while was_closed && pauses < SCAN_PAUSES_MAX && publisher.flags.is_raised(Flag::Scanning)? {
            context.environment.clock.sleep(SCAN_PAUSE);
            pauses += 1;
        }
        Ok(if publisher.flags.is_raised(Flag::Scanning)? {
            Self::Scanning
        } else if publisher.flags.is_raised(Flag::Reader)? {
            Self::Following
        } else {
            Self::Closed
        })
    }
}

/// Makes the recovered log writable.
pub(crate) fn resume(
    context: LogContext,
    mut recovered: Recovered,
    replay: &mut dyn Replay,
) -> Result<LogWriter> {
    let readers = Readers::of(&context, recovered.catalog.closed)?;
    let epoch = recovered.catalog.epoch.checked_add(1).ok_or_else(|| {
        let text = format!(
            "{} was opened for writing 2^32 times, the limit of its format; `pentad repair` copies it into a new store",
            context.dir.display()
        );
        Error::new(ErrorKind::LimitExceeded, text)
    })?;
    let epoch = if planted(Bug::ReusedEpoch) { recovered.catalog.epoch.max(1) } else { epoch };
    init_next_segment_id(&context)?;
    // The catalog in memory lists these segments, and the next step writes it.
    let may_trim = readers < Readers::Scanning;
    super::unlisted::settle(&context, &recovered.unsynced, recovered.active.as_ref(), may_trim)?;
    record_epoch(&context, epoch)?;
    if context.reserve.disk_space().is_full {
        // The output of an interrupted compaction has the blocks of the reserve, and the next steps need them.
        remove_orphans(&context)?;
    }

    // A backup may have the undecided frames of a store, and can go on only if they keep their place.
    if context.identity.log_kind() == LogKind::Commits {
        match settle_in_place(&context, &mut recovered, replay) {
            // A copy-on-write file system needs blocks for that. The reserve may have only enough for a new segment.
            Err(error) if error.kind() == ErrorKind::DiskFull && readers < Readers::Following => {}
            settled => settled?,
        }
    }
    let closed = recovered.catalog.closed && readers < Readers::Scanning;
    let state = recovered.state;
    let writer = match recovered.active {
        Some(tail) if closed && tail.undecided.is_empty() && tail.torn_bytes == 0 => {
            let active = continue_segment(&context, tail)?;
            new_writer(context, active, epoch, state)
        }
        Some(tail) => replace_segment(context, &tail, epoch, readers, replay)?,
        None => {
            let base = log_end(&context);
            let (new, budget) = new_segment(&context, base, state.last_frame.next(), 0)?;
            add_to_catalog(context, new, budget, state, epoch, None)?
        }
    };
    remove_orphans(&writer.context)?;
    writer.context.reserve.replenish();
    Ok(writer)
}

fn new_writer(context: LogContext, active: ActiveSegment, epoch: u32, state: LogState) -> LogWriter {
    LogWriter {
        context,
        active,
        epoch,
        state,
        written_watermark: state.durable_watermark,
        syncs: 0,
        buffers: Buffers::default(),
        head: None,
        link_attempts: BTreeSet::new(),
    }
}

/// Writes the new epoch into both catalogs.
fn record_epoch(context: &LogContext, epoch: u32) -> Result<()> {
    let new_epoch = |catalog: &mut Catalog| {
        catalog.epoch = epoch;
        catalog.closed = false;
        catalog.active_end = 0;
    };
    let record = || context.reserve.run_with_reserve(|_| context.catalog.update(new_epoch));
    match record() {
        Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => {
            // The leftovers of a compaction can have the last blocks. They may go once the catalog is durable.
            uninterrupted(|| context.environment.disk.sync_dir(&context.dir))
                .map_err(|e| Error::io("sync the directory", &context.dir, &e))?;
            remove_orphans(context)?;
            record().map_err(WriteFailure::into_error)
        }
        recorded => recorded.map_err(WriteFailure::into_error),
    }
}

/// Sets the next segment id above the ids of all files in the directory, listed or not.
fn init_next_segment_id(context: &LogContext) -> Result<()> {
    let mut next = context.catalog.current().next_segment.0;
    let checkpoints = checkpoint::reader::list(&*context.environment.disk, &context.dir)?;
    let checkpoints = checkpoints.into_iter().map(|(id, _)| (id.0, names::checkpoint(id)));
    for (id, name) in segment_files(context)?.into_iter().chain(checkpoints) {
        if id >= NUMBERS_END / 2 {
            let path = context.dir.join(name);
            let text = format!("{} has a number that no store reaches; move it away", path.display());
            return Err(Error::new(ErrorKind::Damaged, text));
        }
        next = next.max(id + 1);
    }
    context.next_segment.store(next, Ordering::Relaxed);
    Ok(())
}

fn segment_files(context: &LogContext) -> Result<Vec<(u64, String)>> {
    let listed =
        context.environment.disk.list(&context.dir).map_err(|e| Error::io("list", &context.dir, &e))?;
    Ok(listed
        .into_iter()
        .filter_map(|name| name.into_string().ok())
        .filter_map(|name| names::parse_segment(&name).map(|(id, _)| (id.0, name)))
        .collect())
}

/// The log offset after all log segments.
fn log_end(context: &LogContext) -> LogOffset {
    let catalog = context.catalog.current();
    let ends =
        catalog.of_kind(SegmentKind::Log).map(|s| s.base.0 + s.sealed.map_or(0, |sealed| sealed.length));
    LogOffset(ends.max().unwrap_or(0))
}

/// Continues a segment that was closed cleanly.
fn continue_segment(context: &LogContext, tail: ActiveTail) -> Result<ActiveSegment> {
    let segment = tail.segment;
    let path = &segment.path;
    let disk = &context.environment.disk;
    let file = disk.open(path, Access::Write).map_err(|e| Error::io("open", path, &e))?;
    // The file grows at the first commit, so that a full disk does not prevent the open.
    let longest = align_up(tail.end.max(context.reserve.ordinary().segment_bytes), PAGE_BYTES);
    let map = file.map_for_appends(longest, &**disk, &context.dir).map_err(|e| Error::io("map", path, &e))?;
    let longest = map.length();
    let segment = Arc::new(segment.remapped(map));
    context.segments.change([Arc::clone(&segment)], &[]);
    let mut active = ActiveSegment::new(segment, file, tail.end, longest, tail.end);
    active.is_full = context.streams_fill(&active.segment);
    Ok(active)
}

/// Seals a segment that was not closed cleanly at its last durable frame, and writes the following frames
/// into a new one.
fn replace_segment(
    context: LogContext,
    tail: &ActiveTail,
    epoch: u32,
    readers: Readers,
    replay: &mut dyn Replay,
) -> Result<LogWriter> {
    let old = &tail.segment;
    let undecided = tail.end - tail.durable_end;
    let base = LogOffset(old.base.0 + tail.durable_end);
    // Padding depends on the position, so each frame and entry may need one more alignment.
    let count: u64 = tail.undecided.iter().map(|(_, header)| 1 + u64::from(header.entries)).sum();
    let bytes = undecided + count * context.identity.alignment.bytes();
    let (new, budget) = new_segment(&context, base, tail.durable.last_frame.next(), bytes)?;

    let mut state = tail.durable;
    let end = rewrite(&context, tail, &new, epoch, &mut state)?;
    if planted(Bug::OrphanRemovedTooEarly) {
        discard(&context.environment.disk, &old.path);
    }
    let mut writer = add_to_catalog(context, new, budget, state, epoch, Some(tail))?;
    writer.active.tail = end;
    replay_rewritten(&writer, replay)?;
    // A store may have values in frames that were synced after the last recorded durable watermark.
    let identity = &writer.context.identity;
    let may_be_linked = identity.log_kind() == LogKind::Records && identity.features.has_linked_segments();
    if readers < Readers::Scanning
        && tail.durable_end > segment_header::LENGTH
        && (!may_be_linked || planted(NewerBug::LinkedSegmentCut))
    {
        let truncate = || {
            let file = writer.context.environment.disk.open(&old.path, Access::Write)?;
            file.trim(if readers == Readers::Excluded { tail.durable_end } else { tail.end })?;
            if planted(Bug::NoSyncAfterRecovery) { Ok(()) } else { file.sync_whole() }
        };
        truncate().map_err(|e| Error::io("truncate", &old.path, &e))?;
    }
    Ok(writer)
}

/// Writes the undecided frames into `new` and syncs them. Returns their end.
fn rewrite(
    context: &LogContext,
    tail: &ActiveTail,
    new: &NewSegment,
    epoch: u32,
    state: &mut LogState,
) -> Result<u64> {
    let path = context.dir.join(names::segment(new.record.id, new.record.kind));
    let alignment = context.identity.alignment.bytes();
    let map = tail.segment.map()?;
    let mut frames = FrameReader::up_to(&tail.segment, &map, alignment, tail.end);
    let read = |e| Error::io("read", &tail.segment.path, &e);
    let mut entries = Vec::with_capacity(tail.undecided.len());
    for (offset, header) in &tail.undecided {
        let mut owned_entries = Vec::new();
        if header.kind.has_entries() {
            let mut owned = |head: &EntryHead<'_>, layout: &Layout| {
                owned_entries.push(owned_entry_of(head, layout, &map))
            };
            frames.entries(*offset, header, &mut owned).map_err(read)?;
        }
        entries.push(owned_entries);
    }
    let mut writer = FrameWriter::new(new.record.nonce, alignment, segment_header::LENGTH);
    for ((offset, header), owned_entries) in tail.undecided.iter().zip(&entries) {
        let again = FrameHeader {
            epoch,
            durable_watermark: tail.durable.durable_watermark,
            body_length: 0,
            ..*header
        };
        match header.kind {
            kind if kind.has_number() => {
                let number = frames.number(*offset).map_err(read)?;
                if kind == FrameKind::RetentionWatermark {
                    state.retention_watermark.0 = state.retention_watermark.0.max(number);
                }
                writer.plain_frame(again, &number.to_le_bytes());
            }
            kind if kind.has_entries() => {
                writer.frame(again, owned_entries.iter().map(OwnedEntry::entry), |_| {});
            }
            _ => writer.plain_frame(again, &[]),
        }
        state.last_frame = header.number;
        state.last_sequence = state.last_sequence.max(header.sequence);
        state.time = state.time.max(header.time);
    }
    writer.write_to(&*new.file).map_err(|e| Error::io("write to", &path, &e))?;
    if !tail.undecided.is_empty() && !planted(Bug::NoSyncAfterRecovery) {
        new.file.sync_whole().map_err(|e| Error::io("sync", &path, &e))?;
    }
    state.durable_watermark = state.last_frame;
    Ok(writer.position())
}

/// Converts an entry in a map to its owned form, so that it can be written again.
pub(crate) fn owned_entry_of(head: &EntryHead<'_>, layout: &Layout, map: &StoreMap) -> OwnedEntry {
    let subject = OwnedSubject::from(head.subject);
    let stored = |length| PayloadBytes::Mapped(Value::new(map, layout.payload, length));
    let value = match head.place {
        Place::None => OwnedValue::Tombstone,
        Place::Inline { length, .. } => OwnedValue::Inline(stored(length)),
        Place::Compressed { length, .. } => OwnedValue::Compressed(stored(length)),
        Place::External { segment, length, checksum } => OwnedValue::External { segment, length, checksum },
        Place::Linked(place) => OwnedValue::Linked(place),
    };
    OwnedEntry { subject, value, deadline: head.deadline, moved: head.moved, revision: head.revision }
}

/// Creates the next segment, from the reserve if necessary.
fn new_segment(
    context: &LogContext,
    base: LogOffset,
    first_frame: FrameNumber,
    bytes: u64,
) -> Result<(NewSegment, SpaceBudget)> {
    let create = |budget: SpaceBudget| {
        Ok((new_log_segment(context, base, first_frame, budget.lengths(bytes))?, budget))
    };
    context.reserve.run_with_reserve(create).map_err(WriteFailure::into_error)
}

/// Adds the new segment to the catalog, and seals or drops the previous active one.
fn add_to_catalog(
    context: LogContext,
    new: NewSegment,
    budget: SpaceBudget,
    state: LogState,
    epoch: u32,
    tail: Option<&ActiveTail>,
) -> Result<LogWriter> {
    let record = new.record.clone();
    let path = context.dir.join(names::segment(record.id, record.kind));
    let last_durable = tail.map_or(FrameNumber(0), |tail| tail.durable.last_frame);
    let change = |catalog: &mut Catalog| {
        if let Some(tail) = tail {
            if tail.durable_end > segment_header::LENGTH {
                if let Some(old) = catalog.record_mut(tail.segment.id) {
                    old.sealed = Some(Sealed {
                        length: tail.durable_end,
                        last_frame: last_durable,
                        last_sequence: tail.durable.last_sequence,
                    });
                }
            } else {
                catalog.segments.retain(|segment| segment.id != tail.segment.id);
            }
        }
        catalog.last_frame = state.last_frame;
        catalog.last_sequence = state.last_sequence;
        catalog.time = state.time;
        catalog.durable_watermark = state.durable_watermark;
        catalog.retention_watermark = catalog.retention_watermark.max(state.retention_watermark);
        if catalog.history.0 == 0 {
            catalog.history = state.last_sequence.next();
        }
        catalog.add(record.clone());
    };
    let listed = context.reserve.run_with_reserve(|_| context.catalog.update(change));
    if let Err(failure) = listed {
        // After a partial failure, one copy of the catalog may list the file, so it must stay.
        if matches!(failure, WriteFailure::Refused(_)) {
            discard(&context.environment.disk, &path);
        }
        return Err(failure.into_error());
    }
    if let Some(tail) = tail
        && tail.durable_end == segment_header::LENGTH
    {
        context.segments.change([], &[tail.segment.id]);
    }
    let active = activate(&context, new, budget);
    Ok(new_writer(context, active, epoch, state))
}

/// Reads the rewritten frames back, which verifies them, and passes them to `replay`.
fn replay_rewritten(writer: &LogWriter, replay: &mut dyn Replay) -> Result<()> {
    let segment: &Arc<Segment> = &writer.active.segment;
    let end = writer.active.tail;
    let map = segment.map()?;
    let mut frames = FrameReader::up_to(segment, &map, writer.context.identity.alignment.bytes(), end);
    let io = |e| Error::io("read", &segment.path, &e);
    let mut offset = segment_header::LENGTH;
    while offset < end {
        let FrameStatus::Valid(header) = frames.verify(offset, VerifyDepth::Payloads).map_err(io)? else {
            return Err(Error::damaged(
                &segment.path,
                offset,
                "a frame that was just rewritten cannot be read back",
            ));
        };
        replay.frame(segment, offset, &header);
        if header.kind.has_number() {
            replay.number(segment, header.kind, frames.number(offset).map_err(io)?);
        }
        frames
            .entries(offset, &header, &mut |head, layout| replay.entry(segment, head, layout))
            .map_err(io)?;
        segment.raise_last_sequence(header.sequence.0);
        offset += header.frame_length();
    }
    segment.set_end(end);
    Ok(())
}

/// Removes temporary files and segment files that the catalog does not list.
fn remove_orphans(context: &LogContext) -> Result<()> {
    let disk = &context.environment.disk;
    let known: BTreeSet<u64> =
        context.catalog.current().segments.iter().map(|segment| segment.id.0).collect();
    let orphans = segment_files(context)?
        .into_iter()
        .filter(|(id, _)| !known.contains(id))
        .filter(|(id, name)| !context.catalog.keeps(SegmentId(*id), &context.dir.join(name)))
        .map(|(_, name)| name);
    let temporary = names::CATALOGS_NEW
        .iter()
        .chain([&names::IDENTITY_NEW, &names::CREATING, &names::CHECKPOINT_NEW, &names::SEGMENT_NEW])
        .map(|&name| name.to_owned());
    for name in orphans.chain(temporary) {
        let path = context.dir.join(name);
        match disk.remove_file(&path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(Error::io("remove", &path, &e)),
            _ => {}
        }
    }
    Ok(())
}
