//! The state of an open record log, which its handles and its thread share.
//!
//! A call has two phases:
//!
//! 1. On the caller's thread, `submit` checks the call, applies it to the index, and queues it. Readers see
//!    its effect from then on.
//! 2. Later, `run_group` takes all waiting calls as one group. It writes them, syncs once, runs their
//!    callbacks, and then frees the segments that a purge has emptied. This happens on the log's own thread,
//!    or on a caller's thread.
//!
//! A call is *lazy* if it needs no sync of its own: a small record without a callback, or the purge that
//! marks the first number of a new log. A group of only lazy calls is written but not synced.
//!
//! If `environment.background` is false, the log has no thread, and `submit` runs the second phase itself.
//!
//! A failure in the second phase poisons the log: it refuses all further calls until it is opened again.
//!
//! Invariants: callbacks run in the order of the calls, after the sync that covers their call and all earlier
//! ones. The first failure is permanent: every callback from then on gets an error. Nothing is retried,
//! because the state of the disk after a failed sync is unknown.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::index::Index;
use super::operation::{Call, Callback, Operation, SMALL_COUNT_MAX, check_purge, check_records, check_small};
use super::queue::{Queue, Urgency};
use super::share::Sharing;
use super::writer::{RecordWriter, WriteEvent};
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::env::{Environment, Lock};
use crate::error::{Error, ErrorKind, Result};
use crate::log::segment_table::SegmentTable;
use crate::log::writer::WriteFailure;
use crate::numbers::Timestamp;

/// The size of a [`RecordLog`](super::RecordLog) at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordLogStats {
    /// Readable records.
    pub records: u64,
    /// Segments, including the active one.
    pub segments: u64,
    /// Bytes of records and small records in the segments, including those that are no longer needed.
    pub log_bytes: u64,
    /// Bytes of memory that depend on the number of records: their addresses, and the recent records.
    pub memory_bytes: u64,
    /// Bytes of records in memory that are not written yet.
    pub unwritten_bytes: u64,
    /// Syncs of the log since it was opened.
    pub syncs: u64,
    /// Whether a failure has ended the log.
    pub poisoned: bool,
}

/// The state that the handles and the thread of a record log share.
#[derive(Debug)]
pub(super) struct RecordLogState {
    pub(super) environment: Environment,
    pub(super) dir: PathBuf,
    /// The alignment of the records in the segments, in bytes.
    pub(super) alignment: u64,
    /// How many bytes of written records stay in memory.
    pub(super) recent_bytes: u64,
    pub(super) segments: Arc<SegmentTable>,
    /// The readers' index and the calls that wait to be written, under one lock.
    pub(super) queue: Queue<Index, Call>,
    /// `None` once the log is closed.
    pub(super) record_writer: Mutex<Option<RecordWriter>>,
    pub(super) sharing: Sharing,
    /// The first failure.
    pub(super) poisoned: Arc<OnceLock<Error>>,
    /// Whether the log is being closed, so that nobody waits for disk space any more.
    pub(super) closing: Arc<AtomicBool>,
    /// The lock of the directory, until the close.
    pub(super) lock: Mutex<Option<Box<dyn Lock>>>,
}

impl RecordLogState {
    pub(super) fn append(
        &self,
        first: u64,
        records: Vec<Bytes>,
        callback: Callback,
        urgency: Urgency,
    ) -> Result<()> {
        // The limits are checked outside the lock. Their error is raised inside, so that the callback gets it
        // too.
        let within_limits = check_records(first, &records);
        self.submit(Some(callback), urgency, |index, calls| {
            within_limits?;
            index.check_next(first)?;
            if first > index.next {
                // Only a new log can begin at a later number. The numbers before its first record count as
                // purged, so that recovery can tell them from a missing beginning.
                index.purge(first);
                calls.push(Call {
                    operation: Operation::Purge { first_retained: first },
                    callback: None,
                    lazy: true,
                });
            }
            index.append(&records);
            Ok(Some(Operation::Append { first, records }))
        })
    }

    /// Queues an append without records, whose callback runs after all earlier calls are synced.
    pub(super) fn flush(&self, callback: Callback) -> Result<()> {
        self.submit(Some(callback), Urgency::Now, |index, _| {
            Ok(Some(Operation::Append { first: index.next, records: Vec::new() }))
        })
    }

    pub(super) fn truncate_after(&self, last: Option<u64>) -> Result<()> {
        self.submit(None, Urgency::Now, |index, _| {
            let first = last.map_or(index.first_retained, |last| last.saturating_add(1));
            if first < index.first_retained {
                let text = format!(
                    "record {} cannot be truncated: those before {} are purged",
                    first, index.first_retained
                );
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            if first >= index.next {
                return Ok(None);
            }
            index.truncate(first);
            Ok(Some(Operation::Truncate { first }))
        })
    }

    pub(super) fn purge(&self, through: u64) -> Result<()> {
        self.submit(None, Urgency::Now, |index, _| {
            let first_retained = through.saturating_add(1);
            if first_retained <= index.first_retained {
                return Ok(None);
            }
            check_purge(through)?;
            index.purge(first_retained);
            Ok(Some(Operation::Purge { first_retained }))
        })
    }

    pub(super) fn put_small(&self, key: Bytes, value: Bytes, callback: Option<Callback>) -> Result<()> {
        let within_limits = check_small(&key, &value);
        let urgency = if callback.is_none() { Urgency::Lazy } else { Urgency::Now };
        self.submit(callback, urgency, |index, _| {
            within_limits?;
            if index.small.len() >= SMALL_COUNT_MAX && !index.small.contains_key(&key) {
                let text = format!("a record log has at most {SMALL_COUNT_MAX} small records");
                return Err(Error::new(ErrorKind::LimitExceeded, text));
            }
            index.small.insert(key.clone(), value.clone());
            Ok(Some(Operation::Small { key, value }))
        })
    }

    /// Applies a call and queues it.
    ///
    /// `decide` runs under the lock of the queue. It changes the index, and returns the operation to write,
    /// or `None` if the call has no effect. It may also queue calls that must come first. If `decide` fails
    /// or the log accepts no more calls, both the callback and the caller get the error.
    ///
    /// Only a call without a callback may decide `None`, because a dropped callback runs with an error.
    fn submit(
        &self,
        callback: Option<Callback>,
        urgency: Urgency,
        decide: impl FnOnce(&mut Index, &mut Vec<Call>) -> Result<Option<Operation>>,
    ) -> Result<()> {
        let lazy = urgency == Urgency::Lazy;
        let refused = self.queue.submit(urgency, |index, calls| {
            let decided = index.check().and_then(|()| decide(index, calls));
            match decided {
                Ok(Some(operation)) => {
                    calls.push(Call { operation, callback, lazy });
                    None
                }
                Ok(None) => None,
                Err(error) => Some((error, callback)),
            }
        });
        // The callback of a refused call runs here, outside the lock, because it may call the log.
        if let Some((error, callback)) = refused {
            if let Some(callback) = callback {
                // `call` fails only if the callback panics.
                callback.call(Err(error.clone()))?;
            }
            return Err(error);
        }
        if !self.environment.background {
            self.queue.run_on_this_thread(|calls| self.run_group(calls));
        }
        Ok(())
    }

    /// Executes a group: writes and syncs it, runs the callbacks, and frees the space that the group made
    /// superfluous.
    pub(super) fn run_group(&self, calls: Vec<Call>) {
        let written = catch_unwind(AssertUnwindSafe(|| self.write(&calls)));
        let result = match written {
            Ok(result) => result.map_err(|error| self.poison(&error)),
            Err(panic) => {
                self.poison_by_panic();
                // A dropped callback runs with an error.
                drop(calls);
                resume_unwind(panic);
            }
        };
        // A lazy purge only marks the beginning of a new log, and has nothing to free.
        let has_purge =
            calls.iter().any(|call| matches!(call.operation, Operation::Purge { .. }) && !call.lazy);
        self.run_callbacks(calls, &result);
        // This comes last, so that it delays no callback.
        if has_purge && result.is_ok() {
            self.free_segments_or_poison();
        }
    }

    /// Passes `result` to each callback, in order. A callback that panics poisons the log, and the others
    /// still run.
    fn run_callbacks(&self, calls: Vec<Call>, result: &Result<()>) {
        for call in calls {
            let Some(callback) = call.callback else { continue };
            if let Err(error) = callback.call(result.clone()) {
                self.poison(&error);
            }
        }
    }

    fn free_segments_or_poison(&self) {
        match catch_unwind(AssertUnwindSafe(|| self.free_segments())) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => drop(self.poison(&error)),
            Err(panic) => {
                self.poison_by_panic();
                resume_unwind(panic);
            }
        }
    }

    fn poison_by_panic(&self) {
        self.poison(&Error::new(ErrorKind::Poisoned, "writing to the record log panicked"));
    }

    fn lock_writer(&self) -> MutexGuard<'_, Option<RecordWriter>> {
        self.record_writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes the calls of a group, and syncs them unless all are lazy.
    fn write(&self, calls: &[Call]) -> Result<()> {
        let mut guard = self.lock_writer();
        let Some(record_writer) = guard.as_mut() else {
            return Err(Error::new(ErrorKind::Closed, format!("{} was closed", self.dir.display())));
        };
        if let Some(cause) = self.poisoned.get() {
            return Err(cause.clone());
        }
        self.sharing.prepare(&mut record_writer.writer).map_err(WriteFailure::into_error)?;
        record_writer
            .write(calls, &mut |events| self.update_index(events))
            .map_err(WriteFailure::into_error)?;
        if calls.iter().any(|call| !call.lazy) {
            record_writer.writer.sync().map_err(WriteFailure::into_error)?;
            self.queue.with(Index::synced);
        }
        Ok(())
    }

    /// Frees purged segments, unless a callback has closed the log or a failure has ended it.
    fn free_segments(&self) -> Result<()> {
        let mut guard = self.lock_writer();
        let Some(record_writer) = guard.as_mut() else { return Ok(()) };
        if self.poisoned.get().is_some() {
            return Ok(());
        }
        record_writer.free_segments().map_err(WriteFailure::into_error)
    }

    /// Tells the readers' index what the writer has written, and lets it drop written records from memory.
    fn update_index(&self, events: Vec<WriteEvent>) {
        self.queue.with(|index| {
            for event in events {
                match event {
                    WriteEvent::Written { first, addresses } => index.set_addresses(first, &addresses),
                    WriteEvent::Truncated => index.truncated(),
                }
            }
            index.keep_recent(self.recent_bytes);
        });
    }

    /// Refuses all further calls because of `error`, unless an earlier failure has done so. Returns a copy of
    /// `error` for the callbacks of the current group.
    fn poison(&self, error: &Error) -> Error {
        let cause = self.poisoned.get_or_init(|| error.clone());
        let text = format!(
            "{} takes no more records after a failure ({cause}); open it again to find out what reached the disk",
            self.dir.display()
        );
        let refusal = Error::new(ErrorKind::Poisoned, text);
        self.queue.with(|index| index.refuse(&refusal));
        error.clone()
    }

    /// The main loop of the log's own thread.
    pub(super) fn serve(&self) {
        let served = catch_unwind(AssertUnwindSafe(|| {
            self.queue.serve(|calls| self.run_group(calls), || self.idle())
        }));
        if let Err(panic) = served {
            // No thread will write the calls that still wait. Dropping them runs their callbacks with an
            // error.
            self.poison(&Error::new(ErrorKind::Poisoned, "the thread of the record log panicked"));
            drop(self.queue.abandon());
            resume_unwind(panic);
        }
    }

    /// Runs when no call has come for 100 ms. Appends a *sync marker*, a frame that records the last sync, so
    /// that recovery can tell damage in the last group from a torn write.
    fn idle(&self) {
        let mut guard = self.lock_writer();
        let Some(record_writer) = guard.as_mut() else { return };
        if self.poisoned.get().is_some() {
            return;
        }
        match record_writer.append_marker_if_due() {
            // On a full disk the sync marker can wait, because the next frame records the same fact.
            Ok(()) | Err(WriteFailure::Refused(_)) => {}
            Err(fatal) => {
                self.poison(&fatal.into_error());
            }
        }
    }

    /// Refuses all further calls.
    pub(super) fn stop_accepting(&self) {
        self.closing.store(true, Ordering::Relaxed);
        let text = format!("{} was closed", self.dir.display());
        self.queue.with(|index| index.refuse(&Error::new(ErrorKind::Closed, text)));
    }

    /// Records the end of the log and releases the lock of the directory. Further calls of this function
    /// return `Ok`.
    pub(super) fn finish(&self) -> Result<()> {
        let mut guard = self.lock_writer();
        let Some(mut record_writer) = guard.take() else { return Ok(()) };
        let result = match self.poisoned.get() {
            // The state of the disk is unknown. The next open must examine it, so the log must not be marked
            // as closed cleanly.
            Some(cause) => Err(Error::new(cause.kind(), format!("closed after a failure: {cause}"))),
            None => {
                let clock = Arc::clone(&record_writer.clock);
                record_writer.writer.finish(|| Timestamp(clock.wall_ns())).map_err(WriteFailure::into_error)
            }
        };
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
        result
    }

    pub(super) fn stats(&self) -> RecordLogStats {
        let segments = self.segments.held();
        let record_writer = self.lock_writer();
        let syncs = record_writer.as_ref().map_or(0, |record_writer| record_writer.writer.syncs);
        drop(record_writer);
        self.queue.with(|index| RecordLogStats {
            records: index.next - index.first_retained,
            segments: segments.logs().len() as u64,
            log_bytes: segments.logs().iter().map(|segment| segment.end()).sum(),
            memory_bytes: index.memory_bytes(),
            unwritten_bytes: index.unwritten_bytes(),
            syncs,
            poisoned: self.poisoned.get().is_some(),
        })
    }
}
