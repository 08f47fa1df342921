//! Closes a store properly, so that the next open knows the end of the log and that it is durable.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use crate::error::{Error, Result};
use crate::log::writer::Failure;
use crate::log::writer::LogWriter;
use crate::state::store_state::Core;
use crate::write::settings::RECORDING;

impl Core {
    /// Waits for running work, records the end of the log, and releases the lock. Later calls return `Ok`.
    pub(crate) fn close(&self) -> Result<()> {
        if self.read_only {
            self.closed.store(true, Ordering::Release);
            self.wakeups.stop();
            drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
            return Ok(());
        }
        self.upkeep.note(RECORDING, self.record_settings());
        self.closing.store(true, Ordering::Release);
        self.index.stop_merger();
        self.queue.close(self);
        let _compacting = self.compacting.lock().unwrap_or_else(PoisonError::into_inner);
        let finish = || {
            self.closed.store(true, Ordering::Release);
            let Some(mut writer) = self.writer().take() else { return Ok(()) };
            if let Some(cause) = self.poisoned.get() {
                // The state of the disk is unknown. The next open must examine it, so the store must not be
                // marked as closed properly.
                return Err(Error::new(cause.kind(), format!("closed after a failure: {cause}")));
            }
            self.finish(&mut writer).map_err(Failure::into_error)
        };
        let result = self.queue.exclusive(|| self.poison_on_panic("closing", finish));
        self.queue.stop();
        self.wakeups.stop();
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
        result
    }

    /// Unmaps the files of a closed store whose threads have ended, so that their removal frees their space. If
    /// a view is in use, the last one does it.
    pub(crate) fn release_files(&self) {
        self.release_is_due.store(true, Ordering::SeqCst);
        self.release_files_if_due();
    }

    /// Reads without a view may be under way. They check for the close once more before they report a missing
    /// key or an error.
    #[inline]
    pub(crate) fn release_files_if_due(&self) {
        let is_due = self.release_is_due.load(Ordering::SeqCst) && self.pins.count() == 0;
        if is_due && self.release_is_due.swap(false, Ordering::SeqCst) {
            self.index.release();
            self.segments.release();
        }
    }

    fn finish(&self, writer: &mut LogWriter) -> Result<(), Failure> {
        writer.state.floor = writer.state.floor.max(self.batches.oldest_or_next());
        writer.finish(|| self.time.now())?;
        self.checkpoint_at_close(writer);
        Ok(())
    }

    /// Appends a mark, which records the time and how far the log is durable.
    pub(crate) fn append_mark(&self, writer: &mut LogWriter) -> Result<(), Failure> {
        writer.append_mark(self.time.now())
    }
}
