//! Timers with the interface of Tokio's. In unit tests the node and openraft use them. Outside a simulation
//! they are Tokio's own timers.
//!
//! A simulation has two kinds of time:
//!
//! - *True time* is the time of the executor. Faults, clients and checks wait in it, with `pass`.
//! - *Awake time* is the time on the clock of one machine. That clock may drift, and stops while the machine
//!   is suspended. `now`, `sleep`, `timeout` and `interval` use the awake time of the caller's machine.

use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;

use super::executor::{TimerId, cancel_timer, here, is_running, process, set_timer, time_ns};
use crate::env::real;

/// The instant at which a simulated clock shows zero. It lies about eight years ahead, so that a deadline
/// that wrongly comes from the real clock fails at once.
static ZERO: LazyLock<Instant> = LazyLock::new(|| real::now() + Duration::from_secs(1 << 28));

pub(crate) fn now() -> Instant {
    match process() {
        Some(process) => *ZERO + Duration::from_nanos(process.clock.read().awake_ns),
        None => real::now(),
    }
}

/// A future that is ready at its deadline.
#[derive(Debug)]
pub(crate) struct Sleep {
    deadline: Deadline,
    /// The executor's timer from the last poll.
    timer: Option<TimerId>,
}

#[derive(Debug)]
enum Deadline {
    /// Outside a simulation, Tokio keeps the deadline.
    Real(Pin<Box<tokio::time::Sleep>>),
    /// An awake time of the machine that polls the sleep.
    Local { awake_ns: u64 },
    /// A true time.
    True { time_ns: u64 },
}

impl Sleep {
    fn cancel(&mut self) {
        if let Some(timer) = self.timer.take() {
            cancel_timer(timer);
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // Each poll converts an awake time anew, because a suspension since the last poll moves it to a later
        // true time.
        let end_ns = match &mut self.deadline {
            Deadline::Real(sleep) => return sleep.poll_unpin(context),
            Deadline::Local { awake_ns } => here().clock.true_ns(*awake_ns),
            Deadline::True { time_ns } => *time_ns,
        };
        self.cancel();
        if end_ns <= time_ns() {
            return Poll::Ready(());
        }
        self.timer = Some(set_timer(end_ns, context.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Lets true time pass.
pub(super) fn pass(duration_ns: u64) -> Sleep {
    Sleep { deadline: Deadline::True { time_ns: time_ns() + duration_ns }, timer: None }
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    sleep_until(now() + duration)
}

pub(super) fn sleep_until(deadline: Instant) -> Sleep {
    if !is_running() {
        return Sleep { deadline: Deadline::Real(Box::pin(tokio::time::sleep_until(deadline))), timer: None };
    }
    let awake_ns = u64::try_from((deadline - *ZERO).as_nanos()).unwrap_or(u64::MAX);
    Sleep { deadline: Deadline::Local { awake_ns }, timer: None }
}

/// A future with the result of `work`, or with `Elapsed` if `limit` ends first.
pub(crate) struct Timeout<F> {
    work: Pin<Box<F>>,
    limit: Sleep,
}

#[derive(Debug, thiserror::Error)]
#[error("the deadline has passed")]
pub(crate) struct Elapsed;

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.work.poll_unpin(context) {
            Poll::Ready(result) => Poll::Ready(Ok(result)),
            Poll::Pending => self.limit.poll_unpin(context).map(|()| Err(Elapsed)),
        }
    }
}

pub(crate) fn timeout<F: Future>(duration: Duration, work: F) -> Timeout<F> {
    timeout_at(now() + duration, work)
}

pub(crate) fn timeout_at<F: Future>(deadline: Instant, work: F) -> Timeout<F> {
    Timeout { work: Box::pin(work), limit: sleep_until(deadline) }
}

/// Ticks at once, and then one period after each tick.
#[derive(Debug)]
pub(crate) enum Interval {
    Real(real::Interval),
    Simulated { period: Duration, next: Sleep },
}

pub(crate) fn interval(period: Duration) -> Interval {
    if is_running() {
        Interval::Simulated { period, next: pass(0) }
    } else {
        Interval::Real(real::interval(period))
    }
}

impl Interval {
    pub(crate) async fn tick(&mut self) {
        std::future::poll_fn(|context| self.poll_tick(context)).await;
    }

    pub(crate) fn poll_tick(&mut self, context: &mut Context<'_>) -> Poll<()> {
        match self {
            Self::Real(ticks) => ticks.poll_tick(context).map(drop),
            Self::Simulated { next, .. } => {
                ready!(next.poll_unpin(context));
                self.reset();
                Poll::Ready(())
            }
        }
    }

    /// Moves the next tick to one period from now.
    pub(crate) fn reset(&mut self) {
        match self {
            Self::Real(ticks) => ticks.reset(),
            Self::Simulated { period, next } => *next = sleep(*period),
        }
    }
}
