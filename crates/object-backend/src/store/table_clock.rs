//! `TableClock`: the clock with which SlateDB stamps rows, tables, compactions and checkpoints.
//!
//! SlateDB refuses a stamp that is older than a stored one. So this clock jumps past the stamps of earlier writers,
//! and runs on from there.
//!
//! Invariants: it never runs backwards. It is never behind the wall clock, by which the garbage collector expires
//! checkpoints.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::BoxFuture;
use slatedb::VersionedManifest;
use slatedb_common::clock::{DefaultSystemClock, SystemClock, SystemClockTicker};

#[derive(Debug, Default)]
pub(super) struct TableClock {
    /// Reads the wall clock only once, and stands still while the machine is suspended.
    monotonic: DefaultSystemClock,
    lead_ms: AtomicI64,
}

impl TableClock {
    /// Advances to a time in milliseconds since 1970, unless the clock is later already.
    pub(super) fn reach(&self, time_ms: i64) {
        self.lead_ms
            .fetch_max(time_ms.saturating_sub(self.monotonic.now().timestamp_millis()), Ordering::Relaxed);
    }

    pub(super) fn reach_manifest(&self, manifest: &VersionedManifest) {
        self.reach(manifest.last_l0_clock_tick());
        let tables = manifest.all_sst_views().flat_map(|view| [view.id, view.sst.id.value()]);
        for id in tables.chain(manifest.last_compacted_l0_sst_view_id()) {
            self.reach(id.timestamp_ms().cast_signed());
        }
    }
}

impl SystemClock for TableClock {
    fn now(&self) -> DateTime<Utc> {
        let wall = Utc::now();
        let lag = wall - self.monotonic.now();
        self.lead_ms.fetch_max(lag.num_milliseconds(), Ordering::Relaxed);
        let lead = TimeDelta::milliseconds(self.lead_ms.load(Ordering::Relaxed));
        self.monotonic.now().checked_add_signed(lead).unwrap_or(DateTime::<Utc>::MAX_UTC)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.monotonic.sleep(duration)
    }

    fn ticker(&self, duration: Duration) -> SystemClockTicker<'_> {
        self.monotonic.ticker(duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clock stayed behind by the length of a suspension. After a long one, each new checkpoint had expired
    /// already, and protected no table. Tokio's paused time stands still, as it does in a suspension.
    #[tokio::test(start_paused = true)]
    async fn f17_the_clock_of_checkpoints_catches_up_after_a_suspension() {
        let clock = TableClock::default();
        std::thread::sleep(Duration::from_millis(20));
        let resumed = Utc::now();
        let lag = resumed - clock.now();
        assert!(lag <= TimeDelta::milliseconds(1), "{lag}");
    }
}
