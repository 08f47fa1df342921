//! Wakes the threads and tasks that wait for the next commit.
//!
//! The group leader only sets a signal, and only if a watch waits. A separate thread wakes the watches, so
//! the cost of a commit does not depend on their number.
//!
//! Invariant: a watch that registers before a commit is published is woken after it, or sees the commit when
//! it checks once more. `wakeups/tests.rs` checks this with Loom.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::PoisonError;
use std::task::Waker;
use std::time::Duration;

use crate::env::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::env::sync::{Condvar, Mutex, MutexGuard};

/// The waiting watches, and the signal that wakes them.
#[derive(Debug)]
pub(crate) struct Wakeups {
    /// How many watches are open.
    watches: AtomicU64,
    /// How many watches wait: threads, and tasks that left a waker.
    waiting: AtomicU64,
    waiters: Mutex<Waiters>,
    /// Wakes the waiting threads.
    changed: Condvar,
    /// Whether a thread serves the signal. Without one, [`Wakeups::notify`] wakes the watches itself.
    has_thread: AtomicBool,
    signal: Mutex<Signal>,
    signalled: Condvar,
}

#[derive(Debug, Default)]
struct Waiters {
    /// Wakers by the number of their watch.
    wakers: HashMap<u64, Waker>,
    next: u64,
}

#[derive(Debug, Default)]
struct Signal {
    is_pending: bool,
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
            signal: Mutex::new(Signal::default()),
            signalled: Condvar::new(),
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

    /// Stores the waker of a watch and replaces an older one. The caller must then check once more for
    /// events.
    pub(crate) fn register(&self, watch: u64, waker: &Waker) {
        let mut waiters = lock(&self.waiters);
        if waiters.wakers.insert(watch, waker.clone()).is_none() {
            self.waiting.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Notifies the watches of a commit or an expiry. Costs one atomic operation if none waits.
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
        let mut signal = lock(&self.signal);
        if !signal.is_pending {
            signal.is_pending = true;
            self.signalled.notify_one();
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

    /// Makes the calling thread the one that serves the signal; `false` if another thread does.
    pub(crate) fn attach_thread(&self) -> bool {
        !self.has_thread.swap(true, Ordering::AcqRel)
    }

    /// Undoes [`Wakeups::attach_thread`], because the thread could not be started.
    pub(crate) fn detach_thread(&self) {
        self.has_thread.store(false, Ordering::Release);
    }

    /// Wakes the waiters whenever the signal is set, until [`Wakeups::stop`].
    pub(crate) fn serve(&self) {
        loop {
            let mut signal = lock(&self.signal);
            while !signal.is_pending && !signal.is_stopped {
                signal = self.signalled.wait(signal).unwrap_or_else(PoisonError::into_inner);
            }
            let is_stopped = signal.is_stopped;
            signal.is_pending = false;
            drop(signal);
            self.wake_all();
            if is_stopped {
                return;
            }
        }
    }

    /// Ends [`Wakeups::serve`] and wakes all waiters for the last time.
    pub(crate) fn stop(&self) {
        lock(&self.signal).is_stopped = true;
        self.signalled.notify_one();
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
