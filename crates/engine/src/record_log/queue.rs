//! A queue that combines a state with the work that its changes cause.
//!
//! Invariants: the state is changed and the work is added under the same lock, so both have the same order.
//! One thread at a time works, and it takes all waiting work. It is either the log's own thread or any
//! caller.

use std::sync::PoisonError;
use std::time::Duration;

use crate::env::sync::{Condvar, Mutex, MutexGuard};

/// The longest delay of lazy calls and of the sync marker. `docs/format.md` §8 promises 100 ms.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// A state with a queue of work.
#[derive(Debug)]
pub(super) struct Queue<S, T> {
    inner: Mutex<Inner<S, T>>,
    changed: Condvar,
}

#[derive(Debug)]
struct Inner<S, T> {
    state: S,
    waiting: Vec<T>,
    /// Some waiting work must not wait for the next tick.
    urgent: bool,
    /// The thread wakes up by itself after a tick, so only urgent work needs to wake it.
    ticking: bool,
    /// `idle` was called after the last work.
    settled: bool,
    /// A thread is working.
    busy: bool,
    /// How many groups hold back the waiting work, so that it is done together.
    holders: u32,
    closed: bool,
}

impl<S, T> Inner<S, T> {
    /// Whether work waits that no group holds back.
    fn has_released_work(&self) -> bool {
        !self.waiting.is_empty() && (self.holders == 0 || self.closed)
    }
}

/// Marks the queue as busy until it is dropped.
struct Busy<'q, S, T>(&'q Queue<S, T>);

impl<S, T> Drop for Busy<'_, S, T> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.busy = false;
        // The queue's own thread may have waited for this one.
        if inner.ticking && (inner.urgent || inner.closed) {
            drop(inner);
            self.0.changed.notify_one();
        }
    }
}

impl<S, T> Queue<S, T> {
    pub(super) fn new(state: S) -> Self {
        let inner = Inner {
            state,
            waiting: Vec::new(),
            urgent: false,
            ticking: false,
            settled: false,
            busy: false,
            holders: 0,
            closed: false,
        };
        Self { inner: Mutex::new(inner), changed: Condvar::new() }
    }

    /// Reads or changes the state without adding work.
    pub(super) fn with<R>(&self, access: impl FnOnce(&mut S) -> R) -> R {
        access(&mut self.lock().state)
    }

    /// Changes the state and adds work.
    pub(super) fn submit<R>(&self, urgent: bool, change: impl FnOnce(&mut S, &mut Vec<T>) -> R) -> R {
        let mut guard = self.lock();
        let inner = &mut *guard;
        let before = inner.waiting.len();
        let result = change(&mut inner.state, &mut inner.waiting);
        let added = inner.waiting.len() > before;
        let becomes_urgent = urgent && !inner.urgent;
        let needs_tick = before == 0 && !inner.ticking;
        let wake = added && (becomes_urgent || needs_tick);
        inner.urgent |= added && urgent;
        drop(guard);
        if wake {
            self.changed.notify_one();
        }
        result
    }

    /// Holds back all work until a matching call of [`Queue::release`].
    pub(super) fn hold(&self) {
        self.lock().holders += 1;
    }

    /// Ends a call of [`Queue::hold`].
    pub(super) fn release(&self) {
        self.lock().holders -= 1;
        self.changed.notify_one();
    }

    /// Does the waiting work on this thread. Returns at once if a thread is already working, possibly this
    /// one further up its stack, because that one continues until nothing waits.
    pub(super) fn run_on_this_thread(&self, mut work: impl FnMut(Vec<T>)) {
        loop {
            let mut guard = self.lock();
            if guard.busy || !guard.has_released_work() {
                return;
            }
            let taken = take(&mut guard);
            drop(guard);
            let _busy = Busy(self);
            work(taken);
        }
    }

    /// Does the waiting work on this thread, once. If the queue has other or urgent work, leaves all of it to
    /// [`Queue::serve`], as urgent work.
    pub(super) fn help(&self, work: impl FnOnce(Vec<T>)) {
        let mut guard = self.lock();
        if guard.waiting.is_empty() || guard.urgent || guard.closed {
            return;
        }
        if guard.busy || guard.holders > 0 {
            guard.urgent = true;
            drop(guard);
            self.changed.notify_one();
            return;
        }
        let taken = take(&mut guard);
        drop(guard);
        let _busy = Busy(self);
        work(taken);
    }

    /// Works until the queue is closed and empty. Calls `idle` when nothing has come for a tick after some
    /// work.
    pub(super) fn serve(&self, mut work: impl FnMut(Vec<T>), mut idle: impl FnMut()) {
        let mut guard = self.lock();
        loop {
            if guard.has_released_work() && !guard.busy && (guard.urgent || guard.closed) {
                let taken = take(&mut guard);
                drop(guard);
                let busy = Busy(self);
                work(taken);
                drop(busy);
                guard = self.lock();
            } else if guard.closed && !guard.busy {
                return;
            } else if guard.settled && guard.waiting.is_empty() {
                guard = self.changed.wait(guard).unwrap_or_else(PoisonError::into_inner);
            } else {
                guard.ticking = true;
                let waited = self.changed.wait_timeout(guard, TICK);
                let (relocked, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
                guard = relocked;
                guard.ticking = false;
                if timeout.timed_out() && !guard.busy {
                    if guard.waiting.is_empty() {
                        guard.settled = true;
                        drop(guard);
                        idle();
                        guard = self.lock();
                    } else {
                        guard.urgent = true;
                    }
                }
            }
        }
    }

    /// Makes [`Queue::serve`] do all waiting work, even if it is held back, and return.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_all();
    }

    /// Removes the waiting work without doing it.
    pub(super) fn abandon(&self) -> Vec<T> {
        std::mem::take(&mut self.lock().waiting)
    }

    fn lock(&self) -> MutexGuard<'_, Inner<S, T>> {
        // Changes of the state are short and do not panic. Only the work itself can panic, and it runs
        // without the lock.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn take<S, T>(inner: &mut Inner<S, T>) -> Vec<T> {
    inner.urgent = false;
    inner.settled = false;
    inner.busy = true;
    std::mem::take(&mut inner.waiting)
}

#[cfg(all(test, loom))]
mod models;
