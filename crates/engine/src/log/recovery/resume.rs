//! Makes a recovered log writable, for an open for writing. These are the only steps of recovery that change
//! the disk.
//!
//! Recovery has read the log, and may have left two things that are not surely durable: the undecided frames,
//! and the [unlisted](crate::log::sealing::unlisted) segments. Reading either proves nothing, because it may
//! exist only in the page cache.
//!
//! [`resume`] keeps this order (`docs/format.md` §8):
//!
//! 1. Sync the unlisted segments.
//! 2. Record them and a new epoch in both catalogs. Each frame carries its epoch, which distinguishes new
//!    frames from stale ones.
//! 3. Write the undecided frames again, and sync them. A store does that in their place. A record log copies
//!    them into a new segment, and so may a store on a full disk.
//! 4. Write a catalog that seals the old segment and lists a new one. After a clean close, the writer
//!    continues in the old segment instead.
//! 5. Only then remove files. On a full disk, the files that no durable catalog lists are removed earlier.
//!
//! `resume` sees two catalogs. `recovered.catalog` is the one that recovery has found, and still tells
//! whether the last writer closed the log. `context.catalog` is the live one, which step 2 marks as not
//! closed.
//!
//! Readers in other processes limit steps 1, 3 and 4: see `Readers`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::followed::settle_in_place;
use super::{ActiveTail, LogState, Recovered, Replay};
use crate::env::{Access, StoreMap, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Catalog, Sealed};
use crate::format::entry::{EntryHeader, Layout, Place};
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
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence};
use crate::planted::{Bug, NewerBug, planted};
use crate::value::Value;

/// An open pauses at most this long and this often for the readers that scan the end of the log.
const SCAN_PAUSE: Duration = Duration::from_millis(1);
const SCAN_PAUSES_MAX: u32 = 50;

/// The readers in other processes that may use the active segment. The variants are ordered: each restricts
/// the writer more than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readers {
    /// The lock of this log excludes readers.
    Excluded,
    /// No reader is open. But the mapped values of a closed reader may still be in use, so every valid frame
    /// must stay in its file.
    Closed,
    /// A reader follows the log. Its indexes refer to the undecided frames, so these must keep their
    /// addresses.
    Following,
    /// A reader also reads the bytes after the last frame, so the file must not be truncated or appended to.
    Scanning,
}

impl Readers {
    /// Tests the flags of the readers. It first raises the writer's own flags, so a reader that this call
    /// misses waits for the recovery.
    fn detect(context: &LogContext, catalog: &Catalog) -> Result<Self> {
        let Some(publisher) = context.catalog.publisher.get() else { return Ok(Self::Excluded) };
        publisher.flags.raise(Flag::Changing)?;
        publisher.flags.raise(Flag::Recovering)?;
        // A cleanly closed segment can be continued unless a reader scans it. A scan usually ends within a
        // moment, so a short wait saves a new segment.
        let mut pauses = 0;
        while catalog.closed && pauses < SCAN_PAUSES_MAX && publisher.flags.is_raised(Flag::Scanning)? {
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
    let readers = Readers::detect(&context, &recovered.catalog)?;
    let epoch = next_epoch(&context, &recovered.catalog)?;
    init_next_segment_id(&context)?;

    // Steps 1 and 2. The catalog in memory already lists the unlisted segments, and `record_epoch` writes
    // that catalog. So they must be durable first.
    super::unlisted::settle(&context, &recovered.unsynced, recovered.active.as_ref(), readers)?;
    record_epoch(&context, epoch)?;
    if context.reserve.disk_space().is_full {
        // The output of an interrupted compaction may have taken the blocks of the reserve, and the next
        // steps need them.
        remove_orphans(&context)?;
    }

    // Step 3. A backup may have the undecided frames of a store, and can go on only if they keep their place.
    if context.identity.log_kind() == LogKind::Commits {
        let may_move_frames = readers < Readers::Following;
        match settle_in_place(&context, &mut recovered, replay) {
            // On a copy-on-write file system the overwrite needs blocks, and the disk reserve may have only
            // enough for a new segment. The frames then stay undecided, and `replace_segment` moves them.
            Err(error) if error.kind() == ErrorKind::DiskFull && may_move_frames => {}
            settled => settled?,
        }
    }

    // Step 4. If frames are still undecided, `replace_segment` also does step 3: it copies them into the new
    // segment before it writes the catalog.
    let may_continue = recovered.catalog.closed && readers != Readers::Scanning;
    let state = recovered.state;
    let writer = match recovered.active {
        Some(tail) if may_continue && tail.undecided.is_empty() && tail.torn_bytes == 0 => {
            let active = continue_segment(&context, tail)?;
            new_writer(context, active, epoch, state)
        }
        Some(tail) => replace_segment(context, &tail, epoch, readers, replay)?,
        None => {
            // The log has no active segment, as in a new store.
            let base = log_end(&context);
            let content_bytes = 0;
            let (new, budget) = new_segment(&context, base, state.last_frame.next(), content_bytes)?;
            add_to_catalog(context, new, budget, state, epoch, None)?
        }
    };

    // Step 5.
    remove_orphans(&writer.context)?;
    writer.context.reserve.replenish();
    Ok(writer)
}

fn next_epoch(context: &LogContext, catalog: &Catalog) -> Result<u32> {
    let Some(epoch) = catalog.epoch.checked_add(1) else {
        let text = format!(
            "{} was opened for writing 2^32 times, the limit of its format; `pentad repair` copies it into a new store",
            context.dir.display()
        );
        return Err(Error::new(ErrorKind::LimitExceeded, text));
    };
    Ok(if planted(Bug::ReusedEpoch) { catalog.epoch.max(1) } else { epoch })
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
    let write = || context.reserve.run_with_reserve(|_| context.catalog.update(new_epoch));
    match write() {
        Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => {
            // The leftovers of a compaction can have the last blocks. They may be removed only once the
            // catalog that omits them is durable, so the directory is synced first.
            uninterrupted(|| context.environment.disk.sync_dir(&context.dir))
                .map_err(|e| Error::io("sync the directory", &context.dir, &e))?;
            remove_orphans(context)?;
            write().map_err(WriteFailure::into_error)
        }
        recorded => recorded.map_err(WriteFailure::into_error),
    }
}

/// Sets the next segment id above the ids of all segment files in the directory, listed or not. Checkpoints
/// take their ids from the same counter, so they count too.
fn init_next_segment_id(context: &LogContext) -> Result<()> {
    let mut next = context.catalog.current().next_segment.0;
    let checkpoints = checkpoint::reader::list(&*context.environment.disk, &context.dir)?;
    let checkpoints = checkpoints.into_iter().map(|(id, _)| (id.0, names::checkpoint(id)));
    for (id, name) in segment_files(context)?.into_iter().chain(checkpoints) {
        // The upper half of all numbers is kept free, so that the counter cannot run out while the store is
        // open.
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

/// The id and the name of each segment file in the directory.
fn segment_files(context: &LogContext) -> Result<Vec<(u64, String)>> {
    let file_names =
        context.environment.disk.list(&context.dir).map_err(|e| Error::io("list", &context.dir, &e))?;
    let mut files = Vec::new();
    for name in file_names {
        if let Ok(name) = name.into_string()
            && let Some((id, _)) = names::parse_segment(&name)
        {
            files.push((id.0, name));
        }
    }
    Ok(files)
}

/// The log offset after all log segments.
fn log_end(context: &LogContext) -> LogOffset {
    let catalog = context.catalog.current();
    let ends = catalog
        .of_kind(SegmentKind::Log)
        .map(|description| description.base.0 + description.sealed.map_or(0, |sealed| sealed.length));
    LogOffset(ends.max().unwrap_or(0))
}

/// Continues a segment that was closed cleanly.
fn continue_segment(context: &LogContext, tail: ActiveTail) -> Result<ActiveSegment> {
    let segment = tail.segment;
    let path = &segment.path;
    let disk = &context.environment.disk;
    let file = disk.open(path, Access::Write).map_err(|e| Error::io("open", path, &e))?;
    // Only the map gets the full length now. The file grows at the first commit, so that a full disk does not
    // prevent the open.
    let wanted_length = align_up(tail.end.max(context.reserve.ordinary().segment_bytes), PAGE_BYTES);
    let map =
        file.map_for_appends(wanted_length, &**disk, &context.dir).map_err(|e| Error::io("map", path, &e))?;
    let longest = map.length();
    let segment = Arc::new(segment.remapped(map));
    context.segments.change([Arc::clone(&segment)], &[]);
    let capacity = tail.end;
    let mut active = ActiveSegment::new(segment, file, capacity, longest, tail.end);
    // A segment also counts as full if the streams to which it refers are as long as a segment.
    active.is_full = context.streams_fill(&active.segment);
    Ok(active)
}

/// Seals the old active segment after its last durable frame, and continues in a new segment. Any frames that
/// are still undecided move into the new segment.
fn replace_segment(
    context: LogContext,
    tail: &ActiveTail,
    epoch: u32,
    readers: Readers,
    replay: &mut dyn Replay,
) -> Result<LogWriter> {
    let old = &tail.segment;
    let base = LogOffset(old.base.0 + tail.durable_end);
    // Padding depends on the position, so each frame and entry may need one more alignment.
    let frames_and_entries: u64 =
        tail.undecided.iter().map(|(_, header)| 1 + u64::from(header.entries)).sum();
    let undecided_bytes = tail.end - tail.durable_end;
    let content_bytes = undecided_bytes + frames_and_entries * context.identity.alignment.bytes();
    let (new, budget) = new_segment(&context, base, tail.durable.last_frame.next(), content_bytes)?;

    let mut state = tail.durable;
    let end = rewrite(&context, tail, &new, epoch, &mut state)?;
    if planted(Bug::OrphanRemovedTooEarly) {
        discard(&context.environment.disk, &old.path);
    }
    let mut writer = add_to_catalog(context, new, budget, state, epoch, Some(tail))?;
    writer.active.tail = end;
    replay_rewritten(&writer, replay)?;
    trim_old_segment(&writer.context, tail, readers)?;
    Ok(writer)
}

/// Frees the end of the segment that [`replace_segment`] has sealed, unless somebody may still read those
/// bytes.
fn trim_old_segment(context: &LogContext, tail: &ActiveTail, readers: Readers) -> Result<()> {
    // A segment without a durable frame has left the catalog, and will be removed as a whole.
    if readers == Readers::Scanning || !has_durable_frames(tail) {
        return Ok(());
    }
    // A store may have linked this segment of a record log. It may then have values in frames that were
    // synced after the last recorded durable watermark.
    let identity = &context.identity;
    let may_be_linked = identity.log_kind() == LogKind::Records && identity.features.has_linked_segments();
    if may_be_linked && !planted(NewerBug::LinkedSegmentCut) {
        return Ok(());
    }
    // Other processes may still map the old copies of the undecided frames.
    let length = if readers == Readers::Excluded { tail.durable_end } else { tail.end };
    let path = &tail.segment.path;
    let truncate = || {
        let file = context.environment.disk.open(path, Access::Write)?;
        file.trim(length)?;
        if planted(Bug::NoSyncAfterRecovery) { Ok(()) } else { file.sync_whole() }
    };
    truncate().map_err(|e| Error::io("truncate", path, &e))
}

fn has_durable_frames(tail: &ActiveTail) -> bool {
    tail.durable_end > segment_header::LENGTH
}

/// Writes the undecided frames into `new`, syncs them, and adds them to `state`. Returns their end in `new`.
///
/// The frames keep their numbers, sequences and times. They must be encoded anew, because their checksums
/// depend on the segment, the offset and the epoch.
fn rewrite(
    context: &LogContext,
    tail: &ActiveTail,
    new: &NewSegment,
    epoch: u32,
    state: &mut LogState,
) -> Result<u64> {
    let path = context.dir.join(names::segment(new.description.id, new.description.kind));
    let alignment = context.identity.alignment.bytes();
    let map = tail.segment.map()?;
    let mut frames = FrameReader::up_to(&tail.segment, &map, alignment, tail.end);
    let read_error = |e| Error::io("read", &tail.segment.path, &e);

    // The frame writer borrows the entries until its write, so all of them are collected first.
    let mut entries_by_frame = Vec::with_capacity(tail.undecided.len());
    for (offset, header) in &tail.undecided {
        let mut owned_entries = Vec::new();
        if header.kind.has_entries() {
            let mut collect = |entry_header: &EntryHeader<'_>, layout: &Layout| {
                owned_entries.push(owned_entry_of(entry_header, layout, &map))
            };
            frames.entries(*offset, header, &mut collect).map_err(read_error)?;
        }
        entries_by_frame.push(owned_entries);
    }

    let mut writer = FrameWriter::new(new.description.nonce, alignment, segment_header::LENGTH);
    for ((offset, header), owned_entries) in tail.undecided.iter().zip(&entries_by_frame) {
        let new_header = FrameHeader {
            epoch,
            durable_watermark: tail.durable.durable_watermark,
            body_length: 0,
            ..*header
        };
        match header.kind {
            kind if kind.has_number() => {
                let number = frames.number(*offset).map_err(read_error)?;
                if kind == FrameKind::RetentionWatermark {
                    state.retention_watermark = state.retention_watermark.max(Sequence(number));
                }
                writer.plain_frame(new_header, &number.to_le_bytes());
            }
            kind if kind.has_entries() => {
                writer.frame(new_header, owned_entries.iter().map(OwnedEntry::entry), |_| {});
            }
            _ => writer.plain_frame(new_header, &[]),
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
pub(crate) fn owned_entry_of(entry_header: &EntryHeader<'_>, layout: &Layout, map: &StoreMap) -> OwnedEntry {
    let subject = OwnedSubject::from(entry_header.subject);
    let stored = |length| PayloadBytes::Mapped(Value::new(map, layout.payload, length));
    let value = match entry_header.place {
        Place::None => OwnedValue::Tombstone,
        Place::Inline { length, .. } => OwnedValue::Inline(stored(length)),
        Place::Compressed { length, .. } => OwnedValue::Compressed(stored(length)),
        Place::External { segment, length, checksum } => OwnedValue::External { segment, length, checksum },
        Place::Linked(place) => OwnedValue::Linked(place),
    };
    OwnedEntry {
        subject,
        value,
        deadline: entry_header.deadline,
        moved: entry_header.moved,
        revision: entry_header.revision,
    }
}

/// Creates the next log segment, with space for `bytes` after its header. Uses the disk reserve if necessary,
/// and returns the budget that says so.
fn new_segment(
    context: &LogContext,
    base: LogOffset,
    first_frame: FrameNumber,
    bytes: u64,
) -> Result<(NewSegment, SpaceBudget)> {
    let create = |budget: SpaceBudget| {
        let new = new_log_segment(context, base, first_frame, budget.lengths(bytes))?;
        Ok((new, budget))
    };
    context.reserve.run_with_reserve(create).map_err(WriteFailure::into_error)
}

/// Records `state` and the new segment in both catalogs, and returns the writer for that segment. `tail` is
/// the end of the previous active segment, if there is one.
fn add_to_catalog(
    context: LogContext,
    new: NewSegment,
    budget: SpaceBudget,
    state: LogState,
    epoch: u32,
    tail: Option<&ActiveTail>,
) -> Result<LogWriter> {
    let description = new.description.clone();
    let path = context.dir.join(names::segment(description.id, description.kind));
    let change = |catalog: &mut Catalog| {
        if let Some(tail) = tail {
            seal_or_drop(catalog, tail);
        }
        catalog.last_frame = state.last_frame;
        catalog.last_sequence = state.last_sequence;
        catalog.time = state.time;
        catalog.durable_watermark = state.durable_watermark;
        catalog.retention_watermark = catalog.retention_watermark.max(state.retention_watermark);
        // If no program has recorded where historical reads begin, only the newest versions are sure to
        // exist.
        if catalog.history == Sequence(0) {
            catalog.history = state.last_sequence.next();
        }
        catalog.add(description.clone());
    };
    let updated = context.reserve.run_with_reserve(|_| context.catalog.update(change));
    if let Err(failure) = updated {
        // A refusal has changed no catalog. After any other failure, one copy may list the file, so the file
        // must stay.
        if matches!(failure, WriteFailure::Refused(_)) {
            discard(&context.environment.disk, &path);
        }
        return Err(failure.into_error());
    }
    if let Some(tail) = tail
        && !has_durable_frames(tail)
    {
        // The catalog has dropped the old segment, so it leaves the segment table too.
        context.segments.change([], &[tail.segment.id]);
    }
    let active = activate(&context, new, budget);
    Ok(new_writer(context, active, epoch, state))
}

/// Seals the old active segment after its last durable frame. Drops it from the catalog if it has no such
/// frame.
fn seal_or_drop(catalog: &mut Catalog, tail: &ActiveTail) {
    if !has_durable_frames(tail) {
        catalog.segments.retain(|description| description.id != tail.segment.id);
    } else if let Some(description) = catalog.segment_mut(tail.segment.id) {
        description.sealed = Some(Sealed {
            length: tail.durable_end,
            last_frame: tail.durable.last_frame,
            last_sequence: tail.durable.last_sequence,
        });
    }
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
            .entries(offset, &header, &mut |entry_header, layout| replay.entry(segment, entry_header, layout))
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
    let listed_ids: BTreeSet<u64> =
        context.catalog.current().segments.iter().map(|segment| segment.id.0).collect();
    let remove = |path: &Path| match disk.remove_file(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(Error::io("remove", path, &e)),
        _ => Ok(()),
    };
    for (id, name) in segment_files(context)? {
        if listed_ids.contains(&id) {
            continue;
        }
        let path = context.dir.join(name);
        // If a reader in another process has pinned the file, `keeps` schedules its removal for later.
        let is_pinned = context.catalog.keeps(SegmentId(id), &path);
        if !is_pinned {
            remove(&path)?;
        }
    }
    let other_temporaries = [names::IDENTITY_NEW, names::CREATING, names::CHECKPOINT_NEW, names::SEGMENT_NEW];
    for name in names::CATALOGS_NEW.into_iter().chain(other_temporaries) {
        remove(&context.dir.join(name))?;
    }
    Ok(())
}
