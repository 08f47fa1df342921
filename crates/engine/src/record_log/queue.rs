//! A queue that combines a state with the work that its changes cause. In a record log, the state is the
//! readers' index, and the work is the calls that must be written.
//!
//! [`Queue::submit`] changes the state and adds work. The work is done in one of three ways:
//!
//! - [`Queue::serve`] is the loop of the log's own thread, the *server*. It does *urgent* work at once. Other
//!   work waits until urgent work arrives, or for a *tick* of 100 ms.
//! - [`Queue::help`] lets a caller do the waiting work in place of the server.
//! - [`Queue::run_on_this_thread`] serves a log without a server, and a close.
//!
//! Without due work, the server waits in one of two ways. It is *ticking*, and wakes by itself after a tick,
//! while work waits or it has not called its `idle` function since the last work. A tick without work calls
//! `idle`, with which a record log writes its sync marker. The server is then *settled*, and sleeps until it
//! is woken.
//!
//! [`Queue::hold`] holds all work back, so that several calls are done together.
//!
//! Invariants: the state is changed and the work is added under the same lock, so both have the same order.
//! One thread at a time works, and it takes all waiting work.

use std::sync::PoisonError;
use std::time::Duration;

use crate::env::sync::{Condvar, Mutex, MutexGuard};

/// The longest delay of work that is not urgent, and of the sync marker. `docs/format.md` §8 promises
/// 100 ms.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// The time at which the log's thread writes a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// At once.
    Now,
    /// With the next urgent call, or after at most 100 ms.
    Later,
    /// Like `Later`, and the call needs no sync.
    Lazy,
}

/// A state with a queue of work.
#[derive(Debug)]
pub(super) struct Queue<S, T> {
    inner: Mutex<Inner<S, T>>,
    /// Wakes the server.
    changed: Condvar,
}

#[derive(Debug)]
struct Inner<S, T> {
    state: S,
    waiting: Vec<T>,
    /// Some waiting work must not wait for the next tick.
    is_urgent: bool,
    /// The server waits with a timeout. It wakes up by itself after a tick, so only urgent work needs to wake
    /// it.
    is_ticking: bool,
    /// The server has called its `idle` function since the last work, so it needs no further tick.
    is_settled: bool,
    /// A thread is working.
    is_busy: bool,
    /// The number of calls of [`Queue::hold`] that were not released yet.
    holders: u32,
    closed: bool,
}

impl<S, T> Inner<S, T> {
    /// Whether work waits that is not held back. A close overrides all holds.
    fn has_released_work(&self) -> bool {
        !self.waiting.is_empty() && (self.holders == 0 || self.closed)
    }
}

/// Clears `is_busy` when it is dropped, also if the work panics.
struct Busy<'q, S, T>(&'q Queue<S, T>);

impl<S, T> Drop for Busy<'_, S, T> {
    fn drop(&mut self) {
        let mut inner = self.0.lock();
        inner.is_busy = false;
        // The server may be waiting for this thread to finish, with urgent work or a close ahead of it.
        if inner.is_ticking && (inner.is_urgent || inner.closed) {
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
            is_urgent: false,
            is_ticking: false,
            is_settled: false,
            is_busy: false,
            holders: 0,
            closed: false,
        };
        Self { inner: Mutex::new(inner), changed: Condvar::new() }
    }

    /// Reads or changes the state without adding work.
    pub(super) fn with<R>(&self, access: impl FnOnce(&mut S) -> R) -> R {
        access(&mut self.lock().state)
    }

    /// Calls `change` under the lock with the state and the waiting work, to which it may add. Wakes the
    /// server if necessary.
    pub(super) fn submit<R>(&self, urgency: Urgency, change: impl FnOnce(&mut S, &mut Vec<T>) -> R) -> R {
        let is_urgent = urgency == Urgency::Now;
        let mut guard = self.lock();
        let inner = &mut *guard;
        let waiting_before = inner.waiting.len();
        let result = change(&mut inner.state, &mut inner.waiting);
        let has_added = inner.waiting.len() > waiting_before;
        let becomes_urgent = is_urgent && !inner.is_urgent;
        // The server may sleep without a timeout. The first waiting work must make it start a tick.
        let needs_tick = waiting_before == 0 && !inner.is_ticking;
        let must_wake = has_added && (becomes_urgent || needs_tick);
        inner.is_urgent |= has_added && is_urgent;
        drop(guard);
        if must_wake {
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

    /// Does the waiting work on this thread, until none is left. Returns at once if the work is held back, or
    /// if a thread is already working. That may be this very thread, further up its stack.
    pub(super) fn run_on_this_thread(&self, mut work: impl FnMut(Vec<T>)) {
        loop {
            let guard = self.lock();
            if guard.is_busy || !guard.has_released_work() {
                return;
            }
            self.do_waiting_work(guard, &mut work);
        }
    }

    /// Does the waiting work on this thread, once. Leaves it to the server if the server is due to take it
    /// anyway. If another thread is working or the work is held back, makes it urgent and leaves it to the
    /// server too.
    pub(super) fn help(&self, work: impl FnOnce(Vec<T>)) {
        let mut guard = self.lock();
        let is_server_due = guard.is_urgent || guard.closed;
        if guard.waiting.is_empty() || is_server_due {
            return;
        }
        if guard.is_busy || guard.holders > 0 {
            guard.is_urgent = true;
            drop(guard);
            self.changed.notify_one();
            return;
        }
        self.do_waiting_work(guard, work);
    }

    /// Works until the queue is closed and empty. Calls `idle` when nothing has come for a tick after some
    /// work.
    pub(super) fn serve(&self, mut work: impl FnMut(Vec<T>), mut idle: impl FnMut()) {
        let mut guard = self.lock();
        loop {
            let is_due = guard.is_urgent || guard.closed;
            let can_start = guard.has_released_work() && !guard.is_busy;
            if is_due && can_start {
                self.do_waiting_work(guard, &mut work);
                guard = self.lock();
            } else if guard.closed && !guard.is_busy {
                return;
            } else if guard.is_settled && guard.waiting.is_empty() {
                // Nothing is left for a tick to do, so the server sleeps until it is woken.
                guard = self.changed.wait(guard).unwrap_or_else(PoisonError::into_inner);
            } else {
                guard = self.wait_for_tick(guard, &mut idle);
            }
        }
    }

    /// Waits for a wakeup, but no longer than a tick. After a whole tick, makes the waiting work urgent, or
    /// calls `idle` if there is none.
    fn wait_for_tick<'q>(
        &'q self,
        mut guard: MutexGuard<'q, Inner<S, T>>,
        idle: &mut impl FnMut(),
    ) -> MutexGuard<'q, Inner<S, T>> {
        guard.is_ticking = true;
        let waited = self.changed.wait_timeout(guard, TICK);
        let (mut guard, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        guard.is_ticking = false;
        if !timeout.timed_out() || guard.is_busy {
            return guard;
        }
        if !guard.waiting.is_empty() {
            guard.is_urgent = true;
            return guard;
        }
        guard.is_settled = true;
        drop(guard);
        idle();
        self.lock()
    }

    /// Takes all waiting work, releases the lock, and passes the work to `work`. The queue is busy meanwhile.
    fn do_waiting_work(&self, mut guard: MutexGuard<'_, Inner<S, T>>, work: impl FnOnce(Vec<T>)) {
        guard.is_urgent = false;
        guard.is_settled = false;
        guard.is_busy = true;
        let taken = std::mem::take(&mut guard.waiting);
        drop(guard);
        let _busy = Busy(self);
        work(taken);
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

#[cfg(all(test, loom))]
mod models;
