//! A condition variable that makes no system call while no thread waits.
//!
//! Invariant: a thread notifies only after it has held the lock since the awaited change. Waiters check for
//! the change under the same lock. So a waiter that missed the change is counted before the notification, and
//! no wakeup is lost.

use crate::env::sync::atomic::{AtomicUsize, Ordering};
use crate::env::sync::{Condvar, MutexGuard};

/// A condition variable that counts its waiters.
#[derive(Debug)]
pub(super) struct CountedCondvar {
    condvar: Condvar,
    /// The number of waiters. Relaxed, because the lock orders the accesses.
    waiting: AtomicUsize,
}

impl CountedCondvar {
    pub(super) fn new() -> Self {
        Self { condvar: Condvar::new(), waiting: AtomicUsize::new(0) }
    }

    /// Waits for a notification. Spurious wakeups are possible, so the caller checks again.
    pub(super) fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let guard = self.condvar.wait(guard).unwrap_or_else(std::sync::PoisonError::into_inner);
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        guard
    }

    /// Wakes one waiter, if there is one.
    pub(super) fn notify_one(&self) {
        if self.waiting.load(Ordering::Relaxed) > 0 {
            self.condvar.notify_one();
        }
    }

    /// Wakes all waiters.
    pub(super) fn notify_all(&self) {
        if self.waiting.load(Ordering::Relaxed) > 0 {
            self.condvar.notify_all();
        }
    }
}
