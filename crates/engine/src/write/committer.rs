//! [`Committer`], the entry point of the write path: it queues jobs, and lends the log writer to maintenance.
//!
//! Invariant: only the current leader of the queue writes to the log.

use std::sync::{Arc, PoisonError};

use super::batch::Outcome;
use super::job::{Job, JobResult};
use super::queue::Queue;
use super::range_tombstones::LiveRangeTombstones;
use super::settings::Settings;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{Error, Result};
use crate::log::writer::{LogContext, LogWriter, WriteFailure};
use crate::state::store_state::StoreState;

/// The write path of a store. A read-only store has one too, which refuses every job.
#[derive(Debug)]
pub(crate) struct Committer {
    pub(crate) state: Arc<StoreState>,
    pub(crate) queue: Queue<Job, JobResult>,
    /// The end of the log, which the group leader uses. `None` after the close, and in a read-only store.
    pub(crate) writer: Mutex<Option<LogWriter>>,
    /// Creates segments. `None` in a read-only store.
    pub(crate) context: Option<LogContext>,
    /// The range tombstones in the log.
    pub(crate) range_tombstones: LiveRangeTombstones,
    /// The settings in the log. Held while a change of them is committed.
    pub(crate) settings: Mutex<Settings>,
}

impl Committer {
    /// Runs a job and waits for its result.
    pub(crate) fn run(&self, job: Job) -> Result<Outcome> {
        self.state.lifecycle.check_writable()?;
        self.queue.try_run(job, self).unwrap_or_else(|job| {
            let bytes = job.bytes();
            self.queue.run(job, bytes, self).unwrap_or_else(|_| Err(self.state.lifecycle.closed_error()))
        })
    }

    /// Runs jobs in order and waits for all results.
    pub(crate) fn run_all(&self, jobs: Vec<Job>) -> Result<Vec<Result<Outcome>>> {
        self.state.lifecycle.check_writable()?;
        self.queue.run_all(jobs, Job::bytes, self).map_err(|_| self.state.lifecycle.closed_error())
    }

    pub(crate) fn writer(&self) -> MutexGuard<'_, Option<LogWriter>> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` with the log writer while no group commits. If it fails fatally or panics, the store is
    /// poisoned.
    pub(crate) fn with_log_writer<T>(
        &self,
        work: impl FnOnce(&mut LogWriter) -> Result<T, WriteFailure>,
    ) -> Result<T> {
        let state = &*self.state;
        state.lifecycle.check_process()?;
        self.queue.exclusive(|| {
            state.lifecycle.poison_on_panic("writing to the log", || {
                let mut guard = self.writer();
                // Only the leader knows that no write or sync has failed since. After a failed sync, a
                // successful one proves nothing.
                state.lifecycle.check_writable()?;
                let writer = guard.as_mut().ok_or_else(|| state.lifecycle.closed_error())?;
                work(writer).map_err(|failure| self.note_failure(failure))
            })
        })
    }

    /// Poisons the store if a failure was fatal. Returns the error.
    pub(crate) fn note_failure(&self, failure: WriteFailure) -> Error {
        let fatal = matches!(failure, WriteFailure::Fatal(_));
        let error = failure.into_error();
        if fatal {
            self.state.lifecycle.poison(&error);
        }
        error
    }

    /// Appends a sync marker, which records the time and how far the log is durable.
    pub(crate) fn append_sync_marker(&self, writer: &mut LogWriter) -> Result<(), WriteFailure> {
        writer.append_sync_marker(self.state.time.now())
    }
}
