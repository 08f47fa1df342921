//! [`Committer`], the entry point of the write path. It owns the queue of jobs and the log writer.
//!
//! Callers put their jobs into the queue, and one of them becomes the group leader and runs the jobs of all
//! (`leader.rs`). [`size_bound`] refuses or evicts in a bounded store.
//!
//! This file has the struct, the registration of namespaces, and the two ways in which maintenance reaches
//! the log:
//!
//! - `with_log_writer` takes the place of the group leader, so commits wait meanwhile.
//! - `beside_commits` works on the files without the log writer, so commits go on.
//!
//! After a fatal failure, both poison the store. A failure is fatal if it leaves the state of the disk
//! unknown.
//!
//! To seal a full segment is to sync it and to record its end in the catalog.
//!
//! Invariant: only the current leader of the queue writes to the log.

pub(super) mod size_bound;

use std::sync::{Arc, PoisonError};

use super::batch::Batch;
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
    /// Holds a batch back while a transaction has its turn on the keys of that batch.
    pub(crate) turns: pentad_core::turns::Queue,
    /// The end of the log, which the group leader uses. `None` after the close, and in a read-only store.
    pub(crate) writer: Mutex<Option<LogWriter>>,
    /// The memory that each group uses again. The group leader takes this lock after `writer`.
    pub(crate) buffers: Mutex<GroupBuffers>,
    /// Creates, syncs and seals segments, and needs no lock of the writer. `None` in a read-only store.
    pub(crate) context: Option<LogContext>,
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
    /// Begins a stream. `permit` is the right to change the files of the store.
    pub(crate) fn stream(&self, permit: Permit) -> Result<StreamWriter> {
        self.check_writable()?;
        let context = self.context.as_ref().ok_or_else(|| self.closed_error())?;
        Ok(StreamWriter::new(&self.state, Some(Arc::clone(&context.next_segment)), permit))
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
        let number = keyspace.number().to_le_bytes();
        batch.contents.put_system(&name_entry(name), number.as_slice().into());
        self.run(Job::Commit(Box::new(batch))).map(drop)
    }

    /// Seals the active segment and continues in a new one, unless the active segment is still nearly empty.
    /// See [`Store::seal_segment`](crate::Store::seal_segment).
    pub(crate) fn seal_segment(&self) -> Result<()> {
        const SEALED_ABOVE_BYTES: u64 = 64 << 10;
        self.with_log_writer(|writer| {
            if writer.active.tail > SEALED_ABOVE_BYTES {
                // The 0 asks for no particular space in the new segment.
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
                // This check comes after the wait in the queue, because a write or a sync may have failed
                // meanwhile. After a failed sync, a successful one proves nothing.
                state.lifecycle.check_writable()?;
                let writer = guard.as_mut().ok_or_else(|| state.lifecycle.closed_error())?;
                work(writer).map_err(|failure| self.note_failure(failure))
            })
        });
        // If `work` has synced, a background task must append a sync marker. That task skips a writer that is
        // in use, so it is woken now that the writer is free.
        state.changed.fire();
        result
    }

    /// Makes every frame so far durable, for maintenance. Commits without a sync go on meanwhile.
    pub(crate) fn sync_beside_commits(&self) -> Result<()> {
        // The writer is held only to note where the log ends, and again to record the finished sync.
        let (segment, file, log_state) = self.with_log_writer(|writer| {
            Ok((Arc::clone(&writer.active.segment), Arc::clone(&writer.active.file), writer.state))
        })?;
        let is_synced = log_state.durable_watermark == log_state.last_frame;
        if is_synced {
            // No frame needs a sync. But the catalog must list the active segment, and it does so only after
            // the segments before it are sealed.
            return self.beside_commits(|context| context.seal_before(segment.id));
        }
        self.beside_commits(|context| context.sync_through(&segment, &*file))?;
        self.with_log_writer(|writer| writer.note_sync(log_state.last_frame))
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

    /// Runs `work` on the files of the log without the writer. A close waits for it, and a fatal failure
    /// poisons the store.
    pub(crate) fn beside_commits(
        &self,
        work: impl FnOnce(&LogContext) -> Result<(), WriteFailure>,
    ) -> Result<()> {
        self.check_writable()?;
        let context = self.context.as_ref().ok_or_else(|| self.closed_error())?;
        let result =
            context.sealer.unless_stopped(|| work(context).map_err(|failure| self.note_failure(failure)));
        // `None` means that the close has begun, and `work` did not run.
        result.unwrap_or_else(|| Err(self.closed_error()))
    }

    /// Poisons the store if a failure was fatal. Returns the error.
    pub(crate) fn note_failure(&self, failure: WriteFailure) -> Error {
        let is_fatal = matches!(failure, WriteFailure::Fatal(_));
        let error = failure.into_error();
        if is_fatal {
            self.state.lifecycle.poison(&error);
        }
        error
    }

    /// Appends a sync marker, which records the time and how far the log is durable.
    pub(crate) fn append_sync_marker(&self, writer: &mut LogWriter) -> Result<(), WriteFailure> {
        writer.append_sync_marker(self.state.time.now())
    }
}
