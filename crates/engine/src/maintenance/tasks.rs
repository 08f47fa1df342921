//! [`Maintenance`]: the state of all background work, and its short tasks.
//!
//! Each of the longer tasks, such as compaction, adds its methods to [`Maintenance`] in its own module. The
//! background threads call the tasks on a schedule. [`Maintenance::maintain`] runs each of them once on the
//! caller's thread, for `Store::maintain`.
//!
//! Invariant: a task that fails leaves the store unchanged or poisons it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::checkpoint::Checkpoints;
use super::compaction::{CompactionState, GarbageLimit, StreamEntries};
use crate::check::scrub::Scrub;
use crate::env::Trigger;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::Result;
use crate::log::frame_writer::Buffers;
use crate::numbers::Timestamp;
use crate::state::store_state::StoreState;
use crate::write::batch::buffer_pool;
use crate::write::committer::Committer;
use crate::write::settings::RECORDING;

/// The background work of a store.
#[derive(Debug)]
pub(crate) struct Maintenance {
    pub(crate) state: Arc<StoreState>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) checkpoints: Checkpoints,
    /// The size of the segments that pending compactions have replaced. A compaction is pending, and its
    /// inputs stay on the disk, until the next checkpoint.
    pub(crate) obsolete_bytes: AtomicU64,
    /// Verifies the checksums of the store in the background.
    pub(crate) scrub: Scrub,
    /// Wakes the compactor task.
    pub(crate) compaction_may_be_due: Trigger,
    /// When the receipts of old requests were last evicted. A sweep of receipts holds this mutex.
    pub(super) last_eviction: Mutex<Timestamp>,
    /// The monotonic time at which this process opened the store, or became its writer.
    pub(super) started_ns: u64,
    /// Whether the open found no checkpoint, and therefore built the indexes from the whole log.
    pub(super) has_replayed_all: bool,
    /// The results of earlier compactions and sorts. Locked only under the compaction lock.
    compaction_state: Mutex<CompactionState>,
    /// The entries of long streams, which compaction lists to find the streams that are garbage.
    pub(super) stream_entries: Mutex<StreamEntries>,
    /// Whether a compaction since the open has had to work in steps, for lack of space. From then on,
    /// `stream_entries` has short streams too.
    pub(super) has_lacked_space: AtomicBool,
}

/// Whether expired keys make a sync marker due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiries {
    Record,
    Postpone,
}

impl Maintenance {
    pub(crate) fn new(committer: Arc<Committer>, checkpoints: Checkpoints) -> Self {
        let state = Arc::clone(&committer.state);
        Self {
            scrub: Scrub::new(Arc::clone(&state)),
            started_ns: state.environment.clock.monotonic_ns(),
            has_replayed_all: checkpoints.current().is_none(),
            state,
            committer,
            checkpoints,
            obsolete_bytes: AtomicU64::new(0),
            compaction_may_be_due: Trigger::default(),
            last_eviction: Mutex::default(),
            compaction_state: Mutex::default(),
            stream_entries: Mutex::default(),
            has_lacked_space: AtomicBool::new(false),
        }
    }

    /// The results of earlier compactions and sorts. The caller must hold the compaction lock.
    pub(super) fn compaction_state(&self) -> MutexGuard<'_, CompactionState> {
        self.compaction_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Merges runs of the index, if a merge is worth its cost in a store that has had no write for the time
    /// `idle`. Returns `true` if there may be more to do.
    pub(crate) fn maintain_index(&self, idle: Duration) -> bool {
        let state = &self.state;
        // Without this call, the merge would treat expired entries as live.
        state.note_expiries();
        state.index.maintain(state.view(), idle)
    }

    /// Poisons a writable store if the file of its active segment was removed.
    pub(super) fn check_not_removed(&self) -> Result<()> {
        if self.state.lifecycle.check_writable().is_err() {
            return Ok(());
        }
        self.committer.with_log_writer(|writer| writer.check_not_removed())
    }

    /// Runs each background task once, if it is due. `limit` is the tolerated garbage, and also says whether
    /// the store counts as busy or idle.
    pub(crate) fn maintain(&self, limit: GarbageLimit) -> Result<()> {
        let state = &self.state;
        state.lifecycle.check_writable()?;

        // The log, and the store's own entries in it.
        self.check_not_removed()?;
        self.committer.seal_full_segments()?;
        self.committer.prepare_next_file()?;
        state.background_errors.record(RECORDING, self.committer.record_settings());
        self.sweep_receipts();
        self.write_sync_marker_if_due(Expiries::Record)?;

        // The index.
        let is_idle = limit == GarbageLimit::Idle;
        let idle_time = if is_idle { Duration::MAX } else { Duration::ZERO };
        while self.maintain_index(idle_time) {}
        state.scratch.check()?;
        self.sweep_namespaces();
        self.try_sweep_ranges();

        // The files.
        if state.options.auto_compact && self.compaction_is_due(limit) {
            state.lifecycle.poison_on_panic("compacting", || self.compact_garbage(limit, None))?;
        }
        if is_idle {
            state.lifecycle.poison_on_panic("sorting", || self.sort_if_due(None))?;
        }
        state.lifecycle.poison_on_panic("writing a checkpoint", || self.checkpoint_if_due(limit))?;
        self.map_runs();
        state.log.catalog.remove_unpinned();
        self.scrub.run(None);
        Ok(())
    }

    /// Appends a sync marker in two cases:
    ///
    /// - No frame has recorded the last sync yet.
    /// - With [`Expiries::Record`]: keys have expired since the log last recorded the time. This marker is
    ///   synced, so that the keys cannot return after a crash.
    ///
    /// Also frees the buffers that large groups of commits have left.
    pub(super) fn write_sync_marker_if_due(&self, expiries: Expiries) -> Result<()> {
        let state = &self.state;
        if state.lifecycle.check_writable().is_err() {
            return Ok(());
        }
        if expiries == Expiries::Record {
            state.note_expiries();
        }
        // The flag is cleared before the marker reads the time, so later expiries belong to the next marker.
        let has_expiries = expiries == Expiries::Record && state.expiry_seen.swap(false, Ordering::AcqRel);
        let mut has_unrecorded_sync = false;
        // If the log writer is busy with a commit, the frame of that commit records the durable watermark.
        if let Ok(mut guard) = self.committer.writer.try_lock()
            && let Some(writer) = guard.as_mut()
        {
            writer.buffers.trim(Buffers::IDLE_BYTES_MAX);
            self.committer.buffers().trim();
            buffer_pool::trim();
            has_unrecorded_sync = writer.state.durable_watermark > writer.written_watermark;
        }
        if !has_expiries && !has_unrecorded_sync {
            return Ok(());
        }
        let mut written = self.committer.with_log_writer(|writer| {
            self.committer.append_sync_marker(writer)?;
            writer.active.segment.set_end(writer.active.tail);
            Ok(())
        });
        if has_expiries && written.is_ok() {
            written = self.committer.sync_beside_commits();
        }
        // The expiries are not recorded, so the next call must try again.
        if has_expiries && written.is_err() {
            state.expiry_seen.store(true, Ordering::Release);
        }
        written
    }
}
