//! An open record log: applies calls to the state, and executes groups of calls.
//!
//! Invariants: callbacks run in the order of the calls, after the sync that covers their call and all earlier
//! ones. The first failure is permanent: every callback from then on gets an error. Nothing is retried,
//! because the state of the disk after a failed sync is unknown.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::done::Done;
use super::index::Index;
use super::op::{Op, SMALL_COUNT_MAX, What, check_purge, check_records, check_small};
use super::queue::Queue;
use super::scribe::{News, Scribe};
use super::share::Sharing;
use crate::env::lock::{Mutex, OnceLock};
use crate::env::{Environment, Lock};
use crate::error::{Error, ErrorKind, Result};
use crate::log::segment_table::SegmentTable;
use crate::log::writer::Failure;
use crate::numbers::Timestamp;

/// An open record log.
#[derive(Debug)]
pub(super) struct Core {
    pub(super) environment: Environment,
    pub(super) dir: PathBuf,
    pub(super) alignment: u64,
    pub(super) recent_bytes: u64,
    pub(super) segments: Arc<SegmentTable>,
    pub(super) queue: Queue<Index, Op>,
    pub(super) scribe: Mutex<Option<Scribe>>,
    pub(super) sharing: Sharing,
    pub(super) poisoned: Arc<OnceLock<Error>>,
    /// Whether the log is being closed, so that nobody waits for disk space any more.
    pub(super) closing: Arc<AtomicBool>,
    pub(super) lock: Mutex<Option<Box<dyn Lock>>>,
}

impl Core {
    pub(super) fn append(&self, first: u64, records: Vec<Bytes>, done: Done) -> Result<()> {
        let lengths = check_records(first, &records);
        self.ask(Some(done), false, |index, ops| {
            lengths?;
            index.check_next(first)?;
            if first > index.next {
                // Numbers before the very first record count as purged, so that a missing beginning is
                // noticed.
                index.purge(first);
                ops.push(Op { what: What::Purge { floor: first }, done: None, lazy: true });
            }
            index.append(&records);
            Ok(Some(What::Append { first, records }))
        })
    }

    pub(super) fn flush(&self, done: Done) -> Result<()> {
        self.ask(Some(done), false, |index, _| {
            Ok(Some(What::Append { first: index.next, records: Vec::new() }))
        })
    }

    pub(super) fn truncate_after(&self, last: Option<u64>) -> Result<()> {
        self.ask(None, false, |index, _| {
            let first = last.map_or(index.floor, |last| last.saturating_add(1));
            if first < index.floor {
                let text =
                    format!("record {} cannot be truncated: those before {} are purged", first, index.floor);
                return Err(Error::new(ErrorKind::InvalidInput, text));
            }
            if first >= index.next {
                return Ok(None);
            }
            index.truncate(first);
            Ok(Some(What::Truncate { first }))
        })
    }

    pub(super) fn purge(&self, through: u64) -> Result<()> {
        self.ask(None, false, |index, _| {
            let floor = through.saturating_add(1);
            if floor <= index.floor {
                return Ok(None);
            }
            check_purge(through)?;
            index.purge(floor);
            Ok(Some(What::Purge { floor }))
        })
    }

    pub(super) fn put_small(&self, key: Bytes, value: Bytes, done: Option<Done>) -> Result<()> {
        let lengths = check_small(&key, &value);
        let lazy = done.is_none();
        self.ask(done, lazy, |index, _| {
            lengths?;
            if index.small.len() >= SMALL_COUNT_MAX && !index.small.contains_key(&key) {
                let text = format!("a record log has at most {SMALL_COUNT_MAX} small records");
                return Err(Error::new(ErrorKind::LimitExceeded, text));
            }
            index.small.insert(key.clone(), value.clone());
            Ok(Some(What::Small { key, value }))
        })
    }

    /// Queues a call, if `decide` returns work for it.
    fn ask(
        &self,
        done: Option<Done>,
        lazy: bool,
        decide: impl FnOnce(&mut Index, &mut Vec<Op>) -> Result<Option<What>>,
    ) -> Result<()> {
        let refused = self.queue.submit(!lazy, |index, ops| {
            let decided = index.check().and_then(|()| decide(index, ops));
            match decided {
                Ok(Some(what)) => {
                    ops.push(Op { what, done, lazy });
                    None
                }
                Ok(None) => None,
                Err(error) => Some((error, done)),
            }
        });
        if let Some((error, done)) = refused {
            if let Some(done) = done {
                done.call(Err(error.clone()))?;
            }
            return Err(error);
        }
        if !self.environment.background {
            self.queue.work_here(|ops| self.work(ops));
        }
        Ok(())
    }

    /// Executes a group: writes and syncs it, runs the callbacks, and frees the space that the group made
    /// superfluous.
    pub(super) fn work(&self, ops: Vec<Op>) {
        let written = catch_unwind(AssertUnwindSafe(|| self.write(&ops)));
        let result = match written {
            Ok(result) => result.map_err(|error| self.poison(&error)),
            Err(panic) => {
                self.poison_by_panic();
                drop(ops);
                resume_unwind(panic);
            }
        };
        let purges = ops.iter().any(|op| matches!(op.what, What::Purge { .. }) && !op.lazy);
        let is_written = result.is_ok();
        for op in ops {
            let Some(done) = op.done else { continue };
            if let Err(error) = done.call(result.clone()) {
                self.poison(&error);
            }
        }
        if !(purges && is_written) {
            return;
        }
        // Last, because nobody who waits for a record waits for this.
        match catch_unwind(AssertUnwindSafe(|| self.cut())) {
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

    fn write(&self, ops: &[Op]) -> Result<()> {
        let mut guard = self.scribe.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(scribe) = guard.as_mut() else {
            return Err(Error::new(ErrorKind::Closed, format!("{} was closed", self.dir.display())));
        };
        if let Some(cause) = self.poisoned.get() {
            return Err(cause.clone());
        }
        self.sharing.prepare(&mut scribe.writer).map_err(Failure::into_error)?;
        scribe.write(ops, &mut |news| self.tell(news)).map_err(Failure::into_error)?;
        if ops.iter().any(|op| !op.lazy) {
            scribe.writer.sync().map_err(Failure::into_error)?;
            self.queue.with(Index::synced);
        }
        Ok(())
    }

    /// Frees segments, unless a callback has closed the log or a failure has ended it.
    fn cut(&self) -> Result<()> {
        let mut guard = self.scribe.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(scribe) = guard.as_mut().filter(|_| self.poisoned.get().is_none()) else { return Ok(()) };
        scribe.cut().map_err(Failure::into_error)
    }

    fn tell(&self, news: Vec<News>) {
        self.queue.with(|index| {
            for news in news {
                match news {
                    News::Placed { first, addresses } => index.place(first, &addresses),
                    News::Truncated => index.truncated(),
                }
            }
            index.keep_recent(self.recent_bytes);
        });
    }

    /// Accepts no further calls because of `error`. Returns the error for callers.
    fn poison(&self, error: &Error) -> Error {
        let cause = self.poisoned.get_or_init(|| error.clone());
        let text = format!(
            "{} takes no more records after a failure ({cause}); open it again to find out what reached the disk",
            self.dir.display()
        );
        let later = Error::new(ErrorKind::Poisoned, text);
        self.queue.with(|index| index.refuse(&later));
        error.clone()
    }

    /// The main loop of the log's own thread.
    pub(super) fn serve(&self) {
        let served =
            catch_unwind(AssertUnwindSafe(|| self.queue.serve(|ops| self.work(ops), || self.idle())));
        if let Err(panic) = served {
            // The panic has poisoned the log. Calls that came since then get the error too.
            self.poison(&Error::new(ErrorKind::Poisoned, "the thread of the record log panicked"));
            drop(self.queue.abandon());
            resume_unwind(panic);
        }
    }

    fn idle(&self) {
        let mut guard = self.scribe.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(scribe) = guard.as_mut().filter(|_| self.poisoned.get().is_none()) else { return };
        match scribe.mark_if_due() {
            // On a full disk the mark can wait, because the next frame records the same fact.
            Ok(()) | Err(Failure::Refused(_)) => {}
            Err(fatal) => {
                self.poison(&fatal.into_error());
            }
        }
    }

    /// Refuses all further calls.
    pub(super) fn stop_taking(&self) {
        self.closing.store(true, Ordering::Relaxed);
        let text = format!("{} was closed", self.dir.display());
        self.queue.with(|index| index.refuse(&Error::new(ErrorKind::Closed, text)));
    }

    /// Records the end of the log and releases the lock. The queue is empty by now. Later calls return `Ok`.
    pub(super) fn finish(&self) -> Result<()> {
        let mut guard = self.scribe.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(mut scribe) = guard.take() else { return Ok(()) };
        let result = match self.poisoned.get() {
            // The state of the disk is unknown. The next open must examine it, so the log must not be marked
            // as closed properly.
            Some(cause) => Err(Error::new(cause.kind(), format!("closed after a failure: {cause}"))),
            None => {
                let clock = Arc::clone(&scribe.clock);
                scribe.writer.finish(|| Timestamp(clock.wall_ns())).map_err(Failure::into_error)
            }
        };
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
        result
    }
}
