//! The state of all background work, its short periodic tasks, and one round of every task.
//!
//! Each of the longer tasks adds its methods to [`Maintenance`] in its own module.
//!
//! Invariant: a task that fails leaves the store unchanged or poisons it.

use std::sync::atomic::{AtomicU64, Ordering};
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
    /// The size of the segments that pending compactions have replaced.
    pub(crate) obsolete_bytes: AtomicU64,
    pub(crate) scrub: Scrub,
    /// Wakes the compactor task.
    pub(crate) compaction_may_be_due: Trigger,
    /// When receipts were last evicted. A sweep of receipts holds the lock.
    pub(super) last_eviction: Mutex<Timestamp>,
    /// The monotonic time of the open or the takeover.
    pub(super) started_ns: u64,
    /// Whether the open found no checkpoint.
    pub(super) has_replayed_all: bool,
    /// Taken only under the compaction lock.
    compaction_state: Mutex<CompactionState>,
    pub(super) stream_entries: Mutex<StreamEntries>,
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
        }
    }

    /// The results of earlier compactions and sorts. The caller must hold the compaction lock.
    pub(super) fn compaction_state(&self) -> MutexGuard<'_, CompactionState> {
        self.compaction_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Merges runs of the index, if that pays after this much time without writes. Returns `true` if there
    /// may be more to do.
    pub(crate) fn maintain_index(&self, idle: Duration) -> bool {
        let state = &self.state;
        // So that the merge does not treat expired entries as live.
        state.note_expiries();
        state.index.maintain(state.view(), idle)
    }

    /// Poisons the store if its active segment was removed.
    pub(super) fn check_not_removed(&self) -> Result<()> {
        if self.state.lifecycle.check_writable().is_err() {
            return Ok(());
        }
        self.committer.with_log_writer(|writer| writer.check_not_removed())
    }

    /// Does all background work that is due in a busy or an idle store, once.
    pub(crate) fn maintain(&self, limit: GarbageLimit) -> Result<()> {
        let state = &self.state;
        state.lifecycle.check_writable()?;
        self.check_not_removed()?;
        self.committer.seal_full_segments()?;
        self.committer.prepare_next_file()?;
        state.background_errors.record(RECORDING, self.committer.record_settings());
        self.sweep_receipts();
        self.write_sync_marker_if_due(true)?;
        let is_idle = limit == GarbageLimit::Idle;
        while self.maintain_index(if is_idle { Duration::MAX } else { Duration::ZERO }) {}
        state.scratch.check()?;
        self.sweep_namespaces();
        self.try_sweep_ranges();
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

    /// Appends a sync marker if no later frame has recorded the last sync, or if expiries must be recorded.
    /// In the latter case it syncs the marker. Also frees the buffers that large groups have left.
    pub(super) fn write_sync_marker_if_due(&self, record_expiries: bool) -> Result<()> {
        let state = &self.state;
        if state.lifecycle.check_writable().is_err() {
            return Ok(());
        }
        if record_expiries {
            state.note_expiries();
        }
        // Cleared before the time of the marker is read. Later expiries belong to the next marker.
        let has_expiries = record_expiries && state.expiry_seen.swap(false, Ordering::AcqRel);
        let mut needs_marker = false;
        // If a commit is being written, its frame carries the durable watermark.
        if let Ok(mut guard) = self.committer.writer.try_lock()
            && let Some(writer) = guard.as_mut()
        {
            writer.buffers.trim(Buffers::IDLE_BYTES_MAX);
            self.committer.buffers().trim();
            buffer_pool::trim();
            needs_marker = writer.state.durable_watermark > writer.written_watermark;
        }
        if !has_expiries && !needs_marker {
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
        if has_expiries && written.is_err() {
            state.expiry_seen.store(true, Ordering::Release);
        }
        written
    }
}
