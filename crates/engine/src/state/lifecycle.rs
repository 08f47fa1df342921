//! Tracks whether a store is open, read-only, poisoned or closed, and holds the lock on its directory.
//!
//! Invariant: a poisoned or closed store never accepts a write again.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

use crate::env::lock::{Mutex, OnceLock};
use crate::env::{Lock, Process};
use crate::error::{Error, ErrorKind, Result};

/// Whether a store accepts reads and writes.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    /// The directory of the store, for messages.
    dir: PathBuf,
    pub(crate) read_only: bool,
    /// Why the store accepts no more writes. The disk shares it, and sets it when the sync of a directory fails.
    pub(crate) poisoned: Arc<OnceLock<Error>>,
    /// Set when a close begins, to stop long work.
    pub(crate) closing: AtomicBool,
    pub(crate) closed: AtomicBool,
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
        poisoned: Arc<OnceLock<Error>>,
        lock: Box<dyn Lock>,
        process: Process,
    ) -> Self {
        let [closing, closed, release_is_due] = [false; 3].map(AtomicBool::new);
        Self {
            dir,
            read_only,
            poisoned,
            closing,
            closed,
            release_is_due,
            lock: Mutex::new(Some(lock)),
            process,
        }
    }

    /// Releases the lock on the directory.
    pub(crate) fn unlock(&self) {
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// Fails if the store accepts no writes.
    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.read_only {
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

    #[inline]
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.closed.load(Ordering::Acquire) { Err(self.closed_error()) } else { Ok(()) }
    }

    /// Fails in a forked child, which has neither the lock nor the threads of the store.
    pub(crate) fn check_process(&self) -> Result<()> {
        if self.process.is_current() {
            return Ok(());
        }
        let text = format!("{} was opened before this process was forked; open it here", self.dir.display());
        Err(Error::new(ErrorKind::Closed, text))
    }

    pub(crate) fn closed_error(&self) -> Error {
        Error::new(ErrorKind::Closed, format!("{} was closed", self.dir.display()))
    }

    /// Stops all writes, because the state of the disk is unknown.
    pub(crate) fn poison(&self, error: &Error) {
        // The first failure is reported, because later ones follow from it.
        self.poisoned.get_or_init(|| error.clone());
    }

    /// Runs `work`. If it panics, poisons the store before the panic continues.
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

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("(it left no message)")
}
