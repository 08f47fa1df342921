//! Decides when to write a checkpoint, and writes it.
//!
//! A checkpoint covers the log up to some frame, so an open replays only the newer frames. A store writes one
//! at close, after a requested compaction or a sort, when its log has grown enough, and when it is idle. The
//! steps are:
//!
//! 1. Freeze the index between two groups of commits. Commits wait only for this step. It is quick, because
//!    runs are immutable, and the hash index saves the old contents of a slot before it changes the slot.
//! 2. Write the frozen index to a temporary file, and then verify the source of the copy.
//! 3. Sync the covered frames and the file, and give the file its name.
//! 4. Commit the [pending compactions](super::pending) to the catalog. These have replaced their inputs only
//!    in memory, because the previous checkpoint still needs those obsolete segments.
//! 5. Thaw the index, and remove the previous checkpoint.
//!
//! In one case the store removes its checkpoint instead of writing one. An index from a checkpoint lacks the
//! entries that the undo of an earlier range delete needs, so compaction must wait while that undo is
//! possible. If too much garbage gathers meanwhile, `needs_history` is true. Without a checkpoint, the next
//! open then replays the whole log, and can compact.
//!
//! Invariants:
//! - The file gets its name only when it and all frames that it covers are durable.
//! - The previous checkpoint is removed only after the catalog has committed the pending compactions.
//! - No compaction runs meanwhile, because the checkpoint contains addresses.
//! - Every part of the index that comes from a file is verified at its copy.
//! - A failure changes nothing, unless it poisons the store. [`Stats`](crate::Stats) reports the failure.
//!
//! Lock order: the compaction lock for the whole time, then the group leadership for the freeze.

mod sections;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use self::sections::{
    NO_SHAPE, describe_segment, with_written_slots, write_index_lists, write_segment_sections,
};
use super::compaction::GarbageLimit;
use super::tasks::Maintenance;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::error::{Error, ErrorKind, Result};
use crate::format::checkpoint::{CoveredSegment, Header, SectionKind};
use crate::index::FrozenIndex;
use crate::log::checkpoint;
use crate::log::checkpoint::reader::CheckpointFile;
use crate::log::checkpoint::writer::{CheckpointWriter, discard_unfinished};
use crate::log::create::discard;
use crate::log::segment::Segment;
use crate::log::segment_table::SegmentTable;
use crate::log::writer::{LogWriter, WriteFailure};
use crate::numbers::LogOffset;
use crate::planted::{Bug, planted};

/// At close, after a compaction and in an idle store, a checkpoint is written if an open would have to read
/// at least `Options::checkpoint_bytes` divided by this number.
const OPPORTUNE_DIVISOR: u64 = 256;
/// A close replaces a checkpoint only for work of at least its length divided by this number, so that a short
/// run does not rewrite large indexes. A smaller divisor saves writes, but each open then replays more of the log,
/// and reads a page for each replaced entry.
const CLOSE_DIVISOR: u64 = 64;
/// A key under a range tombstone costs an open or a seek about as much as this many bytes of the log.
const HIDDEN_KEY_BYTES: u64 = 32;
/// In an idle store and at close, a checkpoint is also written when the ordered index has shrunk to half, if
/// the last checkpoint had at least this many versions.
const SHRINK_RECORDS_MIN: u64 = 1 << 15;
/// The *interval* is the growth of the log after which a checkpoint is due. A checkpoint is also due when the
/// obsolete segments take this many intervals. The inputs of a busy store's compactions are about half
/// garbage, so both limits are reached at about the same time.
const OBSOLETE_FACTOR: u64 = 2;
/// The value of `Options::checkpoint_bytes` that turns automatic checkpoints off.
const NEVER: u64 = u64::MAX;
/// A store must be idle for at least this long before it renews its checkpoint.
const RENEWAL_SECONDS_MIN: u64 = 2;

/// The state of an open store's checkpoints.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    state: Mutex<CheckpointState>,
}

#[derive(Debug, Default)]
struct CheckpointState {
    /// The checkpoint that the next open would use.
    current: Option<Summary>,
    /// The checkpoint that was last written or found, even if it is no longer usable. The next checkpoint is
    /// due by the growth since this one, so the loss of `current` does not restart that count.
    last: Option<Summary>,
    /// The path of the current checkpoint, if this store wrote it and has yet to replace the large runs in
    /// memory by maps of that file.
    unmapped: Option<PathBuf>,
    /// The error of the last attempt to write or read a checkpoint, if it failed.
    failure: Option<Error>,
    /// The damage that reads have found in the current checkpoint, if the open has loaded that checkpoint.
    damage: Option<Arc<OnceLock<Error>>>,
}

#[derive(Clone, Copy, Debug)]
struct Summary {
    /// The length of the file in bytes.
    bytes: u64,
    /// The end of the covered part of the log.
    tail: LogOffset,
    /// The number of versions in its runs.
    records: u64,
}

/// The frozen state that a checkpoint records.
struct Frozen {
    header: Header,
    image: FrozenIndex,
    /// The segments with frames, each with its entry for the table of the checkpoint.
    segments: Vec<(CoveredSegment, Arc<Segment>)>,
    /// The end of the log at the freeze.
    tail: LogOffset,
}

/// The effect of a close of the store on a checkpoint that is being written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnClose {
    /// The close cancels the checkpoint.
    Stop,
    /// The close itself writes the checkpoint.
    Continue,
}

impl Checkpoints {
    /// Begins with the checkpoint that the open found, and the error if one was unreadable.
    pub(crate) fn new(
        found: Option<&CheckpointFile>,
        read_error: Option<Error>,
        segments: &SegmentTable,
    ) -> Self {
        let current = found.and_then(|file| {
            let (segment, offset) = file.header.end;
            // The shape of a run begins with the number of its records.
            let records = file.table.sections.iter().map(|section| section.shape[0]).sum();
            let tail = segments.get(segment)?.log_offset(offset);
            Some(Summary { bytes: file.length(), tail, records })
        });
        Self {
            state: Mutex::new(CheckpointState {
                current,
                last: current,
                unmapped: None,
                failure: read_error,
                damage: found.map(|file| Arc::clone(&file.damage)),
            }),
        }
    }

    /// Locks the state, and first applies any damage that reads have found in the current checkpoint.
    fn state(&self) -> MutexGuard<'_, CheckpointState> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        // A damaged checkpoint counts as missing, so that the store writes a new one.
        if let Some(damage) = state.damage.take_if(|damage| damage.get().is_some()) {
            state.current = None;
            state.failure = damage.get().cloned();
        }
        state
    }

    /// The length of the current checkpoint and the end of the log that it covers; `None` if the next open
    /// would find none.
    pub(crate) fn current(&self) -> Option<(u64, LogOffset)> {
        self.state().current.map(|current| (current.bytes, current.tail))
    }

    /// The path of the current checkpoint, if this store wrote it and has not called [`Self::set_mapped`]
    /// since.
    pub(super) fn unmapped(&self) -> Option<PathBuf> {
        let state = self.state();
        if state.current.is_some() { state.unmapped.clone() } else { None }
    }

    /// Notes that the index has mapped the runs of the current checkpoint.
    pub(super) fn set_mapped(&self) {
        self.state().unmapped = None;
    }

    /// The last checkpoint, even if it is no longer usable. All numbers are 0 if there was none.
    fn last_written(&self) -> Summary {
        self.state().last.unwrap_or(Summary { bytes: 0, tail: LogOffset(0), records: 0 })
    }

    /// The error of the last attempt to write or read a checkpoint, if it failed.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.state().failure.clone()
    }
}

impl Maintenance {
    /// How many bytes of the log an open would have to read.
    pub(crate) fn uncovered_bytes(&self, tail: LogOffset) -> u64 {
        match self.checkpoints.current() {
            Some((_, covered_tail)) => tail.0.saturating_sub(covered_tail.0),
            None => {
                let segments = self.state.log.segments.all();
                segments.iter().filter(|segment| segment.kind.has_frames()).map(|segment| segment.end()).sum()
            }
        }
    }

    /// Whether to write a checkpoint now.
    ///
    /// The log must have grown by `Options::checkpoint_bytes` and by the length of the last checkpoint, so
    /// that checkpoints write no more than the log does. Obsolete segments count too; see
    /// [`OBSOLETE_FACTOR`]. In an idle store, a checkpoint is also due if there is none, if a compaction is
    /// pending, or if it would be much shorter than the last one.
    pub(super) fn checkpoint_is_due(&self, limit: GarbageLimit) -> bool {
        let tail = self.state.published.tail();
        let last = self.checkpoints.last_written();
        let checkpoint_bytes = self.state.options.checkpoint_bytes;
        let interval = checkpoint_bytes.max(last.bytes).max(1);
        let is_idle = limit == GarbageLimit::Idle;
        let has_much_obsolete = self.obsolete_bytes.load(Ordering::Relaxed) / OBSOLETE_FACTOR >= interval;
        if has_much_obsolete || (is_idle && self.has_pending()) {
            return true;
        }
        let has_grown = tail.0.saturating_sub(last.tail.0) >= interval;
        let is_missing = self.checkpoints.current().is_none();
        if self.needs_history() {
            // Compaction waits for an undo, and can go on only if the next open replays the whole log. The
            // attempt to write a checkpoint then removes the current one instead, so it is due while one
            // exists.
            return !is_missing;
        }
        if checkpoint_bytes == NEVER {
            return false;
        }
        let needs_newer = has_grown || (is_idle && is_missing);
        if needs_newer && self.checkpoint_pays(tail) {
            return true;
        }
        let may_replace = is_idle && !is_missing;
        may_replace && self.index_has_shrunk()
    }

    /// The idle time after which the store should renew its checkpoint, so that other processes that open the
    /// store replay nothing. `None` if no renewal pays, or if the disk has little free space.
    ///
    /// The store waits a second for each time that the uncovered log fits into the checkpoint, and at least
    /// two. So a large store with rare writes does not keep rewriting its indexes.
    pub(super) fn renewal_delay(&self) -> Option<Duration> {
        let (file_bytes, _) = self.checkpoints.current()?;
        let tail = self.state.published.tail();
        let seconds = file_bytes.checked_div(self.uncovered_bytes(tail))?.max(RENEWAL_SECONDS_MIN);
        // `may_defer` tests that the disk has ample space, including that for another checkpoint.
        let should_renew = self.checkpoint_pays(tail) && self.may_defer(0);
        should_renew.then(|| Duration::from_secs(seconds))
    }

    /// Whether the next open would read an index that is much larger than necessary.
    fn index_has_shrunk(&self) -> bool {
        let saved_records = self.checkpoints.last_written().records;
        saved_records >= SHRINK_RECORDS_MIN && self.state.index.current_records() < saved_records / 2
    }

    /// Whether a checkpoint would shorten the next open enough. See [`OPPORTUNE_DIVISOR`].
    fn checkpoint_pays(&self, tail: LogOffset) -> bool {
        let is_automatic = self.state.options.checkpoint_bytes != NEVER;
        is_automatic && self.uncovered_bytes(tail) >= self.opportune_bytes()
    }

    fn opportune_bytes(&self) -> u64 {
        (self.state.options.checkpoint_bytes / OPPORTUNE_DIVISOR).max(1)
    }

    /// The least work, in bytes of the log, for which a close writes a checkpoint. See [`CLOSE_DIVISOR`].
    fn close_bytes_min(&self) -> u64 {
        let file_bytes = self.checkpoints.current().map_or(0, |(bytes, _)| bytes);
        let share_of_file = (file_bytes / CLOSE_DIVISOR).min(self.state.options.checkpoint_bytes);
        share_of_file.max(self.opportune_bytes())
    }

    /// Whether the log has grown enough for a checkpoint at close: since the last checkpoint, or in this run.
    fn has_grown_for_close(&self, tail: LogOffset) -> bool {
        let grown_bytes = self.uncovered_bytes(tail).max(self.state.counters.appended(tail));
        self.checkpoint_pays(tail) && grown_bytes >= self.close_bytes_min()
    }

    /// Writes a checkpoint of the current state.
    pub(crate) fn checkpoint(&self) -> Result<()> {
        let _compacting = self.state.exclude_compaction();
        self.checkpoint_locked(GarbageLimit::Idle)
    }

    /// Writes a checkpoint, whether or not one is due. `limit` only says whether the store is idle. The
    /// caller must hold the compaction lock.
    pub(super) fn checkpoint_locked(&self, limit: GarbageLimit) -> Result<()> {
        let state = &self.state;
        state.lifecycle.check_writable()?;
        state.verify_checkpoint()?;
        // If the next open must replay the whole log, this call removes the checkpoint, and none is written.
        if self.forgo_checkpoint() {
            return Ok(());
        }
        // `move_history` merges the runs if many of their records are dead, so that the file omits those. A
        // busy store leaves this merge to the merger task, because compactions would wait for it here.
        if limit == GarbageLimit::Idle {
            state.index.move_history(state.view());
        }
        let frozen = self.committer.with_log_writer(|writer| Ok(self.freeze(writer)))?;
        let sync_log = || {
            if !planted(Bug::CheckpointAboveMark) {
                self.committer.sync_beside_commits()?;
            }
            Ok(())
        };
        self.write_and_record(frozen, OnClose::Stop, sync_log)
    }

    /// Writes a checkpoint while the store is being closed, if that pays. The whole log is durable.
    pub(crate) fn checkpoint_at_close(&self, writer: &LogWriter) {
        let state = &self.state;
        if state.options.checkpoint_bytes == NEVER {
            return;
        }
        // The history keeps the keys of a deleted range in the index. Each later process would walk over them.
        let hides_many = HIDDEN_KEY_BYTES * state.index.hidden_keys_max() >= self.close_bytes_min();
        // The sweep reads the entry of each key, and nobody can cancel a close.
        let sweeps_ranges = hides_many && state.log.segments.now().fits_in_memory();
        if !sweeps_ranges {
            // Without this merge, the next open would find recently dead versions among the present ones.
            state.index.move_history(state.view());
        }
        let is_due = sweeps_ranges
            || self.has_pending()
            || self.has_grown_for_close(writer.tail())
            || self.index_has_shrunk();
        if !is_due {
            return;
        }
        // Parts of the index may still lie unverified in the checkpoint that the open loaded.
        state.checkpoint_verified.get_or_init(|| state.index.verify_checkpoint());
        if let Some(cause) = state.lifecycle.poisoned.get() {
            self.checkpoints.state().failure = Some(cause.clone());
            return;
        }
        // The next open does not need the versions that only older views see.
        state.end_history();
        state.collect(state.oldest_snapshot());
        if sweeps_ranges {
            // An undo needs none of these keys, because it replays the log after any open from a checkpoint.
            self.sweep_ranges();
        }
        // The store can be closed properly without a checkpoint, and the next open then undoes the pending
        // compactions. The statistics report the failure.
        let log_is_synced = || Ok(());
        drop(self.write_and_record(self.freeze(writer), OnClose::Continue, log_is_synced));
    }

    /// Removes the checkpoints after the catalog has dropped some of their segments.
    pub(super) fn remove_unusable_checkpoints(&self) {
        self.checkpoints.state().current = None;
        // An unusable file only takes space, and the disk may be full. If the removal fails, the next
        // checkpoint tries again.
        if let Err(error) = self.remove_checkpoints(None) {
            self.checkpoints.state().failure = Some(error);
        }
    }

    /// Writes a checkpoint after a requested compaction, if there is none and it pays. The statistics report
    /// a failure.
    pub(super) fn checkpoint_after_compaction(&self) {
        if self.checkpoints.current().is_none() && self.checkpoint_pays(self.state.published.tail()) {
            drop(self.checkpoint_locked(GarbageLimit::Idle));
        }
    }

    /// Freezes the state of the store between two groups of commits.
    fn freeze(&self, writer: &LogWriter) -> Frozen {
        let image = self.state.index.freeze();
        let mut segments = self.state.log.segments.all();
        segments.retain(|segment| segment.kind.has_frames());
        let log_state = writer.state;
        let header = Header {
            generation: self.state.log.catalog.written_generation(),
            frame: log_state.last_frame,
            sequence: log_state.last_sequence,
            // At least the time up to which the index has counted expiries. Otherwise the next open would
            // count them twice.
            time: log_state.time.max(self.state.time.now()),
            epoch: writer.epoch,
            retention_watermark: log_state.retention_watermark,
            end: (writer.active.segment.id, writer.active.tail),
            // The log is synced up to this frame before the file gets its name.
            durable_watermark: log_state.last_frame,
            slots: image.slots(),
            live: image.live_keys.live,
            next_slot: self.state.log.segments.next_slot(),
            ..Header::new(self.state.log.identity.store_id, writer.context.take_segment_id())
        };
        let described = |segment: Arc<Segment>| (describe_segment(&segment, writer, &image), segment);
        let segments = segments.into_iter().map(described).collect();
        Frozen { header, image, segments, tail: writer.tail() }
    }

    /// Writes a frozen state and records the result. `sync_log` must make the frames that the state covers
    /// durable.
    fn write_and_record(
        &self,
        frozen: Frozen,
        on_close: OnClose,
        sync_log: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let written = self.write_checkpoint(&frozen, on_close, sync_log);
        self.state.index.thaw();
        let result = written.and_then(|(path, bytes)| self.make_current(path, bytes, &frozen));
        // A checkpoint that the close has cancelled is no failure to report.
        if let Err(error) = &result
            && error.kind() != ErrorKind::Closed
        {
            self.checkpoints.state().failure = Some(error.clone());
        }
        result
    }

    /// Records the new file at `path`, of length `bytes`, as the current checkpoint, and removes all others.
    fn make_current(&self, path: PathBuf, bytes: u64, frozen: &Frozen) -> Result<()> {
        let current = Some(Summary { bytes, tail: frozen.tail, records: frozen.image.records() });
        *self.checkpoints.state() = CheckpointState {
            current,
            last: current,
            unmapped: Some(path.clone()),
            failure: None,
            damage: None,
        };
        self.remove_checkpoints(Some(&path))
    }

    /// Writes the file, and commits the pending compactions. Returns the path and the length of the file.
    fn write_checkpoint(
        &self,
        frozen: &Frozen,
        on_close: OnClose,
        sync_log: impl FnOnce() -> Result<()>,
    ) -> Result<(PathBuf, u64)> {
        let state = &self.state;
        let disk = &state.environment.disk;
        self.check_space_for_puts()?;
        let mut writer = CheckpointWriter::new(disk, &state.dir)?;
        let length = match self.fill_file(frozen, on_close, sync_log, &mut writer) {
            Ok(length) => length,
            Err(error) => {
                discard_unfinished(&**disk, &state.dir);
                return Err(error);
            }
        };
        let path = writer.name(&frozen.header)?;
        if self.has_pending()
            && let Err(failure) = self.commit_catalog(|_| {})
        {
            // A refusal has left the catalog unchanged, so the new file is useless. After a fatal failure,
            // the next open may find either catalog, so both checkpoints must stay.
            if matches!(failure, WriteFailure::Refused(_)) {
                discard(disk, &path);
            }
            return Err(self.committer.note_failure(failure));
        }
        Ok((path, length))
    }

    /// Completes the file of a checkpoint, which has no final name yet. Returns its length.
    fn fill_file(
        &self,
        frozen: &Frozen,
        on_close: OnClose,
        sync_log: impl FnOnce() -> Result<()>,
        writer: &mut CheckpointWriter,
    ) -> Result<u64> {
        self.write_sections(frozen, on_close, writer)?;
        self.verify_sources(&frozen.image)?;
        sync_log()?;
        let length = writer.finish(with_written_slots(&frozen.header, &writer.table))?;
        self.check_space_for_puts()?;
        Ok(length)
    }

    /// Fails on a full disk. A checkpoint only shortens the next open, so it must not take the last space
    /// from puts or from the reserve.
    fn check_space_for_puts(&self) -> Result<()> {
        let reserve = &self.state.log.reserve;
        if reserve.disk_space().is_full {
            return Err(reserve.no_space("a checkpoint would leave no space for puts"));
        }
        Ok(())
    }

    /// Verifies the arrays of the index that were copied into the file. This comes after the copy, so that it
    /// also finds damage that arrived during the copy.
    fn verify_sources(&self, image: &FrozenIndex) -> Result<()> {
        if !image.is_intact() {
            self.state.scratch.report_damage();
        }
        // This call also fails after the report above.
        self.state.index.verify_garbage()
    }

    /// Writes all sections of the file: the hash index, the runs of the ordered index, the smaller lists of
    /// the index, and the sections about the segments.
    fn write_sections(
        &self,
        frozen: &Frozen,
        on_close: OnClose,
        writer: &mut CheckpointWriter,
    ) -> Result<()> {
        let state = &self.state;
        let check_closing = || {
            let is_closing = on_close == OnClose::Stop && state.lifecycle.closing.load(Ordering::Acquire);
            if is_closing { Err(state.lifecycle.closed_error()) } else { Ok(()) }
        };
        let Frozen { image, segments, .. } = frozen;

        writer.begin(SectionKind::Slots, NO_SHAPE);
        for group in 0..image.groups() {
            check_closing()?;
            writer.chunk(|out| state.index.take_group(group, out))?;
        }

        let runs_by_kind = [
            (SectionKind::KeyRun, &image.keys),
            (SectionKind::HashRun, &image.hashes),
            (SectionKind::SystemRun, &image.system),
            (SectionKind::NamedRun, &image.named),
            (SectionKind::NamedHashRun, &image.named_hashes),
        ];
        for (kind, runs) in runs_by_kind {
            for run in runs.iter() {
                writer.begin(kind, [run.len() as u64, 0, 0]);
                run.write(|bytes| check_closing().and_then(|()| writer.put(bytes)))?;
                writer.end_chunk()?;
            }
        }

        write_index_lists(image, writer)?;
        write_segment_sections(segments, writer)
    }

    pub(crate) fn remove_checkpoints(&self, kept: Option<&PathBuf>) -> Result<()> {
        let disk = &*self.state.environment.disk;
        for (_, path) in checkpoint::reader::list(disk, &self.state.dir)? {
            if Some(&path) == kept {
                continue;
            }
            if let Err(e) = disk.remove_file(&path)
                && e.kind() != std::io::ErrorKind::NotFound
            {
                return Err(Error::io("remove", &path, &e));
            }
        }
        Ok(())
    }
}
