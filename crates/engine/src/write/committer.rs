//! [`Committer`], the entry point of the write path: it queues jobs, and lends the log writer to maintenance.
//! [`size_bound`] refuses or evicts in a bounded store.
//!
//! Invariant: only the current leader of the queue writes to the log.

pub(super) mod size_bound;

use std::sync::{Arc, PoisonError};

use super::batch::{Batch, Operation};
use super::executor::Executor;
use super::job::{Job, JobResult};
use super::leader::buffers::GroupBuffers;
use super::queue::Queue;
use super::range_tombstones::LiveRangeTombstones;
use super::settings::Settings;
use super::stream::StreamWriter;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::Keyspace;
use crate::log::leadership::Permit;
use crate::log::writer::{LogContext, LogWriter, WriteFailure, WritePurpose};
use crate::state::namespaces::name_entry;
use crate::state::store_state::StoreState;

/// The write path of a store. A read-only store has one too, which refuses every job.
#[derive(Debug)]
pub(crate) struct Committer {
    pub(crate) state: Arc<StoreState>,
    pub(crate) queue: Queue<Job, JobResult>,
    pub(crate) turns: pentad_turns::Queue,
    /// The end of the log, which the group leader uses. `None` after the close, and in a read-only store.
    pub(crate) writer: Mutex<Option<LogWriter>>,
    /// The group leader takes this lock after `writer`.
    pub(crate) buffers: Mutex<GroupBuffers>,
    /// Creates segments. `None` in a read-only store.
    pub(crate) context: Option<LogContext>,
    /// The range tombstones in the log.
    pub(crate) range_tombstones: LiveRangeTombstones,
    /// The settings in the log. The lock is held while a change of the settings is committed.
    pub(crate) settings: Mutex<Settings>,
}

impl Executor for Committer {
    fn queue(&self) -> &Queue<Job, JobResult> {
        &self.queue
    }

    fn check_writable(&self) -> Result<()> {
        self.state.lifecycle.check_writable()
    }

    fn closed_error(&self) -> Error {
        self.state.lifecycle.closed_error()
    }

    fn has_threads(&self) -> bool {
        self.state.environment.background
    }
}

impl Committer {
    pub(crate) fn stream(&self, permit: Permit) -> Result<StreamWriter> {
        self.check_writable()?;
        let context = self.context.as_ref().ok_or_else(|| self.closed_error())?;
        Ok(StreamWriter::new(&self.state, Some(Arc::clone(&context.next_segment)), permit))
    }

    /// Prefetches the slot of a job's first key. The cache miss then overlaps with the queue and the evaluation.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn prefetch(&self, job: &Job) {
        if let Some(batch) = job.batch()
            && let Some(
                Operation::Put { key, .. } | Operation::Delete { key } | Operation::Increment { key, .. },
            ) = batch.contents.operations.first()
        {
            self.state.index.expect_write(batch.keyspace.hash(batch.contents.bytes(*key)));
        }
    }

    /// Registers a namespace, unless it exists.
    pub(crate) fn create_namespace(&self, name: &str) -> Result<()> {
        let state = &self.state;
        let _registering = state.namespaces.lock_registration();
        if state.namespaces.find(name)?.is_some() {
            return Ok(());
        }
        let next_number = state.namespaces.last().number().checked_add(1);
        let Some(keyspace) = next_number.and_then(Keyspace::numbered) else {
            let text =
                format!("{} has had 2^32 namespaces, as many as its format can count", state.dir.display());
            return Err(Error::new(ErrorKind::LimitExceeded, text));
        };
        self.register_namespace(name, keyspace)
    }

    /// Registers a name with a number that was never assigned.
    pub(crate) fn register_namespace(&self, name: &str, keyspace: Keyspace) -> Result<()> {
        let mut batch = Batch::new();
        batch.contents.put_system(&name_entry(name), (&keyspace.number().to_le_bytes()[..]).into());
        self.run(Job::Commit(Box::new(batch))).map(drop)
    }

    /// See [`Store::seal_segment`](crate::Store::seal_segment).
    pub(crate) fn seal_segment(&self) -> Result<()> {
        const SEALED_ABOVE_BYTES: u64 = 64 << 10;
        self.with_log_writer(|writer| {
            if writer.active.tail > SEALED_ABOVE_BYTES {
                writer.roll(0, WritePurpose::Maintenance)
            } else {
                Ok(())
            }
        })
    }

    pub(crate) fn writer(&self) -> MutexGuard<'_, Option<LogWriter>> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn buffers(&self) -> MutexGuard<'_, GroupBuffers> {
        self.buffers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` with the log writer while no group commits. If it fails fatally or panics, the store is
    /// poisoned.
    pub(crate) fn with_log_writer<T>(
        &self,
        work: impl FnOnce(&mut LogWriter) -> Result<T, WriteFailure>,
    ) -> Result<T> {
        let state = &*self.state;
        state.lifecycle.check_process()?;
        let result = self.queue.exclusive(|| {
            state.lifecycle.poison_on_panic("writing to the log", || {
                let mut guard = self.writer();
                // Only the leader knows that no write or sync has failed since. After a failed sync, a
                // successful one proves nothing.
                state.lifecycle.check_writable()?;
                let writer = guard.as_mut().ok_or_else(|| state.lifecycle.closed_error())?;
                work(writer).map_err(|failure| self.note_failure(failure))
            })
        });
        // A sync needs a marker, and the marker task skips a writer that is in use.
        state.changed.fire();
        result
    }

    /// Makes every frame so far durable, for maintenance. Commits without a sync go on meanwhile.
    pub(crate) fn sync_beside_commits(&self) -> Result<()> {
        let (segment, file, log) = self.with_log_writer(|writer| {
            Ok((Arc::clone(&writer.active.segment), Arc::clone(&writer.active.file), writer.state))
        })?;
        if log.durable_watermark == log.last_frame {
            return self.beside_commits(|context| context.seal_before(segment.id));
        }
        self.beside_commits(|context| context.sync_through(&segment, &*file))?;
        self.with_log_writer(|writer| writer.note_sync(log.last_frame))
    }

    /// Makes the catalog list every segment that the log has now. Commits without a sync go on meanwhile.
    pub(crate) fn seal_full_segments(&self) -> Result<()> {
        self.beside_commits(LogContext::seal_full_segments)
    }

    /// Allocates the file of the next segment, if the writer has asked for it.
    pub(crate) fn prepare_next_file(&self) -> Result<()> {
        self.beside_commits(|context| {
            context.prepare_next_file();
            Ok(())
        })
    }

    /// Frees the file that was allocated for the next segment, because the store is idle.
    pub(crate) fn cancel_next_file(&self) {
        if let Some(context) = &self.context {
            context.sealer.unless_stopped(|| context.cancel_next_file());
        }
    }

    /// Runs `work` on the files of the log without the writer. A close waits for it, and a fatal failure poisons the store.
    pub(crate) fn beside_commits(
        &self,
        work: impl FnOnce(&LogContext) -> Result<(), WriteFailure>,
    ) -> Result<()> {
        self.check_writable()?;
        let context = self.context.as_ref().ok_or_else(|| self.closed_error())?;
        let result =
            context.sealer.unless_stopped(|| work(context).map_err(|failure| self.note_failure(failure)));
        result.unwrap_or_else(|| Err(self.closed_error()))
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
