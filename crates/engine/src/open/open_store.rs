//! Owns the parts of an open store, and closes them in order.
//!
//! Invariant: after a successful close, the next open knows the end of the log and that it is durable.
//!
//! Lock order: the compaction lock or the settings, the leadership of the commit queue, the log writer, the
//! catalog. The locks of the pins, the scrub and the index come last and are held only briefly. Readers take
//! only these last locks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};

use crate::error::{Error, Result};
use crate::log::closed_store::trim_after_close;
use crate::log::head::Flag;
use crate::log::writer::{LogWriter, WriteFailure};
use crate::maintenance::tasks::Maintenance;
use crate::maintenance::threads::Threads;
use crate::options::Warning;
use crate::state::store_state::StoreState;
use crate::write::batch::buffer_pool;
use crate::write::committer::Committer;
use crate::write::settings::RECORDING;

/// An open store. Its drop closes it.
#[derive(Debug)]
pub(crate) struct OpenStore {
    /// Answers reads.
    pub(crate) state: Arc<StoreState>,
    /// Runs commits.
    pub(crate) committer: Arc<Committer>,
    /// Compacts, writes checkpoints and scrubs.
    pub(crate) maintenance: Arc<Maintenance>,
    threads: Threads,
    /// Whether the state lives on without this owner.
    is_retired: AtomicBool,
    /// The trim takes the store's lock again, so a concurrent close must wait for it.
    trim: Once,
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        if self.state.lifecycle.process.is_current() {
            if !self.is_retired.load(Ordering::Acquire)
                && let Err(error) = self.close()
            {
                let dir = self.state.dir.display();
                let text = format!(
                    "the dropped store {dir} did not close properly, so its next open recovers it: {error}"
                );
                self.state.options.warn(Warning::FailedClose, &text);
            }
        } else {
            // The files and threads belong to the parent of this process.
            std::mem::forget((Arc::clone(&self.maintenance), std::mem::take(&mut self.threads)));
        }
    }
}

impl OpenStore {
    /// Starts the background threads of a store that has just been loaded.
    pub(super) fn start(maintenance: Maintenance) -> Result<Self> {
        maintenance.compact_at_open();
        let maintenance = Arc::new(maintenance);
        let threads = Threads::start(&maintenance)?;
        let state = Arc::clone(&maintenance.state);
        let committer = Arc::clone(&maintenance.committer);
        Ok(Self {
            state,
            committer,
            maintenance,
            threads,
            is_retired: AtomicBool::new(false),
            trim: Once::new(),
        })
    }

    /// Starts the thread that wakes waiting watches, unless it runs already or the store has no threads.
    pub(crate) fn serve_watches(&self) -> Result<()> {
        self.threads.serve_watches(&self.maintenance)
    }

    /// Ends the background work, and leaves the state open for snapshots or for a promotion.
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Ordering::Release);
        self.threads.join();
    }

    /// Waits for running work, records the end of the log, and releases the lock. Later calls return `Ok`.
    pub(crate) fn close(&self) -> Result<()> {
        self.state.lifecycle.check_process()?;
        let mut result = self.close_log();
        self.threads.join();
        self.state.release_files();
        buffer_pool::trim();
        self.trim.call_once_force(|_| {
            if result.is_ok() && self.committer.context.is_some() {
                result = trim_after_close(&*self.state.environment.disk, &self.state.dir);
            }
        });
        result
    }

    pub(crate) fn compact_before_close(&self) {
        // The close reports an error.
        if let Ok(Some(_permit)) = self.state.permit() {
            self.maintenance.compact_before_close(&self.threads);
        }
    }

    fn close_log(&self) -> Result<()> {
        let state = &self.state;
        let permit = state.permit();
        if self.committer.context.is_none() || !matches!(permit, Ok(Some(_))) {
            state.close_reader();
            return permit.map(drop);
        }
        state.background_errors.record(RECORDING, self.committer.record_settings());
        self.compact_before_close();
        state.lifecycle.closing.store(true, Ordering::Release);
        state.index.stop_merger();
        self.committer.queue.close(&*self.committer);
        self.committer.turns.close();
        let _compacting = state.exclude_compaction();
        let wants_checkpoint = !self.maintenance.forgo_checkpoint();
        let finish = || {
            state.lifecycle.closed.store(true, Ordering::Release);
            let Some(mut writer) = self.committer.writer().take() else { return Ok(()) };
            writer.context.sealer.stop();
            if let Some(cause) = state.lifecycle.poisoned.get() {
                // The state of the disk is unknown. The next open must examine it, so the store must not be
                // marked as closed properly.
                return Err(Error::new(cause.kind(), format!("closed after a failure: {cause}")));
            }
            self.finish(&mut writer, wants_checkpoint).map_err(WriteFailure::into_error)
        };
        let result = self.committer.queue.exclusive(|| state.lifecycle.poison_on_panic("closing", finish));
        self.committer.queue.stop();
        state.wakeups.stop();
        state.lifecycle.unlock();
        result
    }

    fn finish(&self, writer: &mut LogWriter, wants_checkpoint: bool) -> Result<(), WriteFailure> {
        writer.state.retention_watermark =
            writer.state.retention_watermark.max(self.state.batches.oldest_or_next());
        writer.finish(|| self.state.time.now())?;
        if wants_checkpoint && !self.has_other_members() {
            self.maintenance.checkpoint_at_close(writer);
        }
        self.state.log.catalog.remove_unpinned();
        Ok(())
    }

    /// Whether the store is shared, and has other members. They would wait for a checkpoint at the close, and
    /// they have their own indexes.
    fn has_other_members(&self) -> bool {
        let Some(publisher) = self.state.log.catalog.publisher.get() else { return false };
        self.state.options.shared && matches!(publisher.flags.is_raised(Flag::Member), Ok(true))
    }
}
