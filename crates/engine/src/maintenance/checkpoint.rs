//! Writes checkpoints. The [`schedule`] decides when.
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
//! A close writes only a [`delta`] if it can.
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

mod delta;
mod schedule;
mod sections;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};

use self::delta::Ancestors;
use self::schedule::NEVER;
use self::sections::{
    NO_SHAPE, describe_segment, with_written_slots, write_index_lists, write_runs, write_segment_sections,
};
use super::compaction::GarbageLimit;
use super::tasks::Maintenance;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::error::{Error, ErrorKind, Result};
use crate::format::checkpoint::{CoveredSegment, Header, SectionKind};
use crate::index::{FrozenIndex, pages_in};
use crate::log::checkpoint;
use crate::log::checkpoint::layer::Layer;
use crate::log::checkpoint::reader::Checkpoint;
use crate::log::checkpoint::writer::{CheckpointWriter, discard_unfinished};
use crate::log::create::discard;
use crate::log::segment::Segment;
use crate::log::segment_table::SegmentTable;
use crate::log::writer::{LogWriter, WriteFailure};
use crate::numbers::LogOffset;
use crate::planted::{Bug, planted};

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
    /// The current checkpoint, if the index was built on it, so that a delta can continue it. The index owns it.
    opened: Weak<Checkpoint>,
}

#[derive(Clone, Copy, Debug)]
struct Summary {
    /// The length of its files in bytes.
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
    /// The number of versions in the runs, with those of the ancestors.
    records: u64,
    /// `None` unless the checkpoint is a delta.
    ancestors: Option<Ancestors>,
}

impl Frozen {
    fn ancestors(&self) -> &[Layer] {
        self.ancestors.as_ref().map_or(&[], Ancestors::layers)
    }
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
        found: Option<&Checkpoint>,
        read_error: Option<Error>,
        segments: &SegmentTable,
    ) -> Self {
        let current = found.and_then(|file| {
            let (segment, offset) = file.header().end;
            // The shape of a run begins with the number of its records.
            let runs = file.sections().filter(|section| section.kind != SectionKind::Fences);
            let records = runs.map(|section| section.shape[0]).sum();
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
                opened: Weak::new(),
            }),
        }
    }

    /// Notes that the index was built on the checkpoint that the open found.
    pub(crate) fn continue_from(&mut self, checkpoint: &Arc<Checkpoint>) {
        self.state.get_mut().unwrap_or_else(PoisonError::into_inner).opened = Arc::downgrade(checkpoint);
    }

    /// The checkpoint that a delta can continue.
    fn opened(&self) -> Option<Arc<Checkpoint>> {
        let state = self.state();
        state.current.and_then(|_| state.opened.upgrade())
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
        state.index.forget_slot_changes();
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
        // The sweep reads the entry of each key, and nobody can cancel a close.
        let sweeps_ranges = self.hides_many_keys() && state.log.segments.now().fits_in_memory();
        if !sweeps_ranges {
            // Without this merge, the next open would find recently dead versions among the present ones.
            state.index.move_history(state.view());
        }
        let needs_whole = sweeps_ranges || self.has_pending() || self.index_has_shrunk();
        if !needs_whole && !self.needs_whole_after_delta(writer) {
            return;
        }
        // Parts of the index may still lie unverified in the checkpoint that the open loaded.
        state.checkpoint_verified.get_or_init(|| state.index.verify_checkpoint());
        if let Some(cause) = state.lifecycle.poisoned.get() {
            self.checkpoints.state().failure = Some(cause.clone());
            return;
        }
        self.drop_history();
        state.index.forget_slot_changes();
        if sweeps_ranges {
            // An undo needs none of these keys, because it replays the log after any open from a checkpoint.
            self.sweep_ranges();
        }
        // The store can be closed properly without a checkpoint, and the next open then undoes the pending
        // compactions. The statistics report the failure.
        let log_is_synced = || Ok(());
        drop(self.write_and_record(self.freeze(writer), OnClose::Continue, log_is_synced));
    }

    /// Writes a delta at the close, if that pays and is possible. Returns whether a whole checkpoint is due instead.
    fn needs_whole_after_delta(&self, writer: &LogWriter) -> bool {
        let has_grown = self.has_grown_for_close(writer.tail());
        let may_write = self.checkpoint_pays(writer.tail()) && self.state.lifecycle.poisoned.get().is_none();
        if !may_write {
            return has_grown;
        }
        let Some(opened) = self.checkpoints.opened() else { return has_grown };
        let has_deltas = opened.header().parent.is_some();
        self.drop_history();
        let Some(delta) = self.reduce_to_delta(self.freeze(writer), opened) else {
            self.state.index.thaw();
            // Without a new base, each later run would replay more of the log.
            return has_grown || has_deltas;
        };
        // The statistics report a failure.
        let log_is_synced = || Ok(());
        drop(self.write_and_record(delta, OnClose::Continue, log_is_synced));
        false
    }

    /// Drops the versions that only older views see, because the next open does not need them.
    fn drop_history(&self) {
        self.state.end_history();
        self.state.collect(self.state.oldest_snapshot());
    }

    /// Removes the checkpoints after the catalog has dropped some of their segments.
    pub(super) fn remove_unusable_checkpoints(&self) {
        self.checkpoints.state().current = None;
        // An unusable file only takes space, and the disk may be full. If the removal fails, the next
        // checkpoint tries again.
        if let Err(error) = self.remove_checkpoints(&[]) {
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
        let records = self.state.index.current_records();
        Frozen { header, image, segments, tail: writer.tail(), records, ancestors: None }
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

    /// Records the new file at `path`, of length `bytes`, as the current checkpoint, and removes all others but its ancestors.
    fn make_current(&self, path: PathBuf, bytes: u64, frozen: &Frozen) -> Result<()> {
        let inherited_bytes: u64 = frozen.ancestors().iter().map(|layer| layer.header.length).sum();
        let current =
            Some(Summary { bytes: bytes + inherited_bytes, tail: frozen.tail, records: frozen.records });
        *self.checkpoints.state() = CheckpointState {
            current,
            last: current,
            unmapped: Some(path.clone()),
            ..CheckpointState::default()
        };
        let ancestors = frozen.ancestors().iter().map(|layer| layer.path.clone());
        self.remove_checkpoints(&Vec::from_iter(ancestors.chain([path])))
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

        let parent = frozen.ancestors().first();
        if let Some(changes) = parent.and(image.slot_changes.as_ref()) {
            writer.tuples(SectionKind::SlotChanges, changes.iter().copied())?;
        } else {
            writer.begin(SectionKind::Slots, NO_SHAPE)?;
            let mut pages = Vec::new();
            for group in 0..image.groups() {
                check_closing()?;
                pages.clear();
                state.index.take_group(group, &mut pages);
                pages_in(&pages).try_for_each(|page| writer.chunk(page))?;
            }
        }
        write_runs(image, &state.scratch, check_closing, writer)?;
        write_index_lists(image, writer)?;
        write_segment_sections(segments, parent.map_or(&[], |parent| &parent.table.segments), writer)
    }

    pub(crate) fn remove_checkpoints(&self, kept: &[PathBuf]) -> Result<()> {
        let disk = &*self.state.environment.disk;
        for (_, path) in checkpoint::reader::list(disk, &self.state.dir)? {
            if kept.contains(&path) {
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
