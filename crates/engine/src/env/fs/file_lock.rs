//! Advisory locks (`flock`) that belong to one process.
//!
//! The system gives a forked child a share in every lock of its parent. So the lock would outlive a killed
//! parent, and the child could release it for a living one.
//!
//! Invariant: `LOCKED_FILES` owns the descriptors of all locks, and a forked child closes its copies before `fork`
//! returns. No fork happens between the open of a descriptor and its entry in `LOCKED_FILES`.
#![expect(unsafe_code, reason = "the standard library cannot register handlers for `fork`")]

use std::cell::Cell;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use crate::env::{Lock, LockMode};

/// The locked files of this process.
#[derive(Debug)]
struct LockedFiles {
    files: Vec<(u64, fs::File)>,
    /// A child continues these numbers, so an inherited [`FileLock`] never names a lock of the child.
    last_id: u64,
}

static LOCKED_FILES: Mutex<LockedFiles> = Mutex::new(LockedFiles { files: Vec::new(), last_id: 0 });
/// The number of forks between the first process and this one.
static FORKS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// `LOCKED_FILES`, while this thread forks.
    static FORKING: Cell<Option<MutexGuard<'static, LockedFiles>>> = const { Cell::new(None) };
}

fn locked_files() -> MutexGuard<'static, LockedFiles> {
    LOCKED_FILES.lock().unwrap_or_else(PoisonError::into_inner)
}

extern "C" fn before_fork() {
    // A thread that forks while it ends has no local variables. Its child keeps the descriptors.
    FORKING.try_with(|forking| forking.set(Some(locked_files()))).ok();
}

extern "C" fn after_fork_in_parent() {
    drop(FORKING.try_with(Cell::take));
}

extern "C" fn after_fork_in_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    if let Ok(Some(mut open)) = FORKING.try_with(Cell::take) {
        // This only calls `close`. The list keeps its memory, because the allocator may be locked in a child.
        open.files.clear();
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
pub(crate) struct Process {
    forks: u64,
}

impl Process {
    pub(crate) fn current() -> io::Result<Self> {
        register_fork_handlers().map(|()| Self { forks: FORKS.load(Ordering::Relaxed) })
    }

    /// Whether the caller runs in this process, and not in a forked child of it.
    #[inline]
    pub(crate) fn is_current(self) -> bool {
        self.forks == FORKS.load(Ordering::Relaxed)
    }
}

/// A held lock.
#[derive(Debug)]
pub(super) struct FileLock {
    id: u64,
}

impl FileLock {
    /// Locks the file that `open` opens, without waiting. Returns `None` if another holder prevents it.
    pub(super) fn take(
        open: impl FnOnce() -> io::Result<OwnedFd>,
        mode: LockMode,
    ) -> io::Result<Option<Self>> {
        register_fork_handlers()?;
        let mut all = locked_files();
        let file = fs::File::from(open()?);
        let taken = match mode {
            LockMode::Shared => file.try_lock_shared(),
            LockMode::Exclusive => file.try_lock(),
        };
        match taken {
            Ok(()) => {
                let id = all.last_id + 1;
                all.last_id = id;
                all.files.push((id, file));
                Ok(Some(Self { id }))
            }
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(e)) => Err(e),
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let mut all = locked_files();
        let Some(index) = all.files.iter().position(|(id, _)| *id == self.id) else { return };
        // `posix_spawn` runs no handlers, so a process that another thread starts has a copy of the descriptor
        // until it executes its program. If the unlock fails, the last close releases the lock.
        drop(all.files.swap_remove(index).1.unlock());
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
