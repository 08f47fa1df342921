//! `Lease`: the link between an exclusive transaction and the queue that has granted its lock.
//!
//! The holder keeps its lock for as long as it makes calls. The two sides share a lease:
//!
//! 1. Each call of the holder changes a counter in the lease.
//! 2. The queue's timer reads that counter through an [`Observer`], and so measures how long the holder has
//!    been idle. The holder may be idle for the *length* that it has asked for.
//! 3. If the queue takes the lock away, it marks the lease as lost. The holder's next call sees the mark.
//!
//! If the queue is in another process, the holder's process sends it [`Renewals`]. A client sends one every
//! 500 ms, and a process that shares a directory every 100 ms. Each renewal says whether the holder has made
//! a call, and its answer says whether the lock still holds. After a pause of the whole length the lock may
//! be gone, so the next call waits for such an answer.
//!
//! The lease can also record the thread and the Tokio task of the last call. If that caller writes to a
//! locked namespace outside its transaction, it could wait for itself. `pentad-any` uses the record to detect
//! this, and fails the write when the transactions involved have been idle for 30 s.
//!
//! Two flags only ever change from false to true:
//!
//! | flag | set by | meaning |
//! | --- | --- | --- |
//! | lost | `lose` | The lock is gone. |
//! | ended | `end` | The transaction or its store has ended, so a loss no longer counts: `is_lost()` is false. |
//!
//! Invariant: a lease only informs. The fence in the holder's commit decides whether the lock has held.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crate::turns::queue::lock;
use crate::turns::thread::thread_number;

/// A running call counts as activity for at most this long, because its event may never come.
const CALL_TIME_MAX: Duration = Duration::from_secs(600);
/// The task number of a caller that runs outside of any task.
const NO_TASK: u64 = 0;

/// What a call holds up while it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallStyle {
    /// Only its own task.
    Async,
    /// Its thread, with all tasks of that thread.
    Blocking,
}

/// The state of one lock that its holder and its queue share.
#[derive(Debug, Default)]
pub struct Lease {
    /// The name of the holder, for warnings.
    holder: OnceLock<String>,
    /// The thread that has asked for the lock. If `holder` is not set, it is named after this thread on first
    /// use.
    first_thread: Option<Thread>,
    /// Changes with each call. Observers compare it, so a call reads no clock.
    calls: AtomicU64,
    /// The number of [`Call`] guards that exist.
    running_calls: AtomicUsize,
    /// The thread of the last call. Recorded only after [`Lease::track_callers`].
    thread: AtomicU64,
    /// The task of the last call. Recorded together with `thread`.
    task: AtomicU64,
    /// Returns the number of the calling task.
    current_task: OnceLock<fn() -> u64>,
    /// Whether the lock is gone.
    is_lost: AtomicBool,
    /// Whether the transaction or its store has ended.
    is_ended: AtomicBool,
    /// Set if the queue is in another process.
    confirmation: OnceLock<Mutex<Confirmation>>,
    /// The number of warnings that have fallen due because others wait for this lock. The queues of a server
    /// and of its store share the lease, and only the one that raises this number warns.
    pub(crate) warnings: AtomicU64,
}

/// The last answer that the holder got from a queue in another process.
#[derive(Debug)]
struct Confirmation {
    /// The queue does not take the holder for idle before this time.
    until: Instant,
    /// The calls that came after `until`, and wait for the next answer.
    wakers: Vec<Waker>,
}

impl Lease {
    /// A lease without a lock yet. `holder` names the transaction in warnings.
    pub fn new(holder: String) -> Arc<Self> {
        Arc::new(Self { holder: holder.into(), ..Self::default() })
    }

    /// A lease whose holder is named after the calling thread.
    pub(crate) fn of_this_thread() -> Arc<Self> {
        Arc::new(Self { first_thread: Some(std::thread::current()), ..Self::default() })
    }

    /// The name of the holder, for the log.
    pub fn holder(&self) -> &str {
        let name = |thread: &Thread| {
            format!("thread {} of process {}", thread.name().unwrap_or("<unnamed>"), std::process::id())
        };
        self.holder.get_or_init(|| self.first_thread.as_ref().map(name).unwrap_or_default())
    }

    /// Marks a call of the holder.
    #[inline]
    pub fn touch(&self) {
        // A plain load and store suffice, because observers only look for a change, not for an exact count.
        self.calls.store(self.calls.load(Relaxed).wrapping_add(1), Relaxed);
        if let Some(current_task) = self.current_task.get() {
            self.thread.store(thread_number(), Relaxed);
            self.task.store(current_task(), Relaxed);
        }
    }

    /// Marks a call that may take long. The holder counts as active until the result is dropped, for at most
    /// ten minutes after its last mark.
    pub fn begin_call(self: &Arc<Self>) -> Call {
        self.running_calls.fetch_add(1, Relaxed);
        self.touch();
        Call(Arc::clone(self))
    }

    /// Runs `work` as a call of the holder. The holder counts as active while `work` is being polled, and while
    /// it waits for an event. It is idle from that event until the next poll, which may never come: a task
    /// does not poll the futures of `buffer_unordered` while it handles one result.
    pub async fn run_call<T>(self: &Arc<Self>, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        // Most calls in a directory end here, without an allocation.
        let first_poll = self.begin_call();
        if let Poll::Ready(output) = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await {
            return output;
        }
        drop(first_poll);

        let wait = EndsWait(Arc::default());
        let waker = Waker::from(Arc::clone(&wait.0));
        poll_fn(|context| {
            let _polled = self.begin_call();
            *lock(&wait.0.0) = Some((self.begin_call(), context.waker().clone()));
            work.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }

    /// Records the caller of each call from now on. `current_task` returns 0 outside of a task.
    pub fn track_callers(&self, current_task: fn() -> u64) {
        self.current_task.get_or_init(|| current_task);
        self.touch();
    }

    /// Whether a wait of the caller would stop the thread or the task that has made the holder's last call.
    pub fn is_of_caller(&self, style: CallStyle) -> bool {
        let task = self.current_task.get().map_or(NO_TASK, |current_task| current_task());
        let is_same_task = self.task.load(Relaxed) == task;
        let is_same_thread = self.thread.load(Relaxed) == thread_number();
        if is_same_thread {
            is_same_task || style == CallStyle::Blocking
        } else {
            // A task can move to another thread. Two threads without a task are different callers.
            is_same_task && task != NO_TASK
        }
    }

    /// Marks the lock as lost. This wakes nobody, because a queue calls it under its mutex.
    pub(crate) fn lose(&self) {
        self.is_lost.store(true, SeqCst);
    }

    /// Records that the transaction or its store has ended. Its open ranges no longer depend on the lock.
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

    /// Whether the holder may go on, which is so unless `is_lost`. If the queue is in another
    /// process and its last confirmation has run out, this counts as a call, and is pending until a renewal
    /// has been answered.
    #[inline]
    pub fn poll_held(&self, context: &Context<'_>) -> Poll<bool> {
        if let Some(confirmation) = self.confirmation.get() {
            let mut confirmation = lock(confirmation);
            let needs_renewal = !self.is_over() && Instant::now() >= confirmation.until;
            if needs_renewal {
                let is_registered = confirmation.wakers.iter().any(|waker| waker.will_wake(context.waker()));
                if !is_registered {
                    confirmation.wakers.push(context.waker().clone());
                }
                // Only a renewal that reports a call extends the confirmation.
                self.touch();
                return Poll::Pending;
            }
        }
        Poll::Ready(!self.is_lost())
    }

    /// Whether the holder may go on. After a long pause, this waits for a renewal; see [`Lease::poll_held`].
    pub async fn is_held(&self) -> bool {
        poll_fn(|context| self.poll_held(context)).await
    }

    /// Lets the holder go on until this time, and wakes the calls that wait for a renewal. The first call
    /// marks the lease as one whose queue is in another process.
    fn confirm(&self, until: Instant) {
        let new_confirmation = || Confirmation { until, wakers: Vec::new() };
        let confirmation = self.confirmation.get_or_init(|| Mutex::new(new_confirmation()));
        let previous = std::mem::replace(&mut *lock(confirmation), new_confirmation());
        for waker in previous.wakers {
            waker.wake();
        }
    }
}

/// A running call of a holder; see [`Lease::begin_call`].
#[derive(Debug)]
pub struct Call(Arc<Lease>);

impl Drop for Call {
    fn drop(&mut self) {
        self.0.touch();
        self.0.running_calls.fetch_sub(1, Relaxed);
    }
}

/// The waker of a call that waits for an event. A wake ends the [`Call`], and goes on to the task.
#[derive(Default)]
struct EventWait(Mutex<Option<(Call, Waker)>>);

impl Wake for EventWait {
    fn wake(self: Arc<Self>) {
        let waiting = lock(&self.0).take();
        if let Some((_call, task)) = waiting {
            task.wake();
        }
    }
}

/// Ends the wait with its future, because clones of the waker may outlive that future.
struct EndsWait(Arc<EventWait>);

impl Drop for EndsWait {
    fn drop(&mut self) {
        lock(&self.0.0).take();
    }
}

/// Measures how long a holder has been idle.
#[derive(Debug)]
pub struct Observer {
    lease: Arc<Lease>,
    /// The lease's counter of calls when the observer last read it.
    calls: u64,
    /// When the observer last saw that counter change. `CALL_TIME_MAX` counts from here.
    called_at: Instant,
    /// When the observer last saw the counter change, or saw a running call. The idle time counts from here.
    active_at: Instant,
}

impl Observer {
    /// An observer that counts the idle time from `now` on.
    pub fn new(lease: &Arc<Lease>, now: Instant) -> Self {
        Self { lease: Arc::clone(lease), calls: lease.calls.load(Relaxed), called_at: now, active_at: now }
    }

    /// The observed lease.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// How long the holder has been idle. Zero if the holder has been active since this method was last
    /// called.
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

/// The holder's side of a lock whose queue is in another process.
///
/// The owner calls [`Renewals::confirm`] when the lock is granted. For each renewal it then calls
/// [`Renewals::begin`], sends the request, and calls [`Renewals::confirm`] if the lock still holds. If this
/// value is dropped after the first confirmation, the lock counts as lost.
#[derive(Debug)]
pub struct Renewals {
    observer: Observer,
    /// How long the queue lets the holder be idle.
    length: Duration,
    /// When the current request began. `None` if it reports no call of the holder, or has been confirmed.
    sent_at: Option<Instant>,
    /// The queue does not take the holder for idle before this time. `None` until the lock is granted.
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
        let has_new_call = self.observer.idle_time(now).is_zero();
        // The previous report may not have arrived, so this renewal repeats it.
        let has_unconfirmed_call = self.sent_at.is_some();
        let is_active = has_new_call || has_unconfirmed_call;
        self.sent_at = is_active.then_some(now);
        is_active
    }

    /// Records that the queue has granted the lock, or still has it.
    pub fn confirm(&mut self) {
        // A renewal that reports no call does not restart the idle time in the queue.
        let Some(sent_at) = self.sent_at.take() else { return };
        // The queue counts from the arrival of the request, so counting from its start is on the safe side.
        let until = sent_at + self.length;
        self.confirmed_until = Some(until);
        self.observer.lease.confirm(until);
    }

    /// Whether the last confirmation still lasts, so that the queue cannot have taken the holder for idle
    /// yet.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f39_a_call_is_no_activity_from_its_wake_to_its_next_poll() {
        let lease = Lease::new(String::new());
        let mut now = Instant::now();
        let mut observer = Observer::new(&lease, now);
        let mut is_idle_for_a_second = || {
            observer.idle_time(now);
            now += Duration::from_secs(1);
            !observer.idle_time(now).is_zero()
        };
        let event = Mutex::new(None);
        let work = poll_fn(|context| {
            *lock(&event) = Some(context.waker().clone());
            Poll::<()>::Pending
        });
        let mut call = Box::pin(lease.run_call(work));
        let mut context = Context::from_waker(Waker::noop());

        assert!(call.as_mut().poll(&mut context).is_pending());
        assert!(!is_idle_for_a_second(), "the call waits for its event");
        lock(&event).take().unwrap().wake();
        assert!(is_idle_for_a_second(), "nobody polls the call");
        assert!(call.as_mut().poll(&mut context).is_pending());
        assert!(!is_idle_for_a_second(), "the call waits again");
        drop(call);
        assert!(is_idle_for_a_second(), "only the waker is left of the call");
    }
}
