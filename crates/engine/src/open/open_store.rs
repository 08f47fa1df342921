//! [`OpenStore`] owns the parts of an open store, and closes them in order.
//!
//! The close of a writer has these steps:
//!
//! 1. Record the settings, and run the compactions that a short run owes.
//! 2. Tell long work to stop, close the commit queue, and wait for a running compaction.
//! 3. End the log, and write a checkpoint if one is worth its cost.
//! 4. Release the lock of the directory.
//! 5. Stop the background tasks, unmap the files, and truncate those that could not be truncated while
//!    mapped.
//!
//! If a program closes the store soon after its open, the background tasks have had little time to compact.
//! Such a short run owes compactions in proportion to its writes.
//!
//! A reader skips the first three steps, and so does a writer that another process has replaced. A *retired*
//! store has stopped its tasks, and its drop closes nothing, because snapshots or a new owner still use its
//! state.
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
    pub(crate) committer: Arc<Committer>,
    /// Compacts, writes checkpoints and scrubs.
    pub(crate) maintenance: Arc<Maintenance>,
    threads: Threads,
    /// Set by [`Self::retire`].
    is_retired: AtomicBool,
    /// Runs the truncation at the end of the close. That takes the store's lock again, so a concurrent close
    /// must wait for it.
    trim: Once,
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        if !self.state.lifecycle.process.is_current() {
            // This is a forked child. The files and threads belong to its parent, so they are leaked.
            std::mem::forget((Arc::clone(&self.maintenance), std::mem::take(&mut self.threads)));
            return;
        }
        if self.is_retired.load(Ordering::Acquire) {
            return;
        }
        if let Err(error) = self.close() {
            let dir = self.state.dir.display();
            let text = format!(
                "the dropped store {dir} did not close properly, so its next open recovers it: {error}"
            );
            self.state.options.warn(Warning::FailedClose, &text);
        }
    }
}

impl OpenStore {
    /// Starts the background tasks of a store that has just been loaded. First runs any compactions that
    /// earlier runs have left undone.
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

    /// Ends the background work, but leaves the state open: for snapshots, or for its promotion to the
    /// writer.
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
            if result.is_ok() && self.is_writer() {
                result = trim_after_close(&*self.state.environment.disk, &self.state.dir);
            }
        });
        result
    }

    /// Whether the store was opened for writing, or promoted to the writer.
    fn is_writer(&self) -> bool {
        self.committer.context.is_some()
    }

    /// Runs the compactions that a short run owes, unless another process has taken over as the writer.
    pub(crate) fn compact_before_close(&self) {
        // The close asks for a permit again, and reports any error.
        if let Ok(Some(_permit)) = self.state.permit() {
            self.maintenance.compact_before_close(&self.threads);
        }
    }

    /// Ends the commits and the log, and releases the lock.
    fn close_log(&self) -> Result<()> {
        let state = &self.state;
        // A permit is the right to change files. A writer that another process has replaced gets none.
        let permit = state.permit();
        let may_write = self.is_writer() && matches!(permit, Ok(Some(_)));
        if !may_write {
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

        // While range deletes can be undone, compaction needs an index that was built from the whole log. If
        // such a compaction is due, this call removes the checkpoint, so that the next open builds that
        // index.
        let wants_checkpoint = !self.maintenance.forgo_checkpoint();
        let close_writer = || self.close_writer(wants_checkpoint);
        let result =
            self.committer.queue.exclusive(|| state.lifecycle.poison_on_panic("closing", close_writer));
        self.committer.queue.stop();
        state.wakeups.stop();
        state.lifecycle.unlock();
        result
    }

    /// Makes reads fail, and takes and finishes the log writer. The caller must exclude all commits.
    fn close_writer(&self, wants_checkpoint: bool) -> Result<()> {
        let state = &self.state;
        state.lifecycle.closed.store(true, Ordering::Release);
        // An earlier close has taken the writer already.
        let Some(mut writer) = self.committer.writer().take() else { return Ok(()) };
        writer.context.sealer.stop();
        if let Some(cause) = state.lifecycle.poisoned.get() {
            // The state of the disk is unknown. The next open must examine it, so the store must not be
            // marked as closed properly.
            return Err(Error::new(cause.kind(), format!("closed after a failure: {cause}")));
        }
        self.finish_log(&mut writer, wants_checkpoint).map_err(WriteFailure::into_error)
    }

    /// Records the oldest retained commit and the end of the log, and writes the last checkpoint.
    fn finish_log(&self, writer: &mut LogWriter, wants_checkpoint: bool) -> Result<(), WriteFailure> {
        writer.state.retention_watermark =
            writer.state.retention_watermark.max(self.state.batches.oldest_or_next());
        writer.finish(|| self.state.time.now())?;
        if wants_checkpoint && !self.has_other_members() {
            self.maintenance.checkpoint_at_close(writer);
        }
        self.state.log.catalog.remove_unpinned();
        Ok(())
    }

    /// Whether other processes have this shared store open for writing. The close then writes no checkpoint:
    /// they would have to wait for it, and they have their own indexes.
    fn has_other_members(&self) -> bool {
        let Some(publisher) = self.state.log.catalog.publisher.get() else { return false };
        self.state.options.shared && matches!(publisher.flags.is_raised(Flag::Member), Ok(true))
    }
}
