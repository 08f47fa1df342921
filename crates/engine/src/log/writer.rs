//! Appends frames to the log, syncs them, starts a new segment when the active one is full, and closes the
//! log.
//!
//! One thread at a time uses the writer. In a store, that is the group leader. A group takes four steps:
//!
//! 1. [`LogWriter::reserve`] allocates the space. A full disk shows here, before a byte is written.
//! 2. [`LogWriter::begin`] returns a buffer, into which the caller encodes the frames.
//! 3. [`LogWriter::write`] writes them with `pwrite`, never through the map. A write through a map cannot
//!    report a full disk, and a simulated disk cannot see it.
//! 4. [`LogWriter::sync`] makes them durable, if the caller needs that. It raises the durable watermark.
//!
//! To *roll* is to continue in a new segment. The writer usually leaves the seal of the old segment to the
//! [sealer](super::sealing::sealer), and goes on without a sync. If the disk has little space, the writer
//! seals the segment itself, so that a full disk refuses a commit before it is written.
//!
//! The segment after a full one gets all its blocks at once, if segments have at least 64 MiB and 32 more fit
//! on the disk. Any other segment grows by a quarter each time, so that a small store stays small.
//!
//! A write through a map would save a system call, but its errors are signals. Reserved blocks do not prevent them: a
//! copy-on-write file system, or XFS after a reflink, needs new blocks for a changed page.
//!
//! Invariants: both copies of the catalog list a segment before a frame in it counts as durable. A segment is
//! sealed only after its sync. The durable watermark never passes a frame that was not synced.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::active_segment::ActiveSegment;
use super::catalog_file::CatalogFile;
use super::create::{
    Creation, Lengths, NewSegment, SegmentPlan, create_segment, create_whole_segment, discard, grow,
};
use super::frame_writer::{Buffers, FrameWriter};
use super::head::HeadFile;
use super::recovery::LogState;
use super::reserve::{Reserve, SpaceBudget};
use super::sealing::sealer::{FullSegment, Sealer, Sealing};
use super::segment::Segment;
use super::segment_table::{STREAM_BYTES_MIN, SegmentTable};
use crate::env::Environment;
use crate::error::{Error, ErrorKind, is_full};
use crate::format::address::OFFSET_END;
use crate::format::catalog::{Catalog, Sealed};
use crate::format::checksum::Nonce;
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::identity::{Identity, LogKind};
use crate::format::segment_header::SegmentKind;
use crate::format::{frame, names, segment_header};
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};
use crate::planted::{Bug, NewerBug, inject};

/// The length of a segment file is a multiple of this.
pub(crate) const PAGE_BYTES: u64 = 4096;

/// The files and counters of an open log, which the writer shares with the rest of the store.
#[derive(Clone, Debug)]
pub(crate) struct LogContext {
    pub(crate) environment: Environment,
    pub(crate) dir: PathBuf,
    pub(crate) identity: Identity,
    pub(crate) catalog: Arc<CatalogFile>,
    pub(crate) segments: Arc<SegmentTable>,
    // Relaxed: the counter alone makes each id unique, and the segment table publishes the segment.
    pub(crate) next_segment: Arc<AtomicU64>,
    /// The *disk reserve*: blocks that are kept for deletes and compactions, so that a full disk can be
    /// emptied.
    pub(crate) reserve: Arc<Reserve>,
    pub(crate) sealer: Arc<Sealer>,
}

impl LogContext {
    /// Whether the streams of `segment`, the values in files of their own, are as long as a whole segment.
    /// The log must then roll. Otherwise a later commit in `segment` would keep these streams on the disk for
    /// as long as that commit is retained.
    pub(crate) fn streams_fill(&self, segment: &Segment) -> bool {
        self.segments.now().stream_bytes(segment)
            >= self.reserve.ordinary().segment_bytes.max(STREAM_BYTES_MIN)
    }

    /// A segment id that no file has ever had.
    pub(crate) fn take_segment_id(&self) -> SegmentId {
        SegmentId(self.next_segment.fetch_add(1, Ordering::Relaxed))
    }
}

/// The purpose of a write, which decides how much of the disk reserve it may use. Later variants may use
/// more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WritePurpose {
    /// Anything that makes the store larger.
    Ordinary,
    /// Deletes, which need space themselves before compaction can free any.
    Delete,
    /// Work that frees space, or that opens or closes the store.
    Maintenance,
}

/// A failed write, and whether the store may write again.
#[derive(Clone, Debug)]
pub(crate) enum WriteFailure {
    /// The contents of the store have not changed. This request fails, but the next may succeed.
    Refused(Error),
    /// The state of the disk is unknown, so the store must not write any more.
    Fatal(Error),
}

impl WriteFailure {
    /// The error to report.
    pub(crate) fn into_error(self) -> Error {
        match self {
            Self::Refused(error) => error,
            Self::Fatal(error) => error.with_kind(ErrorKind::Poisoned),
        }
    }
}

/// Appends frames to the log.
#[derive(Debug)]
pub(crate) struct LogWriter {
    pub(crate) context: LogContext,
    pub(crate) active: ActiveSegment,
    /// Each frame records this number. A recovery starts a new epoch, to tell new frames from stale ones.
    pub(crate) epoch: u32,
    /// The last assigned frame number, the last commit, the greatest time, the durable watermark, and the
    /// retention watermark.
    pub(crate) state: LogState,
    /// The highest durable watermark in a written frame.
    pub(crate) written_watermark: FrameNumber,
    /// The number of syncs, for statistics.
    pub(crate) syncs: u64,
    /// Reused buffers for the next group.
    pub(crate) buffers: Buffers,
    /// A store can hard-link a segment of a record log instead of copying values from it. These are the
    /// nonces of the segments that it has tried to link since its open, so that it links none twice.
    pub(crate) link_attempts: BTreeSet<Nonce>,
    /// The shared file through which other processes follow this log; `None` unless they can read it.
    pub(crate) head: Option<Arc<HeadFile>>,
}

impl LogWriter {
    /// Refuses a group that is too long even for an empty segment, because an address can express only
    /// offsets below `OFFSET_END`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn check_group_fits(&self, bytes: u64, entries: u64) -> Result<(), WriteFailure> {
        // Recovery reserves one more alignment for each entry that it writes again.
        let padded_bytes = PAGE_BYTES + bytes + entries * self.context.identity.alignment.bytes();
        if padded_bytes <= OFFSET_END {
            return Ok(());
        }
        let text = format!(
            "the commit may take {padded_bytes} bytes of log with its padding, and the limit is \
             {OFFSET_END}; nothing was written"
        );
        Err(WriteFailure::Refused(Error::new(ErrorKind::InvalidInput, text)))
    }

    /// Ensures space for `bytes` at the end of the log. Tries the cheapest way first: the allocated space, a
    /// longer file, a roll without a sync, and finally a roll that seals the segment at once.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn reserve(&mut self, bytes: u64, purpose: WritePurpose) -> Result<(), WriteFailure> {
        if self.has_space(bytes, purpose) {
            return Ok(());
        }
        if self.may_fill(purpose) && self.grow(bytes, purpose)? {
            return Ok(());
        }
        if self.roll_without_sync(bytes)? {
            return Ok(());
        }
        self.roll(bytes, purpose)
    }

    /// Whether [`Self::reserve`] would have nothing to do.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn has_space(&self, bytes: u64, purpose: WritePurpose) -> bool {
        self.may_fill(purpose) && self.active.tail + bytes <= self.active.capacity.min(OFFSET_END)
    }

    /// Whether a write with this purpose may go into the active segment.
    fn may_fill(&self, purpose: WritePurpose) -> bool {
        match purpose {
            // A `reserved` segment has blocks from the disk reserve, which ordinary writes must not use. A
            // segment `is_full` when its streams fill it; see `LogContext::streams_fill`.
            WritePurpose::Ordinary => !self.active.reserved && !self.active.is_full,
            WritePurpose::Delete => !self.active.is_full,
            WritePurpose::Maintenance => true,
        }
    }

    /// Extends the file of the active segment, so that `bytes` more fit. Returns `false` if the file would
    /// exceed its greatest length, or if the disk has too little space.
    fn grow(&mut self, bytes: u64, purpose: WritePurpose) -> Result<bool, WriteFailure> {
        let ActiveSegment { file, segment, capacity, tail, longest, .. } = &mut self.active;
        let end = *tail + bytes;
        if end > OFFSET_END.min(*longest) {
            return Ok(false);
        }
        let LogContext { reserve, sealer, .. } = &self.context;
        if sealer.sealing == Sealing::InBackground && reserve.has_plenty(bytes) {
            // The disk reserve must grow with the store. That takes a sync, so the sealer task does it.
            sealer.is_due.fire();
        } else if !reserve.may_grow(purpose, bytes, end) {
            return Ok(false);
        }
        match grow(&**file, *capacity, end, *longest) {
            Ok(length) => *capacity = length,
            Err(e) if is_full(&e) => return Ok(false),
            Err(e) => return Err(WriteFailure::Refused(Error::io("reserve space in", &segment.path, &e))),
        }
        Ok(true)
    }

    /// The header of the next frame. Assigns the frame number, and advances the state of the log as if the
    /// frame were written.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn next_header(
        &mut self,
        kind: FrameKind,
        sequence: Sequence,
        time: Timestamp,
    ) -> FrameHeader {
        self.state.last_frame = self.state.last_frame.next();
        self.state.time = self.state.time.max(time);
        self.state.last_sequence = self.state.last_sequence.max(sequence);
        self.written_watermark = self.state.durable_watermark;
        FrameHeader {
            kind,
            entries: 0,
            number: self.state.last_frame,
            sequence,
            time: self.state.time,
            durable_watermark: self.state.durable_watermark,
            body_length: 0,
            epoch: self.epoch,
            records_revisions: false,
        }
    }

    /// Begins a group at the end of the log.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn begin<'a>(&mut self) -> FrameWriter<'a> {
        let alignment = self.context.identity.alignment.bytes();
        let buffers = std::mem::take(&mut self.buffers);
        FrameWriter::with_buffers(buffers, self.active.segment.nonce, alignment, self.active.tail)
    }

    /// Writes a group from [`LogWriter::begin`]. The caller must publish the new end of the segment before
    /// readers can use the frames.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn write(&mut self, frames: &mut FrameWriter<'_>) -> Result<(), WriteFailure> {
        debug_assert!(frames.position() <= self.active.capacity, "space was reserved for the group");
        // The blocks are allocated, but a file system that copies on write needs new ones. If the disk
        // reserve has to supply them, the segment takes no more ordinary writes.
        let written = self.context.reserve.overwrite(
            #[inline(always)]
            || frames.write_to(&*self.active.file),
        );
        let used_reserve =
            written.map_err(|e| WriteFailure::Fatal(Error::io("write to", &self.active.segment.path, &e)))?;
        self.active.reserved |= used_reserve;
        // Page checksums serve only checkpoints, which a record log does not write.
        if self.context.identity.log_kind() == LogKind::Commits {
            frames.sum_pages(&mut self.active.segment.page_sums());
        }
        let LogContext { sealer, environment, .. } = &self.context;
        let written_bytes = frames.position() - self.active.tail;
        sealer.throttle.charge(&*environment.clock, written_bytes);
        // The file of the next segment is requested when this segment is half full, so that it is ready in
        // time.
        let passes_middle = self.active.passes_middle(frames.position());
        self.active.advance(frames.position(), sealer.sealing);
        if passes_middle {
            self.request_next_file();
        }
        frames.return_buffers(&mut self.buffers);
        self.active.segment.raise_last_sequence(self.state.last_sequence.0);
        Ok(())
    }

    /// Asks a task to allocate the file of the next segment in advance. That pays only for a file that gets
    /// all its blocks at once; a growing file begins with few blocks.
    #[cold]
    fn request_next_file(&self) {
        let LogContext { reserve, sealer, .. } = &self.context;
        if sealer.sealing != Sealing::AtOnce && reserve.affords_whole_segment() {
            let lengths = Lengths::whole(0, reserve.ordinary().segment_bytes);
            sealer.next_file.request(lengths.first);
        }
    }

    /// Whether the disk lags so far that [`Self::wait_for_disk`] would sleep.
    #[inline]
    pub(crate) fn is_throttled(&self) -> bool {
        self.context.sealer.throttle.is_pause_due()
    }

    /// Pauses briefly if the writer is faster than the disk.
    #[inline]
    pub(crate) fn wait_for_disk(&self) {
        if self.is_throttled() {
            self.context.sealer.throttle.pause(&*self.context.environment.clock);
        }
    }

    /// Seals the segments that still wait for the sealer, so that the catalog lists the active segment. A
    /// full disk can refuse this step, unlike the rest of a sync.
    pub(crate) fn seal_full_segments(&self) -> Result<(), WriteFailure> {
        inject!(NewerBug::SyncSkipsFullSegments, return Ok(()));
        self.context.seal_before(self.active.segment.id)
    }

    /// Makes every frame so far durable.
    pub(crate) fn sync(&mut self) -> Result<(), WriteFailure> {
        self.seal_full_segments()?;
        if self.state.durable_watermark == self.state.last_frame {
            return Ok(());
        }
        // Zeros in the next blocks of the file make the following syncs shorter.
        self.active.fill_ahead()?;
        self.sync_file()
    }

    /// Syncs the active segment alone, and raises the durable watermark. The caller must have sealed all
    /// earlier segments.
    fn sync_file(&mut self) -> Result<(), WriteFailure> {
        self.context.sealer.sync(|| self.active.sync())?;
        self.note_sync(self.state.last_frame)
    }

    /// Records that a sync has covered the frames up to `last_frame`. Fails if the active segment was
    /// removed, because such a sync has made nothing durable.
    pub(crate) fn note_sync(&mut self, last_frame: FrameNumber) -> Result<(), WriteFailure> {
        self.syncs += 1;
        self.check_not_removed()?;
        self.state.durable_watermark = self.state.durable_watermark.max(last_frame);
        Ok(())
    }

    /// Fails if another process has removed the active segment, usually with its directory. The system still
    /// accepts writes and syncs of such a file, but no open would find them.
    pub(crate) fn check_not_removed(&self) -> Result<(), WriteFailure> {
        let path = &self.active.segment.path;
        // Some file systems count no links, so a file counts as removed only if its name is gone too.
        let check = || {
            if self.active.file.is_unlinked()? && self.context.environment.disk.kind(path)?.is_none() {
                return Err(io::Error::new(
                    io::ErrorKind::NotFound,
                    "the file was removed while it was open",
                ));
            }
            Ok(())
        };
        check().map_err(|e| WriteFailure::Fatal(Error::io("write to", path, &e)))
    }

    /// The end of the log.
    pub(crate) fn tail(&self) -> LogOffset {
        self.active.segment.log_offset(self.active.tail)
    }

    /// Records the state of the log in a catalog.
    pub(crate) fn record_state(&self, catalog: &mut Catalog) {
        catalog.epoch = self.epoch;
        catalog.closed = false;
        catalog.last_frame = self.state.last_frame;
        catalog.last_sequence = self.state.last_sequence;
        // The catalog may have a later time, which a compaction recorded there without a frame.
        catalog.time = catalog.time.max(self.state.time);
        catalog.durable_watermark = self.state.durable_watermark;
        catalog.active_end = 0;
        catalog.retention_watermark = catalog.retention_watermark.max(self.state.retention_watermark);
        catalog.next_segment = SegmentId(self.context.next_segment.load(Ordering::Relaxed));
    }

    /// Seals the active segment at once, and continues in a new segment with space for `bytes`.
    pub(crate) fn roll(&mut self, bytes: u64, purpose: WritePurpose) -> Result<(), WriteFailure> {
        self.context.cancel_next_file();
        self.context.seal_full_segments()?;
        let reserve = Arc::clone(&self.context.reserve);
        reserve.run(purpose, bytes, |budget| self.roll_with_budget(budget, bytes))
    }

    /// Continues in a new segment with space for `bytes`, and leaves the seal to the sealer. Returns `false`
    /// if only [`Self::roll`] can do that.
    fn roll_without_sync(&mut self, bytes: u64) -> Result<bool, WriteFailure> {
        let context = &self.context;
        // Recovery ends the log at an empty segment that the catalog does not list. So an empty segment must
        // not wait for the sealer while its successor takes frames.
        let is_empty = self.active.tail == segment_header::LENGTH;
        if context.sealer.sealing == Sealing::AtOnce || is_empty {
            return Ok(false);
        }
        // On a disk with little space, a later seal could fail.
        if !context.reserve.has_plenty(bytes) {
            return Ok(false);
        }
        context.limit_backlog()?;
        let budget = context.reserve.ordinary();
        let plan = SegmentPlan {
            kind: SegmentKind::Log,
            id: context.take_segment_id(),
            base: self.tail(),
            first_frame: self.state.last_frame.next(),
            lengths: self.next_lengths(budget, bytes),
        };
        let new = match create_without_sync(context, &plan) {
            Ok(new) => new,
            // The free bytes do not show a quota, so the disk may be full after all.
            Err(error) if error.kind() == ErrorKind::DiskFull => return Ok(false),
            Err(error) => return Err(WriteFailure::Refused(error)),
        };

        // If earlier segments still wait for their seal, the writer is ahead of the disk. It may then fill
        // half a segment before the next file is ready, so it requests that file right after this roll.
        let is_ahead_of_disk = context.has_full_segments();
        let sealed = self.sealed();
        let successor = new.description.clone();
        self.active.segment.set_end(self.active.tail);
        let full = std::mem::replace(&mut self.active, activate(context, new, budget));
        context.sealer.push(FullSegment {
            segment: full.segment,
            file: full.file,
            sealed,
            state: self.state,
            successor,
            successor_file: Arc::clone(&self.active.file),
        });
        if is_ahead_of_disk {
            self.request_next_file();
        }
        Ok(true)
    }

    /// The file lengths of the next segment, which must have space for `bytes`.
    fn next_lengths(&self, budget: SpaceBudget, bytes: u64) -> Lengths {
        // A log that has filled one segment will probably fill the next, so the next gets all its blocks at
        // once.
        let overflows = self.active.tail + bytes > self.active.longest;
        let is_over_half_full = self.active.tail > self.active.longest / 2;
        let has_filled_segment = overflows && is_over_half_full;
        if has_filled_segment && self.context.reserve.affords_whole_segment() {
            Lengths::whole(bytes, budget.segment_bytes)
        } else {
            budget.lengths(bytes)
        }
    }

    /// One attempt of [`Self::roll`]. Creates the new file and syncs the old one. Then one update of the
    /// catalog seals the old segment and lists the new one.
    fn roll_with_budget(&mut self, budget: SpaceBudget, bytes: u64) -> Result<(), WriteFailure> {
        let lengths = self.next_lengths(budget, bytes);
        let new = new_log_segment(&self.context, self.tail(), self.state.last_frame.next(), lengths)?;
        self.active.trim()?;
        self.sync_before_sealing()?;
        let sealed = self.sealed();
        let listed = self.context.catalog.update(|catalog| {
            self.record_state(catalog);
            catalog.seal_log(sealed, new.description.clone());
        });
        if let Err(failure) = listed {
            // After a fatal failure, a copy of the catalog may list the new file, so the file must stay.
            if matches!(failure, WriteFailure::Refused(_)) {
                discard(&self.context.environment.disk, &self.context.dir.join(segment_name(&new)));
            }
            return Err(failure);
        }
        inject!(Bug::SealedBeforeSynced, self.sync()?);
        self.active.segment.set_end(self.active.tail);
        self.active = activate(&self.context, new, budget);
        Ok(())
    }

    /// Syncs the active segment before its seal. Recovery takes a sealed segment for durable, and later syncs
    /// cover only the new file.
    fn sync_before_sealing(&mut self) -> Result<(), WriteFailure> {
        inject!(Bug::RollWithoutSync, return Ok(()));
        inject!(Bug::SealedBeforeSynced, return Ok(()));
        self.sync_file()
    }

    /// The description that seals the active segment in its current state.
    pub(crate) fn sealed(&self) -> Sealed {
        Sealed {
            length: self.active.tail,
            last_frame: self.state.last_frame,
            last_sequence: Sequence(self.active.segment.last_sequence()),
        }
    }

    /// Appends a sync marker, which records the time and how far the log is durable.
    pub(crate) fn append_sync_marker(&mut self, time: Timestamp) -> Result<(), WriteFailure> {
        self.reserve(frame::LENGTH, WritePurpose::Maintenance)?;
        let mut frames = self.begin();
        let header = self.next_header(FrameKind::SyncMarker, Sequence(0), time);
        frames.plain_frame(header, &[]);
        self.write(&mut frames)
    }

    /// Appends and syncs the sync marker of a close.
    fn append_final_marker(&mut self, now: impl Fn() -> Timestamp) -> Result<(), WriteFailure> {
        inject!(Bug::LostMark, return Ok(()));
        match self.append_sync_marker(now()) {
            Ok(()) => self.sync(),
            // A full disk must not prevent a clean close. The catalog records the same facts as the marker.
            Err(WriteFailure::Refused(_)) => Ok(()),
            Err(fatal) => Err(fatal),
        }
    }

    /// Syncs the log, appends a sync marker, truncates the unwritten end of the file, and records the end of
    /// the log in the catalog. Nothing may be appended afterwards.
    pub(crate) fn finish(&mut self, now: impl Fn() -> Timestamp) -> Result<(), WriteFailure> {
        self.sync()?;
        self.append_final_marker(&now)?;
        self.context.cancel_next_file();
        let end = self.active.tail;
        self.active.trim()?;
        self.active.sync()?;
        let record_close = |catalog: &mut Catalog| {
            self.record_state(catalog);
            catalog.time = catalog.time.max(now());
            inject!(Bug::LostMark, catalog.durable_watermark = FrameNumber(0));
            catalog.closed = true;
            catalog.active_end = end;
        };
        self.context.reserve.run_with_reserve(|_| self.context.catalog.update(record_close))
    }
}

fn segment_name(new: &NewSegment) -> String {
    names::segment(new.description.id, new.description.kind)
}

/// Creates the segment of `plan` without a sync. Uses the file that a task has allocated in advance, if that
/// file is ready and has the planned length.
fn create_without_sync(context: &LogContext, plan: &SegmentPlan) -> Result<NewSegment, Error> {
    let path = context.dir.join(names::segment(plan.id, plan.kind));
    let disk = &*context.environment.disk;
    let creation = match context.sealer.next_file.take(disk, &context.dir, &path, plan.lengths.first) {
        Some(file) => Creation::Prepared(file),
        None => Creation::Unsynced,
    };
    create_whole_segment(&context.environment, &context.dir, context.identity.store_id, plan, creation)
}

/// Creates the file of a log segment. The catalog does not list it yet.
pub(crate) fn new_log_segment(
    context: &LogContext,
    base: LogOffset,
    first_frame: FrameNumber,
    lengths: Lengths,
) -> Result<NewSegment, WriteFailure> {
    let id = context.take_segment_id();
    let plan = SegmentPlan { kind: SegmentKind::Log, id, base, first_frame, lengths };
    create_segment(&context.environment, &context.dir, context.identity.store_id, &plan)
        .map_err(WriteFailure::Refused)
}

/// Adds a new log segment to the table and makes it the active one.
pub(crate) fn activate(context: &LogContext, new: NewSegment, budget: SpaceBudget) -> ActiveSegment {
    let capacity = new.capacity;
    let longest = new.map.length();
    let segment = Arc::new(Segment::mapped(&context.dir, &new.description, new.map));
    segment.advise_random();
    context.segments.change([Arc::clone(&segment)], &[]);
    let mut active = ActiveSegment::new(segment, new.file, capacity, longest, segment_header::LENGTH);
    active.reserved = budget.reserved;
    active
}
