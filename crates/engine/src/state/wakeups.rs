//! Wakes the threads and tasks that wait for the next commit.
//!
//! The group leader only wakes the watch task, and only if a watch waits. That task wakes the watches, so
//! the cost of a commit does not depend on their number.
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
    next: u64,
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
    /// Whether there is a watch.
    pub(crate) fn has_watches(&self) -> bool {
        self.watches() > 0
    }

    /// The number of open watches.
    pub(crate) fn watches(&self) -> u64 {
        self.watches.load(Ordering::Acquire)
    }

    /// Registers a watch and returns its number. Calls `first` if it is the only watch.
    pub(crate) fn add_watch(&self, first: impl FnOnce()) -> u64 {
        let mut waiters = lock(&self.waiters);
        waiters.next += 1;
        if self.watches.fetch_add(1, Ordering::AcqRel) == 0 {
            first();
            self.watched_changed.fire();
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
            self.watched_changed.fire();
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

    /// Registers the watch task, which must call [`Wakeups::wake_all`] after each call of `task`.
    pub(crate) fn attach(&self, task: Waker) {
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

pub(crate) fn wake_all(wakers: impl IntoIterator<Item = Waker>) {
    for waker in wakers {
        // A waker that panics must not keep the others from being called. The panic hook reports the panic.
        drop(catch_unwind(AssertUnwindSafe(|| waker.wake())));
    }
}

#[cfg(all(test, loom))]
mod tests;
