//! Wakes the watches that wait for the next commit or expiry.
//!
//! A watch waits in one of two ways: a thread blocks in `wait`, or asynchronous code leaves a waker with
//! `register`. A commit then reaches it in two steps:
//!
//! 1. The thread that has published the commit calls `notify`. If a watch waits, that wakes only the *watch
//!    task*, a background task of the store.
//! 2. The watch task calls `Wakeups::wake_all`, which wakes the threads and the wakers.
//!
//! So the cost of a commit does not depend on the number of watches.
//!
//! Invariant: a watch that registers before a commit is published is woken after it, or sees the commit when
//! it checks once more. `wakeups/tests.rs` checks this with Loom.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::PoisonError;
use std::task::Waker;
use std::time::Duration;

use crate::env::Trigger;
use crate::env::sync::atomic::{AtomicU64, Ordering};
use crate::env::sync::{Condvar, Mutex, MutexGuard};

/// The waiting watches, and the task that wakes them.
#[derive(Debug)]
pub(crate) struct Wakeups {
    /// How many watches are open.
    watches: AtomicU64,
    /// How many watches wait: threads, and tasks that left a waker.
    waiting: AtomicU64,
    waiters: Mutex<Waiters>,
    /// Wakes the waiting threads.
    changed: Condvar,
    /// Wakes the watch task. Without one, [`Wakeups::notify`] wakes the watches itself.
    task: Mutex<Option<Waker>>,
    /// Fires when the first watch begins or the last one ends, because watches extend the retention.
    pub(crate) watched_changed: Trigger,
}

#[derive(Debug, Default)]
struct Waiters {
    /// Wakers by the number of their watch.
    wakers: HashMap<u64, Waker>,
    /// The number of the newest watch. The numbers begin with 1.
    last_number: u64,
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
            task: Mutex::new(None),
            watched_changed: Trigger::default(),
        }
    }
}

impl Wakeups {
    pub(crate) fn has_watches(&self) -> bool {
        self.watches() > 0
    }

    pub(crate) fn watches(&self) -> u64 {
        self.watches.load(Ordering::Acquire)
    }

    /// Registers a watch and returns its number. Calls `on_first` if it is the only watch.
    pub(crate) fn add_watch(&self, on_first: impl FnOnce()) -> u64 {
        let mut waiters = lock(&self.waiters);
        waiters.last_number += 1;
        let watches_before = self.watches.fetch_add(1, Ordering::AcqRel);
        if watches_before == 0 {
            on_first();
            self.watched_changed.fire();
        }
        waiters.last_number
    }

    /// Removes a watch. Calls `on_last` if it was the only one.
    pub(crate) fn remove_watch(&self, watch: u64, on_last: impl FnOnce()) {
        let mut waiters = lock(&self.waiters);
        let was_waiting = waiters.wakers.remove(&watch).is_some();
        if was_waiting {
            self.waiting.fetch_sub(1, Ordering::AcqRel);
        }
        let watches_before = self.watches.fetch_sub(1, Ordering::AcqRel);
        if watches_before == 1 {
            on_last();
            self.watched_changed.fire();
        }
    }

    /// Blocks until the next wakeup, unless `is_ready` returns true. Returns `false` if `timeout` has passed
    /// first. Spurious wakeups are possible.
    pub(crate) fn wait(&self, is_ready: impl Fn() -> bool, timeout: Option<Duration>) -> bool {
        let waiters = lock(&self.waiters);
        self.waiting.fetch_add(1, Ordering::AcqRel);
        // The check follows the increment, so a thread that publishes after the check sees that somebody
        // waits.
        let in_time = if is_ready() { true } else { self.block(waiters, timeout) };
        self.waiting.fetch_sub(1, Ordering::AcqRel);
        in_time
    }

    /// Releases the lock and waits for the condition variable. Returns `false` if `timeout` has passed first.
    fn block(&self, waiters: MutexGuard<'_, Waiters>, timeout: Option<Duration>) -> bool {
        let Some(timeout) = timeout else {
            drop(self.changed.wait(waiters).unwrap_or_else(PoisonError::into_inner));
            return true;
        };
        let waited = self.changed.wait_timeout(waiters, timeout);
        let (waiters, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
        drop(waiters);
        !outcome.timed_out()
    }

    /// Stores the waker of a watch and replaces an older one. The caller must then check once more for
    /// events.
    pub(crate) fn register(&self, watch: u64, waker: &Waker) {
        let mut waiters = lock(&self.waiters);
        let was_waiting = waiters.wakers.insert(watch, waker.clone()).is_some();
        if !was_waiting {
            self.waiting.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Notifies the watches of a commit or an expiry. Costs one atomic operation if none waits.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn notify(&self) {
        // A read-modify-write instead of a load, so that it has a place in the modification order of
        // `waiting`: either it sees the waiter, or the waiter sees the published commit.
        if self.waiting.fetch_add(0, Ordering::AcqRel) == 0 {
            return;
        }
        let task = lock(&self.task).clone();
        match task {
            Some(task) => task.wake(),
            None => self.wake_all(),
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

    pub(crate) fn has_task(&self) -> bool {
        lock(&self.task).is_some()
    }

    /// Registers the waker of the watch task. That task must call [`Wakeups::wake_all`] each time it is
    /// woken.
    pub(crate) fn attach(&self, task: Waker) {
        // The replaced waker is dropped outside the lock.
        let replaced = lock(&self.task).replace(task);
        drop(replaced);
    }

    /// Detaches the watch task, and wakes all waiters in its place.
    pub(crate) fn stop(&self) {
        let task = lock(&self.task).take();
        drop(task);
        self.wake_all();
    }
}

/// Calls all the wakers, even if some of them panic.
pub(crate) fn wake_all(wakers: impl IntoIterator<Item = Waker>) {
    for waker in wakers {
        // A waker that panics must not keep the others from being called. The panic hook reports the panic.
        drop(catch_unwind(AssertUnwindSafe(|| waker.wake())));
    }
}

#[cfg(all(test, loom))]
mod tests;
