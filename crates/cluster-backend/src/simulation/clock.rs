//! The clocks of a simulated machine. They drift, the wall clock jumps, and a suspension stops the timers.

use std::cell::Cell;

use super::executor::{here, time_ns};
use crate::clock::Reading;

/// The true time of day at the start of a run.
const START_NS: u64 = 1_800_000_000_000_000_000;

#[derive(Clone)]
pub(crate) struct Clock {
    /// The speed; 1,000 is right.
    per_mille: u64,
    pub(super) wall_error_ns: Cell<i64>,
    /// The true duration of all suspensions, including all of a present one.
    pub(super) suspended_ns: Cell<u64>,
}

impl Clock {
    pub(super) fn new(per_mille: u64) -> Self {
        Self { per_mille, wall_error_ns: Cell::new(0), suspended_ns: Cell::new(0) }
    }

    pub(crate) fn read(&self) -> Reading {
        let running_ns = time_ns() * self.per_mille / 1_000;
        Reading {
            wall_ns: (START_NS + running_ns).saturating_add_signed(self.wall_error_ns.get()),
            running_ns,
            awake_ns: time_ns().saturating_sub(self.suspended_ns.get()) * self.per_mille / 1_000,
        }
    }

    /// The true time at which the clock of the timers shows `awake_ns`, without a further suspension.
    pub(super) fn true_ns(&self, awake_ns: u64) -> u64 {
        awake_ns.saturating_mul(1_000).div_ceil(self.per_mille) + self.suspended_ns.get()
    }
}

/// The clock of the caller's machine, for the engine.
#[derive(Debug)]
pub(super) struct EngineClock;

impl pentad_engine::env::Clock for EngineClock {
    fn wall_ns(&self) -> u64 {
        here().clock.read().wall_ns
    }

    fn monotonic_ns(&self) -> u64 {
        here().clock.read().running_ns
    }
}
