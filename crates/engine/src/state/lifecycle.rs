//! Tracks whether a store accepts reads and writes, and holds the lock on its directory.
//!
//! Reads call `check_open`, and writes call `check_writable`. A store is in one of these states:
//!
//! - *Open*: it accepts both.
//! - *Read-only*: it refuses writes, until `begin_writing` is called.
//! - *Poisoned*: a write or a sync has failed, or a thread has panicked. It refuses writes, and still serves
//!   reads.
//! - *Suspended*: it follows the log of another process, and cannot read the newest commits. Reads fail until
//!   the suspension ends.
//! - *Closed*, or *failed* because a part of its index is lost: it refuses both for good.
//!
//! The flag `closed` only says that reads fail now. Two other fields tell the reasons apart:
//!
//! | state | `closed` | `closing` | `suspension` |
//! | --- | --- | --- | --- |
//! | suspended | true | false | the cause |
//! | a close has begun, and reads still work | false | true | `None` |
//! | closed | true | true | `None` |
//! | failed | true | true | the cause |
//!
//! A forked child inherits the state, but not the lock or the threads. So `check_writable` fails there too.
//!
//! Invariant: a poisoned or closed store never accepts a write again.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use crate::env::lock::{Mutex, OnceLock};
use crate::env::{Lock, Process, TakeoverGuard};
use crate::error::{Error, ErrorKind, Result};

/// Whether a store accepts reads and writes.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    /// The directory of the store, for messages.
    dir: PathBuf,
    read_only: AtomicBool,
    /// Whether this state followed another process, and a newer open of the store has taken its place.
    pub(crate) is_replaced: AtomicBool,
    /// Whether a server serves the store. Only used on a disk without the flags by which processes signal
    /// that to each other.
    pub(crate) is_served: Arc<AtomicBool>,
    /// Why the store accepts no more writes. The disk shares it, and sets it when the sync of a directory
    /// fails.
    pub(crate) poisoned: Arc<OnceLock<Error>>,
    /// Stops the writes of this process once another process has taken the store over.
    pub(crate) takeover_guard: Arc<TakeoverGuard>,
    /// Set when a close begins or the store fails, to stop long work. `suspend` has no effect afterwards.
    pub(crate) closing: AtomicBool,
    /// Whether reads fail: after a close, after a failure, or during a suspension.
    pub(crate) closed: AtomicBool,
    /// Why a follower cannot read the newest commits, or why the index is incomplete.
    suspension: Mutex<Option<Error>>,
    /// Whether the store is closed and still has its files mapped.
    pub(super) release_is_due: AtomicBool,
    /// The lock on the directory, until the close.
    lock: Mutex<Option<Box<dyn Lock>>>,
    /// The process that holds the lock.
    pub(crate) process: Process,
}

impl Lifecycle {
    /// The lifecycle of a store that `process` has just locked.
    pub(crate) fn new(
        dir: PathBuf,
        read_only: bool,
        takeover_guard: Arc<TakeoverGuard>,
        lock: Box<dyn Lock>,
        process: Process,
    ) -> Self {
        Self {
            dir,
            read_only: read_only.into(),
            is_replaced: AtomicBool::new(false),
            is_served: Arc::default(),
            suspension: Mutex::new(None),
            poisoned: Arc::clone(&takeover_guard.poisoned),
            takeover_guard,
            closing: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            release_is_due: AtomicBool::new(false),
            lock: Mutex::new(Some(lock)),
            process,
        }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.read_only.load(Ordering::Acquire)
    }

    /// Makes a read-only store accept writes. `lock` replaces its lock on the directory.
    pub(crate) fn begin_writing(&self, lock: Box<dyn Lock>) {
        *self.lock.lock().unwrap_or_else(PoisonError::into_inner) = Some(lock);
        self.read_only.store(false, Ordering::Release);
    }

    /// With `Some`, makes all reads fail with that error. With `None`, lets them work again. Does nothing
    /// once a close has begun.
    pub(crate) fn suspend(&self, cause: Option<Error>) {
        let mut suspension = self.suspension.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.closing.load(Ordering::Acquire) {
            self.closed.store(cause.is_some(), Ordering::Release);
            *suspension = cause;
        }
    }

    /// Makes all reads and writes fail with `cause` for good, because a part of the index is lost.
    pub(crate) fn fail(&self, cause: Error) {
        self.poison(&cause);
        let mut suspension = self.suspension.lock().unwrap_or_else(PoisonError::into_inner);
        let was_closing = self.closing.swap(true, Ordering::AcqRel);
        // After a close or an earlier failure, reads keep the error that they have.
        if !was_closing {
            *suspension = Some(cause);
        }
        self.closed.store(true, Ordering::Release);
    }

    /// Makes all reads fail for good.
    pub(super) fn end_reads(&self) {
        self.closing.store(true, Ordering::Release);
        *self.suspension.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.closed.store(true, Ordering::Release);
    }

    /// Releases the lock on the directory.
    pub(crate) fn unlock(&self) {
        self.takeover_guard.release();
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// Fails if the store accepts no writes.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn check_writable(&self) -> Result<()> {
        let is_open = !self.closed.load(Ordering::Acquire) && self.process.is_current();
        if is_open && !self.is_read_only() && self.poisoned.get().is_none() {
            Ok(())
        } else {
            self.explain_refusal()
        }
    }

    /// The slow path of `check_writable`: returns the error that says why the store refuses a write.
    #[cold]
    fn explain_refusal(&self) -> Result<()> {
        if self.is_read_only() {
            let text = format!("{} is open for reading only", self.dir.display());
            return Err(Error::new(ErrorKind::ReadOnly, text));
        }
        self.check_open()?;
        self.check_process()?;
        match self.poisoned.get() {
            None => Ok(()),
            Some(cause) => Err(Error::new(
                ErrorKind::Poisoned,
                format!(
                    "{} takes no more writes after a failure; close it and open it again. The failure: {cause}",
                    self.dir.display()
                ),
            )),
        }
    }

    /// Whether [`Self::check_open`] succeeds.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn is_open(&self) -> bool {
        !self.closed.load(Ordering::Acquire)
    }

    /// Fails if the store is closed, failed or suspended.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn check_open(&self) -> Result<()> {
        if !self.is_open() {
            std::hint::cold_path();
            return Err(self.closed_error());
        }
        Ok(())
    }

    /// Fails in a forked child, which has neither the lock nor the threads of the store.
    pub(crate) fn check_process(&self) -> Result<()> {
        if self.process.is_current() {
            return Ok(());
        }
        let text = format!("{} was opened before this process was forked; open it here", self.dir.display());
        Err(Error::new(ErrorKind::Closed, text))
    }

    /// The error of a store that refuses reads: the cause of its suspension or failure, or else that it was
    /// closed.
    #[cold]
    pub(crate) fn closed_error(&self) -> Error {
        let suspension = self.suspension.lock().unwrap_or_else(PoisonError::into_inner).clone();
        suspension
            .unwrap_or_else(|| Error::new(ErrorKind::Closed, format!("{} was closed", self.dir.display())))
    }

    /// Stops all writes, because the state of the disk is unknown.
    pub(crate) fn poison(&self, error: &Error) {
        // The first failure is reported, because later ones follow from it.
        self.poisoned.get_or_init(|| error.clone());
    }

    /// Runs `work`. If it panics, poisons the store before the panic continues. `doing` names the work in the
    /// error, as in "writing to the log".
    pub(crate) fn poison_on_panic<T>(&self, doing: &str, work: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            self.poison_by_panic(doing, panic_message(&*panic));
            resume_unwind(panic)
        })
    }

    /// Poisons the store after a panic with `message`, because the thread may have left its work half-done.
    pub(crate) fn poison_by_panic(&self, doing: &str, message: &str) -> Error {
        let text = format!("a thread panicked while {doing} in {}: {message}", self.dir.display());
        let error = Error::new(ErrorKind::Poisoned, text);
        self.poison(&error);
        error
    }
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    if let Some(text) = panic.downcast_ref::<String>() {
        return text;
    }
    panic.downcast_ref::<&str>().copied().unwrap_or("(it left no message)")
}
