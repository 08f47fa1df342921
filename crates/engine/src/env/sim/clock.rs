//! A clock that only the test advances.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::env::Clock;

/// Wall and monotonic time in nanoseconds. Clones share the clock.
#[derive(Clone, Debug)]
pub struct SimClock {
    now: Arc<Now>,
}

#[derive(Debug)]
struct Now {
    wall_ns: AtomicU64,
    monotonic_ns: AtomicU64,
}

impl SimClock {
    /// A clock with the wall time `wall_ns` (nanoseconds since 1970) and the monotonic time 0.
    pub fn new(wall_ns: u64) -> Self {
        Self { now: Arc::new(Now { wall_ns: AtomicU64::new(wall_ns), monotonic_ns: AtomicU64::new(0) }) }
    }

    /// Advances both clocks by `ns` nanoseconds. They stop at the greatest 64-bit number.
    pub fn advance(&self, ns: u64) {
        for clock in [&self.now.wall_ns, &self.now.monotonic_ns] {
            clock.store(clock.load(Ordering::SeqCst).saturating_add(ns), Ordering::SeqCst);
        }
    }

    /// Sets only the wall clock, forwards or backwards, like an administrator or NTP.
    pub fn set_wall(&self, wall_ns: u64) {
        self.now.wall_ns.store(wall_ns, Ordering::SeqCst);
    }

    /// Restarts the monotonic clock at `monotonic_ns`, like a reboot. Not while a store is open.
    pub fn set_monotonic(&self, monotonic_ns: u64) {
        self.now.monotonic_ns.store(monotonic_ns, Ordering::SeqCst);
    }
}

impl Clock for SimClock {
    fn wall_ns(&self) -> u64 {
        self.now.wall_ns.load(Ordering::SeqCst)
    }

    fn monotonic_ns(&self) -> u64 {
        self.now.monotonic_ns.load(Ordering::SeqCst)
    }

    /// Returns at once, after advancing both clocks.
    fn sleep(&self, time: Duration) {
        self.advance(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }
}
