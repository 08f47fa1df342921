//! `TableClock`: the clock with which SlateDB stamps rows, tables and compactions.
//!
//! SlateDB refuses a stamp that is older than a stored one. So this clock jumps past the stamps of earlier writers,
//! and runs on from there.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::BoxFuture;
use slatedb::VersionedManifest;
use slatedb_common::clock::{DefaultSystemClock, SystemClock, SystemClockTicker};

#[derive(Debug, Default)]
pub(super) struct TableClock {
    machine: DefaultSystemClock,
    lead_ms: AtomicI64,
}

impl TableClock {
    /// Advances to a time in milliseconds since 1970, unless the clock is later already.
    pub(super) fn reach(&self, time_ms: i64) {
        self.lead_ms
            .fetch_max(time_ms.saturating_sub(self.machine.now().timestamp_millis()), Ordering::Relaxed);
    }

    /// Advances to the stamps in `manifest`.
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
        let lead = TimeDelta::milliseconds(self.lead_ms.load(Ordering::Relaxed));
        self.machine.now().checked_add_signed(lead).unwrap_or(DateTime::<Utc>::MAX_UTC)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.machine.sleep(duration)
    }

    fn ticker(&self, duration: Duration) -> SystemClockTicker<'_> {
        self.machine.ticker(duration)
    }
}
