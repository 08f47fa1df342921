//! The queue of full segments that wait for their seal, and the lock that orders all syncs of a log.
//!
//! The writer pushes each full segment here and goes on. Any thread may then seal the oldest ones with
//! [`Backlog::seal_while`].
//!
//! The system may report a failed writeback to only one of two concurrent syncs. So every seal and every
//! other sync of the log runs through [`Backlog::sync`]: one thread syncs at a time, and a fatal failure
//! fails all later syncs too.
//!
//! Invariants: segments are sealed once, oldest first. A segment leaves the queue only after its seal. A push
//! never waits for a sync.

use std::collections::VecDeque;
use std::sync::PoisonError;

use crate::env::sync::{Arc, Mutex, MutexGuard};
use crate::error::Error;
use crate::log::writer::WriteFailure;

/// `T` describes a full segment. It is a parameter so that the loom models can use plain numbers.
#[derive(Debug)]
pub(super) struct Backlog<T> {
    /// Oldest first. Locked only for moments. A thread that needs both locks takes `failure` first.
    waiting: Mutex<VecDeque<Arc<T>>>,
    /// The first fatal failure. Locked during each sync and each seal.
    failure: Mutex<Option<Error>>,
}

impl<T> Backlog<T> {
    pub(super) fn new() -> Self {
        Self { waiting: Mutex::new(VecDeque::new()), failure: Mutex::new(None) }
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Arc<T>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting().is_empty()
    }

    pub(super) fn push(&self, full: T) {
        self.waiting().push_back(Arc::new(full));
    }

    /// Seals the segments with `seal`, oldest first, until none is left or `is_due` rejects the oldest.
    pub(super) fn seal_while(
        &self,
        is_due: impl Fn(&T) -> bool,
        seal: impl Fn(&T) -> Result<(), WriteFailure>,
    ) -> Result<(), WriteFailure> {
        let oldest_due = || self.waiting().front().filter(|oldest| is_due(oldest)).cloned();
        // This test comes before the lock for syncs, so a caller with nothing to seal waits for no sync.
        while oldest_due().is_some() {
            self.sync(|| {
                // Another thread may have sealed the segment while this thread waited for the lock.
                let Some(oldest) = oldest_due() else { return Ok(()) };
                seal(&oldest)?;
                self.waiting().pop_front();
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Runs `sync` while no other thread syncs or seals, unless one of them has failed fatally.
    pub(super) fn sync(&self, sync: impl FnOnce() -> Result<(), WriteFailure>) -> Result<(), WriteFailure> {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(error) = &*failure {
            return Err(WriteFailure::Fatal(error.clone()));
        }
        let result = sync();
        if let Err(WriteFailure::Fatal(error)) = &result {
            *failure = Some(error.clone());
        }
        result
    }
}

#[cfg(all(test, loom))]
mod models;
