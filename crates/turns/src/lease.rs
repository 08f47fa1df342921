//! `Lease`: the link between an exclusive transaction and the queue that has its lock.
//!
//! The holder marks its calls, and the queue marks the loss of the lock. If the queue is in another process,
//! [`Renewals`] carry both marks.
//!
//! Each call changes a counter in the lease, which the queue's timer reads. The length of the turn is the
//! time for which the holder may be idle. No write overtakes it. A client sends a renewal every 500 ms on a
//! stream of its own, and a member every 100 ms. Each says whether there was a call, and its answer says
//! whether the lock holds. A call after a pause of the whole length waits for that answer.
//!
//! The lease also records the thread and the Tokio task of the last call. A write of that caller to a locked
//! namespace could wait in a circle. It waits before the queue, and fails when these transactions have been
//! idle for 30 s.
//!
//! Invariant: a lease only informs. The fence of the commit decides whether the lock has held.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crate::queue::lock;
use crate::thread::thread_number;

/// A call counts as activity for this long. Its future may never be polled again.
const CALL_TIME_MAX: Duration = Duration::from_secs(600);

/// The marks of one lock.
#[derive(Debug, Default)]
pub struct Lease {
    holder: OnceLock<String>,
    /// Gives the holder its name when somebody asks.
    first_thread: Option<Thread>,
    /// Changes with each call. Observers compare it, so a call reads no clock.
    calls: AtomicU64,
    running_calls: AtomicUsize,
    /// The thread and the task of the last call.
    thread: AtomicU64,
    task: AtomicU64,
    current_task: OnceLock<fn() -> u64>,
    is_honoured: AtomicBool,
    is_lost: AtomicBool,
    is_ended: AtomicBool,
    /// Set if the queue is in another process.
    confirmation: OnceLock<Mutex<Confirmation>>,
    /// The number of warnings so far. A server and its store share the lease, and only one should warn.
    pub(crate) warnings: AtomicU64,
}

#[derive(Debug)]
struct Confirmation {
    /// The queue does not take the holder for idle before this time.
    until: Instant,
    wakers: Vec<Waker>,
}

impl Lease {
    /// A lease without a lock yet.
    pub fn new(holder: String) -> Arc<Self> {
        Arc::new(Self { holder: holder.into(), ..Self::default() })
    }

    pub(crate) fn of_this_thread() -> Arc<Self> {
        Arc::new(Self { first_thread: Some(std::thread::current()), ..Self::default() })
    }

    /// Names the holder in the log.
    pub fn holder(&self) -> &str {
        let name = |thread: &Thread| {
            format!("thread {} of process {}", thread.name().unwrap_or("<unnamed>"), std::process::id())
        };
        self.holder.get_or_init(|| self.first_thread.as_ref().map(name).unwrap_or_default())
    }

    /// Marks a call of the holder.
    #[inline]
    pub fn touch(&self) {
        self.calls.store(self.calls.load(Relaxed).wrapping_add(1), Relaxed);
        if let Some(current_task) = self.current_task.get() {
            self.thread.store(thread_number(), Relaxed);
            self.task.store(current_task(), Relaxed);
        }
    }

    /// Keeps the holder active until the result is dropped.
    pub fn begin_call(self: &Arc<Self>) -> Call {
        self.running_calls.fetch_add(1, Relaxed);
        self.touch();
        Call(Arc::clone(self))
    }

    /// Records the caller of each call from now on. `current_task` returns 0 outside of a task.
    pub fn track_callers(&self, current_task: fn() -> u64) {
        self.current_task.get_or_init(|| current_task);
        self.touch();
    }

    /// Whether a wait of the caller would stop the thread or the task that has made the last call.
    pub fn is_of_caller(&self, blocks_thread: bool) -> bool {
        let task = self.current_task.get().map_or(0, |current_task| current_task());
        let is_same_task = self.task.load(Relaxed) == task;
        let is_same_thread = self.thread.load(Relaxed) == thread_number();
        if is_same_thread { is_same_task || blocks_thread } else { is_same_task && task != 0 }
    }

    /// Says that the place keeps the lock of an active holder. An older place grants a turn of a fixed length.
    pub fn honour(&self) {
        self.is_honoured.store(true, SeqCst);
    }

    /// Whether the place keeps the lock of an active holder; see [`Lease::honour`].
    pub fn is_honoured(&self) -> bool {
        self.is_honoured.load(SeqCst)
    }

    /// Marks the lock as lost. A queue calls this under its mutex, so it wakes nobody.
    pub(crate) fn lose(&self) {
        self.is_lost.store(true, SeqCst);
    }

    /// Says that the transaction or its store has ended. Its open ranges no longer depend on the lock.
    pub fn end(&self) {
        self.is_ended.store(true, SeqCst);
    }

    /// Whether the lock has ended before its transaction.
    #[inline]
    pub fn is_lost(&self) -> bool {
        self.is_lost.load(SeqCst) && !self.is_ended.load(SeqCst)
    }

    /// Whether the lock or its transaction has ended.
    pub fn is_over(&self) -> bool {
        self.is_lost.load(SeqCst) || self.is_ended.load(SeqCst)
    }

    /// Whether the holder may go on. After a long pause, this asks for a renewal and waits for it.
    #[inline]
    pub fn poll_held(&self, context: &Context<'_>) -> Poll<bool> {
        if let Some(confirmation) = self.confirmation.get() {
            let mut confirmation = lock(confirmation);
            if !self.is_over() && Instant::now() >= confirmation.until {
                if !confirmation.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                    confirmation.wakers.push(context.waker().clone());
                }
                self.touch();
                return Poll::Pending;
            }
        }
        Poll::Ready(!self.is_lost())
    }

    /// Whether the holder may go on. After a long pause, this waits for a renewal; see [`Lease::poll_held`].
    pub async fn is_held(&self) -> bool {
        std::future::poll_fn(|context| self.poll_held(context)).await
    }

    /// Lets the holder go on until this time, and wakes the calls that wait for a renewal.
    fn confirm(&self, until: Instant) {
        let fresh = || Confirmation { until, wakers: Vec::new() };
        let confirmation = self.confirmation.get_or_init(|| Mutex::new(fresh()));
        let previous = std::mem::replace(&mut *lock(confirmation), fresh());
        for waker in previous.wakers {
            waker.wake();
        }
    }
}

/// A running call of a holder.
#[derive(Debug)]
pub struct Call(Arc<Lease>);

impl Drop for Call {
    fn drop(&mut self) {
        self.0.touch();
        self.0.running_calls.fetch_sub(1, Relaxed);
    }
}

/// Measures how long a holder has been idle.
#[derive(Debug)]
pub struct Observer {
    lease: Arc<Lease>,
    calls: u64,
    called_at: Instant,
    active_at: Instant,
}

impl Observer {
    /// Counts from `now` on.
    pub fn new(lease: &Arc<Lease>, now: Instant) -> Self {
        Self { lease: Arc::clone(lease), calls: lease.calls.load(Relaxed), called_at: now, active_at: now }
    }

    /// The observed lease.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// How long the holder has been idle. Zero if the holder was active since the previous call.
    pub fn idle_time(&mut self, now: Instant) -> Duration {
        let calls = self.lease.calls.load(Relaxed);
        if calls != self.calls {
            self.calls = calls;
            self.called_at = now;
            self.active_at = now;
        } else if self.lease.running_calls.load(Relaxed) > 0 && now - self.called_at < CALL_TIME_MAX {
            self.active_at = now;
        }
        now - self.active_at
    }
}

/// The holder's side of a lock in another process. If it is dropped after its start, the lock counts as lost.
#[derive(Debug)]
pub struct Renewals {
    observer: Observer,
    length: Duration,
    /// When the current request began, if it reports a call of the holder.
    sent_at: Option<Instant>,
    confirmed_until: Option<Instant>,
}

impl Renewals {
    /// Call this before the request for the lock. The queue lets the holder idle for `length`.
    pub fn new(lease: &Arc<Lease>, length: Duration) -> Self {
        let now = Instant::now();
        Self { observer: Observer::new(lease, now), length, sent_at: Some(now), confirmed_until: None }
    }

    /// Begins a renewal. Returns whether the holder has made a call that the queue does not know of.
    pub fn begin(&mut self) -> bool {
        let now = Instant::now();
        let is_active = self.observer.idle_time(now).is_zero() || self.sent_at.is_some();
        self.sent_at = is_active.then_some(now);
        is_active
    }

    /// Records that the queue has granted the lock, or still has it.
    pub fn confirm(&mut self) {
        let Some(sent_at) = self.sent_at.take() else { return };
        self.confirmed_until = Some(sent_at + self.length);
        self.observer.lease.honour();
        self.observer.lease.confirm(sent_at + self.length);
    }

    /// Whether the queue cannot have taken the holder for idle yet.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed_until.is_some_and(|until| Instant::now() < until)
    }
}

impl Drop for Renewals {
    fn drop(&mut self) {
        if let Some(until) = self.confirmed_until {
            self.observer.lease.lose();
            // This wakes the calls that wait for a renewal.
            self.observer.lease.confirm(until);
        }
    }
}
