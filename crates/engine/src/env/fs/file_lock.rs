//! Descriptors that belong to one process, and advisory locks (`flock`) on them.
//!
//! The system gives a forked child a share in every lock and socket of its parent. The lock of a store would
//! then outlive a killed parent, and the child could release the lock of a living parent. Three types prevent
//! that:
//!
//! - [`Uninherited`] owns a descriptor that a forked child loses.
//! - [`Process`] tells whether the caller runs in a forked child.
//! - [`FileLock`] is a lock on an [`Uninherited`] descriptor.
//!
//! Three handlers run around each `fork`. The first locks the list `DESCRIPTORS`. The handler in the parent
//! unlocks the list, and the handler in the child first closes every descriptor in it.
//!
//! The data files and maps of a store are not in this list. `parent_only.rs` takes those away from a child,
//! but only in a program that asks for it.
//!
//! Invariant: `DESCRIPTORS` lists every open [`Uninherited`], and a forked child closes its copies before
//! `fork` returns. No fork happens between the open or close of a descriptor and the change of that list.
#![expect(unsafe_code, reason = "the standard library cannot register handlers for `fork`")]

use std::cell::Cell;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::env::{Lock, LockMode};

/// The descriptor of every open [`Uninherited`].
static DESCRIPTORS: Mutex<Vec<RawFd>> = Mutex::new(Vec::new());
/// How many forks have led to this process since the handlers were registered: 0 in the process that
/// registered them, 1 in its children, 2 in their children.
// Relaxed: only a forked child changes it, while that child has a single thread.
static FORKS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Keeps the lock of `DESCRIPTORS` from the handler before a fork to the handler after it.
    static FORKING: Cell<Option<MutexGuard<'static, Vec<RawFd>>>> = const { Cell::new(None) };
}

fn descriptors() -> MutexGuard<'static, Vec<RawFd>> {
    DESCRIPTORS.lock().unwrap_or_else(PoisonError::into_inner)
}

extern "C" fn before_fork() {
    // A thread that is ending may have lost its thread-local variables. If it forks, its child keeps the
    // descriptors.
    FORKING.try_with(|forking| forking.set(Some(descriptors()))).ok();
}

extern "C" fn after_fork_in_parent() {
    drop(FORKING.try_with(Cell::take));
}

extern "C" fn after_fork_in_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    if let Ok(Some(mut inherited)) = FORKING.try_with(Cell::take) {
        // This only calls `close`. The list keeps its memory, because the allocator may be locked in a child.
        for descriptor in inherited.drain(..) {
            // SAFETY: `close` requires that nobody uses the descriptor afterwards. Its `Uninherited` neither lends
            // nor closes it in a child, and the threads that had borrowed it do not exist here.
            unsafe { libc::close(descriptor) };
        }
    }
}

/// Registers the handlers, once.
fn register_fork_handlers() -> io::Result<()> {
    // The result of the registration: 0 or an error number.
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

/// Remembers the process that opened a store or a descriptor. A forked child has a copy of this value, and
/// finds by it that the store or the descriptor belongs to an ancestor.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Process {
    /// The value of `FORKS` in that process. Every forked child has a higher value.
    forks: u64,
}

impl Process {
    /// The calling process. After one success, this never fails.
    pub fn current() -> io::Result<Self> {
        register_fork_handlers()?;
        Ok(Self { forks: FORKS.load(Ordering::Relaxed) })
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
    /// The file or socket that owns the descriptor. `None` only during the drop.
    owner: Option<T>,
    /// The process that opened the descriptor.
    process: Process,
}

impl<T: AsRawFd> Uninherited<T> {
    /// Opens a descriptor with `open`. Forks wait for that call, so it must not block.
    pub(crate) fn open(open: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        let process = Process::current()?;
        let mut registered = descriptors();
        let owner = open()?;
        registered.push(owner.as_raw_fd());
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
                let mut registered = descriptors();
                registered.retain(|descriptor| *descriptor != owner.as_raw_fd());
                // Close the descriptor while the list is still locked.
                drop(owner);
            }
            // In a forked child, the handler has closed the descriptor, and another file may have its number.
            already_closed => std::mem::forget(already_closed),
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
        // A close alone may not release the lock. `posix_spawn` runs no fork handlers, so a process that
        // another thread starts has a copy of the descriptor until it executes its program. If the unlock
        // fails, the last close releases the lock.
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

    /// While another thread starts a process, that process has a copy of every descriptor. The lock must end
    /// with its holder anyway, or a program could not open its own store again. The descriptor `inherited`
    /// stands for that copy.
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
