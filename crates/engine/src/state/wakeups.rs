//! Wakes the threads and tasks that wait for the next commit.
//!
//! Invariant: a watch that registers before a commit is published is woken after it, or sees the commit when
//! it checks once more. A writer only rings a bell, and only if somebody waits. A separate thread does the
//! waking, so the writer's cost does not depend on the number of waiters. `wakeups_tests.rs` checks the
//! invariant with Loom.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::PoisonError;
use std::task::Waker;
use std::time::Duration;

use crate::env::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::env::sync::{Condvar, Mutex, MutexGuard};

/// The waiting watches, and the bell that wakes them.
#[derive(Debug)]
pub(crate) struct Wakeups {
    /// How many watches are open.
    watches: AtomicU64,
    /// How many watches wait: threads, and tasks that left a waker.
    waiting: AtomicU64,
    waiters: Mutex<Waiters>,
    /// Wakes the waiting threads.
    changed: Condvar,
    /// A thread serves the bell. Without one, the thread that rings it does the waking.
    has_thread: AtomicBool,
    bell: Mutex<Bell>,
    rung: Condvar,
}

#[derive(Debug, Default)]
struct Waiters {
    /// Wakers by the number of their watch.
    wakers: HashMap<u64, Waker>,
    next: u64,
}

#[derive(Debug, Default)]
struct Bell {
    is_rung: bool,
    is_stopped: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Default for Wakeups {
    fn default() -> Self {
        Self {
            watches: AtomicU64::new(0),
            waiting: AtomicU64::new(0),
            waiters: Mutex::new(Waiters::default()),
            changed: Condvar::new(),
            has_thread: AtomicBool::new(false),
            bell: Mutex::new(Bell::default()),
            rung: Condvar::new(),
        }
    }
}

impl Wakeups {
    /// Whether there is a watch.
    pub(crate) fn has_watches(&self) -> bool {
        self.watches.load(Ordering::Acquire) > 0
    }

    /// Registers a watch and returns its number. Calls `first` if it is the only watch.
    pub(crate) fn add_watch(&self, first: impl FnOnce()) -> u64 {
        let mut waiters = lock(&self.waiters);
        waiters.next += 1;
        if self.watches.fetch_add(1, Ordering::AcqRel) == 0 {
            first();
        }
        waiters.next
    }

    /// Removes a watch. Calls `last` if it was the only one.
    pub(crate) fn remove_watch(&self, watch: u64, last: impl FnOnce()) {
        let mut waiters = lock(&self.waiters);
        if waiters.wakers.remove(&watch).is_some() {
            self.waiting.fetch_sub(1, Ordering::AcqRel);
        }
        if self.watches.fetch_sub(1, Ordering::AcqRel) == 1 {
            last();
        }
    }

    /// Waits until the next wakeup, unless `is_ready`. Returns `false` after `time`. Spurious wakeups are
    /// possible.
    pub(crate) fn wait(&self, is_ready: impl Fn() -> bool, time: Option<Duration>) -> bool {
        let waiters = lock(&self.waiters);
        self.waiting.fetch_add(1, Ordering::AcqRel);
        // The check follows the increment, so a thread that publishes after the check sees that somebody
        // waits.
        let in_time = is_ready() || self.wait_with(waiters, time);
        self.waiting.fetch_sub(1, Ordering::AcqRel);
        in_time
    }

    fn wait_with(&self, waiters: MutexGuard<'_, Waiters>, time: Option<Duration>) -> bool {
        let Some(time) = time else {
            drop(self.changed.wait(waiters).unwrap_or_else(PoisonError::into_inner));
            return true;
        };
        let waited = self.changed.wait_timeout(waiters, time);
        let (waiters, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        drop(waiters);
        !timeout.timed_out()
    }

    /// Stores the waker of a watch and replaces an older one. The caller must then check once more for news.
    pub(crate) fn register(&self, watch: u64, waker: &Waker) {
        let mut waiters = lock(&self.waiters);
        if waiters.wakers.insert(watch, waker.clone()).is_none() {
            self.waiting.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Reports that something was published. Costs next to nothing if nobody waits.
    pub(crate) fn notify(&self) {
        // A read-modify-write instead of a load, so that it has a place in the modification order of
        // `waiting`: either it sees the waiter, or the waiter sees the published commit.
        if self.waiting.fetch_add(0, Ordering::AcqRel) == 0 {
            return;
        }
        if !self.has_thread.load(Ordering::Acquire) {
            self.wake_all();
            return;
        }
        let mut bell = lock(&self.bell);
        if !bell.is_rung {
            bell.is_rung = true;
            self.rung.notify_one();
        }
    }

    /// Wakes all waiting threads and tasks.
    pub(crate) fn wake_all(&self) {
        let mut waiters = lock(&self.waiters);
        let wakers = std::mem::take(&mut waiters.wakers);
        self.waiting.fetch_sub(wakers.len() as u64, Ordering::AcqRel);
        self.changed.notify_all();
        drop(waiters);
        // A waker runs foreign code, which may call back into this object, so the lock is released first.
        wake_all(wakers.into_values());
    }

    /// Makes the calling thread the one that serves the bell; `false` if another thread is.
    pub(crate) fn attach_thread(&self) -> bool {
        !self.has_thread.swap(true, Ordering::AcqRel)
    }

    /// Undoes [`Wakeups::attach_thread`], because the thread could not be started.
    pub(crate) fn detach_thread(&self) {
        self.has_thread.store(false, Ordering::Release);
    }

    /// Wakes the waiters whenever the bell rings, until [`Wakeups::stop`].
    pub(crate) fn serve(&self) {
        loop {
            let mut bell = lock(&self.bell);
            while !bell.is_rung && !bell.is_stopped {
                bell = self.rung.wait(bell).unwrap_or_else(PoisonError::into_inner);
            }
            let is_stopped = bell.is_stopped;
            bell.is_rung = false;
            drop(bell);
            self.wake_all();
            if is_stopped {
                return;
            }
        }
    }

    /// Ends [`Wakeups::serve`] and wakes all waiters for the last time.
    pub(crate) fn stop(&self) {
        lock(&self.bell).is_stopped = true;
        self.rung.notify_one();
        self.wake_all();
    }
}

pub(crate) fn wake_all(wakers: impl IntoIterator<Item = Waker>) {
    for waker in wakers {
        // A waker that panics must not keep the others from being called. The panic hook reports the panic.
        drop(catch_unwind(AssertUnwindSafe(|| waker.wake())));
    }
}

#[cfg(all(test, loom))]
mod tests;
