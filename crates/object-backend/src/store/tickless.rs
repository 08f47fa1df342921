//! `Tickless`: a clock for SlateDB that never starts periodic work.
//!
//! A reader looks for new commits at every tick, and at once for the first time. With this clock it
//! stays at the commit that it found when it opened.

use std::time::Duration;

use chrono::{DateTime, Utc};
use futures_util::future::BoxFuture;
use slatedb_common::clock::{DefaultSystemClock, SystemClock, SystemClockTicker};

/// The clock of the machine, without ticks. Retries still sleep by it.
#[derive(Debug, Default)]
pub(super) struct Tickless(DefaultSystemClock);

impl SystemClock for Tickless {
    fn now(&self) -> DateTime<Utc> {
        self.0.now()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.0.sleep(duration)
    }

    fn ticker(&self, duration: Duration) -> SystemClockTicker<'_> {
        Stopped.ticker(duration)
    }
}

#[derive(Debug)]
struct Stopped;

impl SystemClock for Stopped {
    fn now(&self) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn ticker(&self, duration: Duration) -> SystemClockTicker<'_> {
        SystemClockTicker::new(self, duration)
    }
}
