//! Timers with the interface of Tokio's, on the clock of the caller's machine. Outside a simulation they wait
//! for Tokio's.

use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;

use super::executor::{TimerId, cancel_timer, here, is_running, process, set_timer, time_ns};
use crate::env::real;

/// The zero of simulated clocks. It lies far ahead, so that a deadline from the real clock fails at once.
static ZERO: LazyLock<Instant> = LazyLock::new(|| real::now() + Duration::from_secs(1 << 28));

pub(crate) fn now() -> Instant {
    process().map_or_else(real::now, |process| *ZERO + Duration::from_nanos(process.clock.read().awake_ns))
}

#[derive(Debug)]
pub(crate) struct Sleep {
    end: End,
    timer: Option<TimerId>,
}

#[derive(Debug)]
enum End {
    Real(Pin<Box<tokio::time::Sleep>>),
    Local { awake_ns: u64 },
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
        let end_ns = match &mut self.end {
            End::Real(sleep) => return sleep.poll_unpin(context),
            End::Local { awake_ns } => here().clock.true_ns(*awake_ns),
            End::True { time_ns } => *time_ns,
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
    Sleep { end: End::True { time_ns: time_ns() + duration_ns }, timer: None }
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    sleep_until(now() + duration)
}

pub(super) fn sleep_until(deadline: Instant) -> Sleep {
    let end = match is_running() {
        true => End::Local { awake_ns: u64::try_from((deadline - *ZERO).as_nanos()).unwrap_or(u64::MAX) },
        false => End::Real(Box::pin(tokio::time::sleep_until(deadline))),
    };
    Sleep { end, timer: None }
}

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
            Self::Simulated { next, .. } => next.poll_unpin(context).map(|()| self.reset()),
        }
    }

    pub(crate) fn reset(&mut self) {
        match self {
            Self::Real(ticks) => ticks.reset(),
            Self::Simulated { period, next } => *next = sleep(*period),
        }
    }
}
