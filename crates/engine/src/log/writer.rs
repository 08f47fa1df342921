//! Appends frames to the active segment, syncs them, starts a new segment when it is full, and closes the
//! log.
//!
//! A group takes four steps: [`LogWriter::reserve`], [`LogWriter::begin`], [`LogWriter::write`] and
//! [`LogWriter::sync`]. A full disk shows in the first step, before a byte is written. Only the group leader
//! uses the writer.
//!
//! Frames are written with `pwrite`, never through the map. A write through a map cannot report a full disk,
//! and a simulated disk cannot see it.
//!
//! The writer leaves a full segment to the [sealer](super::sealing::sealer), and goes on without a sync. If the disk has little
//! space, the writer seals the segment itself, so that a full disk refuses a commit before it is written.
//!
//! The segment after a full one gets all its blocks at once, if segments have at least 64 MiB and 32 more fit
//! on the disk. Any other segment grows by a quarter each time, so that a small store stays small.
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
use super::head::Head;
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
    pub(crate) reserve: Arc<Reserve>,
    pub(crate) sealer: Arc<Sealer>,
}

impl LogContext {
    /// Whether the streams of a segment count as a whole segment. It must then end, because a later commit in it
    /// would keep them on the disk for its own retention.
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
    pub(crate) epoch: u32,
    /// The last assigned frame number, the last commit, the greatest time, the last durable frame, and the
    /// retention watermark.
    pub(crate) state: LogState,
    /// The highest durable watermark in a written frame.
    pub(crate) written_watermark: FrameNumber,
    /// The number of syncs, for statistics.
    pub(crate) syncs: u64,
    /// Reused buffers for the next group.
    pub(crate) buffers: Buffers,
    /// The nonces of the segments of record logs that a store has tried to link since its open.
    pub(crate) link_attempts: BTreeSet<Nonce>,
    /// `None` unless other processes can read this log.
    pub(crate) head: Option<Arc<Head>>,
}

impl LogWriter {
    /// Refuses a group whose entries would not all have an address, even in a new segment.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn check_group_fits(&self, bytes: u64, entries: u64) -> Result<(), WriteFailure> {
        // Recovery reserves one more alignment for each entry that it writes again.
        let bytes = PAGE_BYTES + bytes + entries * self.context.identity.alignment.bytes();
        if bytes <= OFFSET_END {
            return Ok(());
        }
        let text = format!(
            "the commit may take {bytes} bytes of log with its padding, and the limit is {OFFSET_END}; nothing was written"
        );
        Err(WriteFailure::Refused(Error::new(ErrorKind::InvalidInput, text)))
    }

    /// Ensures space for `bytes` in the active segment. Continues in a new segment if there is too little.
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

    fn may_fill(&self, purpose: WritePurpose) -> bool {
        (!self.active.reserved || purpose > WritePurpose::Ordinary)
            && (!self.active.is_full || purpose == WritePurpose::Maintenance)
    }

    /// Extends the file of the active segment. Returns `false` if it has its greatest length or the disk is
    /// full.
    fn grow(&mut self, bytes: u64, purpose: WritePurpose) -> Result<bool, WriteFailure> {
        let ActiveSegment { file, segment, capacity, tail, longest, .. } = &mut self.active;
        let end = *tail + bytes;
        if end > OFFSET_END.min(*longest) {
            return Ok(false);
        }
        let LogContext { reserve, sealer, .. } = &self.context;
        if sealer.sealing == Sealing::InBackground && reserve.has_plenty(bytes) {
            // The task lets the reserve grow, which takes a sync.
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

    /// The header of the next frame. Assigns the frame number.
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

    /// Writes a group from [`LogWriter::begin`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn write(&mut self, frames: FrameWriter<'_>) -> Result<(), WriteFailure> {
        debug_assert!(frames.position() <= self.active.capacity, "space was reserved for the group");
        let written = self.context.reserve.overwrite(|| frames.write_to(&*self.active.file));
        let used_reserve =
            written.map_err(|e| WriteFailure::Fatal(Error::io("write to", &self.active.segment.path, &e)))?;
        self.active.reserved |= used_reserve;
        if self.context.identity.log_kind() == LogKind::Commits {
            frames.sum_pages(&mut self.active.segment.page_sums());
        }
        let LogContext { sealer, environment, .. } = &self.context;
        sealer.throttle.charge(&*environment.clock, frames.position() - self.active.tail);
        let passes_middle = self.active.passes_middle(frames.position());
        self.active.advance(frames.position(), sealer.sealing);
        if passes_middle {
            self.request_next_file();
        }
        self.buffers = frames.into_buffers();
        self.active.segment.raise_last_sequence(self.state.last_sequence.0);
        Ok(())
    }

    /// A segment that grows with its contents begins with few blocks, so only a whole one is worth preparing.
    #[cold]
    fn request_next_file(&self) {
        let LogContext { reserve, sealer, .. } = &self.context;
        if sealer.sealing != Sealing::AtOnce && reserve.affords_whole_segment() {
            sealer.next_file.request(Lengths::whole(0, reserve.ordinary().segment_bytes).first);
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

    /// Makes the catalog list the active segment. That can be refused on a full disk, unlike the rest of a sync.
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
        self.active.fill_ahead()?;
        self.sync_file()
    }

    fn sync_file(&mut self) -> Result<(), WriteFailure> {
        self.context.sealer.sync(|| self.active.sync())?;
        self.note_sync(self.state.last_frame)
    }

    /// Records that a sync has covered the frames up to `last_frame`.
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
        // Some file systems count no links, so the name decides.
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

    /// Seals the active segment and continues in a new one with space for `bytes`.
    pub(crate) fn roll(&mut self, bytes: u64, purpose: WritePurpose) -> Result<(), WriteFailure> {
        self.context.cancel_next_file();
        self.context.seal_full_segments()?;
        let reserve = Arc::clone(&self.context.reserve);
        reserve.run(purpose, bytes, |budget| self.roll_with_budget(budget, bytes))
    }

    /// Continues in a new segment with space for `bytes`, and leaves the seal to the sealer. Returns `false` if only
    /// [`Self::roll`] can do that.
    fn roll_without_sync(&mut self, bytes: u64) -> Result<bool, WriteFailure> {
        let context = &self.context;
        // Recovery ends the log at an unlisted segment without frames.
        let is_empty = self.active.tail == segment_header::LENGTH;
        if context.sealer.sealing == Sealing::AtOnce || is_empty || !context.reserve.has_plenty(bytes) {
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
        let store_id = context.identity.store_id;
        let path = context.dir.join(names::segment(plan.id, plan.kind));
        let disk = &*context.environment.disk;
        let prepared = context.sealer.next_file.take(disk, &context.dir, &path, plan.lengths.first);
        let creation = prepared.map_or(Creation::Unsynced, Creation::Prepared);
        let new = match create_whole_segment(&context.environment, &context.dir, store_id, &plan, creation) {
            Ok(new) => new,
            // The free bytes do not show a quota.
            Err(error) if error.kind() == ErrorKind::DiskFull => return Ok(false),
            Err(error) => return Err(WriteFailure::Refused(error)),
        };
        // A writer that is ahead of the disk may also fill half a segment before the next file is ready.
        let is_ahead_of_disk = context.has_full_segments();
        let sealed = self.sealed();
        let successor = new.record.clone();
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

    fn next_lengths(&self, budget: SpaceBudget, bytes: u64) -> Lengths {
        // A log that has filled one segment will fill the next, so that one never has to grow.
        let is_busy =
            self.active.tail + bytes > self.active.longest && self.active.tail > self.active.longest / 2;
        if is_busy && self.context.reserve.affords_whole_segment() {
            Lengths::whole(bytes, budget.segment_bytes)
        } else {
            budget.lengths(bytes)
        }
    }

    fn roll_with_budget(&mut self, budget: SpaceBudget, bytes: u64) -> Result<(), WriteFailure> {
        let lengths = self.next_lengths(budget, bytes);
        let new = new_log_segment(&self.context, self.tail(), self.state.last_frame.next(), lengths)?;
        self.active.trim()?;
        self.sync_before_sealing()?;
        let sealed = self.sealed();
        let listed = self.context.catalog.update(|catalog| {
            self.record_state(catalog);
            catalog.seal_log(sealed, new.record.clone());
        });
        if let Err(failure) = listed {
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

    /// Recovery treats a sealed segment as acknowledged, and later syncs cover only the new file.
    fn sync_before_sealing(&mut self) -> Result<(), WriteFailure> {
        inject!(Bug::RollWithoutSync, return Ok(()));
        inject!(Bug::SealedBeforeSynced, return Ok(()));
        self.sync_file()
    }

    /// The record that seals the active segment in its current state.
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
        self.write(frames)
    }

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
        let closed = |catalog: &mut Catalog| {
            self.record_state(catalog);
            catalog.time = catalog.time.max(now());
            inject!(Bug::LostMark, catalog.durable_watermark = FrameNumber(0));
            catalog.closed = true;
            catalog.active_end = end;
        };
        self.context.reserve.run_with_reserve(|_| self.context.catalog.update(closed))
    }
}

fn segment_name(new: &NewSegment) -> String {
    names::segment(new.record.id, new.record.kind)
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
    let segment = Arc::new(Segment::mapped(&context.dir, &new.record, new.map));
    segment.advise_random();
    context.segments.change([Arc::clone(&segment)], &[]);
    let mut active = ActiveSegment::new(segment, new.file, capacity, longest, segment_header::LENGTH);
    active.reserved = budget.reserved;
    active
}
