//! Gives openraft the tasks, timers and random numbers of the simulation.
//!
//! All unit tests use this runtime, so that their program holds openraft's generic code only once. On a
//! thread without a simulation (`is_running` is false), each call therefore falls back to real tasks, timers
//! and randomness. Channels and mutexes are always those of the real runtime.

use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::executor::{below, is_running};
use super::{tasks, timers};
use crate::env::real::RaftRuntime as Real;
use crate::random;

/// The runtime of openraft in unit tests. The real runtime inside serves only `block_on`.
#[derive(Debug)]
pub(crate) struct RaftRuntime(Real);

impl AsyncRuntime for RaftRuntime {
    type JoinError = <Real as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Real as AsyncRuntime>::JoinHandle<T>;
    type Sleep = timers::Sleep;
    type Instant = Instant;
    type TimeoutError = timers::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = timers::Timeout<T>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <Real as AsyncRuntime>::Mpsc;
    type Watch = <Real as AsyncRuntime>::Watch;
    type Oneshot = <Real as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Real as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        if is_running() { Box::pin(tasks::spawn(future)) } else { Real::spawn(future) }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        timers::sleep(duration)
    }

    fn sleep_until(deadline: Instant) -> Self::Sleep {
        timers::sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        timers::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        timers::timeout_at(deadline.0, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic
    }

    fn thread_rng() -> SmallRng {
        // In a simulation, the seed of the run decides the random numbers of openraft too.
        let seed = if is_running() { below(u64::MAX) } else { random::number().unwrap() };
        SmallRng::seed_from_u64(seed)
    }

    fn new(threads: usize) -> Self {
        Self(Real::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

/// Tokio's `Instant`, except that `now` reads the clock of the caller's simulated machine. The operators only
/// pass through, because openraft requires them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(tokio::time::Instant);

impl openraft::Instant for Instant {
    fn now() -> Self {
        Self(timers::now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}
