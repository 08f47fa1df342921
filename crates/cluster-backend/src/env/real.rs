//! The real environment: Tokio, tonic and the operating system.

use std::time::Duration;

use pentad_engine::env::Environment;
pub(crate) use pentad_server::host::spawn;
pub(crate) use tokio::task::{JoinHandle, spawn_blocking};
pub(crate) use tokio::time::Interval;
use tokio::time::{Instant, MissedTickBehavior};
#[cfg(not(test))]
pub(crate) use tokio::time::{sleep, timeout, timeout_at};
pub(crate) use tonic::transport::Channel;

pub(crate) use super::raft_runtime::RaftRuntime;

/// The time of timers and leases. It stands still while the machine is suspended.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Ticks at once and then every `period`. A late tick delays the following ones.
pub(crate) fn interval(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// The disk, the clock and the randomness of the machine.
pub(crate) fn environment() -> Environment {
    Environment::real()
}
