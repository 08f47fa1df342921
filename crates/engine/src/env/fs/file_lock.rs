//! Descriptors that belong to one process, and advisory locks (`flock`) on them.
//!
//! The system gives a forked child a share in every lock and socket of its parent. So they would outlive a
//! killed parent, and the child could release them for a living one.
//!
//! Invariant: `DESCRIPTORS` lists every open [`Uninherited`], and a forked child closes its copies before `fork`
//! returns. No fork happens between the open or close of a descriptor and the change of that list.
#![expect(unsafe_code, reason = "the standard library cannot register handlers for `fork`")]

use std::cell::Cell;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::env::{Lock, LockMode};

static DESCRIPTORS: Mutex<Vec<RawFd>> = Mutex::new(Vec::new());
/// The number of forks between the first process and this one.
// Relaxed: only a forked child changes it, while that child has a single thread.
static FORKS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// `DESCRIPTORS`, while this thread forks.
    static FORKING: Cell<Option<MutexGuard<'static, Vec<RawFd>>>> = const { Cell::new(None) };
}

fn descriptors() -> MutexGuard<'static, Vec<RawFd>> {
    DESCRIPTORS.lock().unwrap_or_else(PoisonError::into_inner)
}

extern "C" fn before_fork() {
    // A thread that forks while it ends has no local variables. Its child keeps the descriptors.
    FORKING.try_with(|forking| forking.set(Some(descriptors()))).ok();
}

extern "C" fn after_fork_in_parent() {
    drop(FORKING.try_with(Cell::take));
}

extern "C" fn after_fork_in_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    if let Ok(Some(mut open)) = FORKING.try_with(Cell::take) {
        // This only calls `close`. The list keeps its memory, because the allocator may be locked in a child.
        for descriptor in open.drain(..) {
            // SAFETY: `close` requires that nobody uses the descriptor afterwards. Its `Uninherited` neither lends
            // nor closes it in a child, and the threads that had borrowed it do not exist here.
            unsafe { libc::close(descriptor) };
        }
    }
}

/// Registers the handlers, once.
fn register_fork_handlers() -> io::Result<()> {
    static CODE: OnceLock<libc::c_int> = OnceLock::new();
    // SAFETY: `pthread_atfork` requires functions that exist at every later fork, and a handler for the child
    // that is async-signal-safe. The C library removes the handlers of a library that is unloaded. The child
    // only closes descriptors, and unlocks a mutex that its own thread has locked.
    let register = || unsafe {
        libc::pthread_atfork(Some(before_fork), Some(after_fork_in_parent), Some(after_fork_in_child))
    };
    match *CODE.get_or_init(register) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// The process that opened a store.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Process {
    forks: u64,
}

impl Process {
    /// The calling process. After one success, this never fails.
    pub fn current() -> io::Result<Self> {
        register_fork_handlers().map(|()| Self { forks: FORKS.load(Ordering::Relaxed) })
    }

    /// Whether the caller runs in this process, and not in a forked child of it.
    #[inline]
    pub fn is_current(self) -> bool {
        self.forks == FORKS.load(Ordering::Relaxed)
    }
}

/// A descriptor that a forked child does not get.
#[derive(Debug)]
pub(crate) struct Uninherited<T: AsRawFd> {
    /// `None` only during the drop.
    owner: Option<T>,
    process: Process,
}

impl<T: AsRawFd> Uninherited<T> {
    /// Opens a descriptor with `open`. Forks wait for that call, so it must not block.
    pub(crate) fn open(open: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        let process = Process::current()?;
        let mut all = descriptors();
        let owner = open()?;
        all.push(owner.as_raw_fd());
        Ok(Self { owner: Some(owner), process })
    }

    /// The owner of the descriptor. Fails in a forked child.
    pub(crate) fn get(&self) -> io::Result<&T> {
        match &self.owner {
            Some(owner) if self.process.is_current() => Ok(owner),
            _ => Err(io::Error::other("it was opened before this process was forked")),
        }
    }
}

impl<T: AsRawFd> Drop for Uninherited<T> {
    fn drop(&mut self) {
        match self.owner.take() {
            Some(owner) if self.process.is_current() => {
                let mut all = descriptors();
                all.retain(|descriptor| *descriptor != owner.as_raw_fd());
                drop(owner);
            }
            closed => std::mem::forget(closed),
        }
    }
}

/// A held lock.
#[derive(Debug)]
pub(super) struct FileLock(Uninherited<OwnedFd>);

impl FileLock {
    /// Locks the file that `open` opens, without waiting. Returns `None` if another holder prevents it.
    pub(super) fn take(
        open: impl FnOnce() -> io::Result<OwnedFd>,
        mode: LockMode,
    ) -> io::Result<Option<Self>> {
        let file = Uninherited::open(open)?;
        let operation = match mode {
            LockMode::Shared => FlockOperation::NonBlockingLockShared,
            LockMode::Exclusive => FlockOperation::NonBlockingLockExclusive,
        };
        // The locks of the standard library do not support Android.
        match flock(file.get()?, operation) {
            Ok(()) => Ok(Some(Self(file))),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // `posix_spawn` runs no handlers, so a process that another thread starts has a copy of the descriptor
        // until it executes its program. If the unlock fails, the last close releases the lock.
        if let Ok(file) = self.0.get() {
            flock(file, FlockOperation::Unlock).ok();
        }
    }
}

impl Lock for FileLock {}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::{FileLock, LockMode};

    /// A program that opened and closed a store while another of its threads started processes once failed to
    /// open its own store 6,118 times in 62 opens. A second descriptor of the same open file simulates the
    /// process that is being started.
    #[test]
    fn f06_lock_ends_with_its_holder_while_a_process_that_is_being_started_has_the_descriptor() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let take = |mode| FileLock::take(|| path.reopen().map(OwnedFd::from), mode).unwrap();
        for mode in [LockMode::Exclusive, LockMode::Shared] {
            let inherited = path.reopen().unwrap();
            let lock = FileLock::take(|| inherited.try_clone().map(OwnedFd::from), mode).unwrap();
            assert!(lock.is_some() && take(LockMode::Exclusive).is_none(), "{mode:?} keeps nobody out");
            drop(lock);
            assert!(take(LockMode::Exclusive).is_some(), "{mode:?} is still held");
        }
    }
}
