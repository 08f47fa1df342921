//! The marker task: it records the durable watermark, expiries and settings.
//!
//! Every change of the store wakes this task, which then wakes the merger and the compactor. So a commit fires
//! only one trigger. The task ticks while the store changes, and then sleeps until the next expiry.
//!
//! Invariant: the task sleeps only after it has recorded everything without an error.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::delay::{self, NextRun, SECOND};
use crate::env::Trigger;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::LogOffset;
use crate::state::store_state::StoreState;
use crate::write::settings::RECORDING;

/// How often to check whether a sync marker is due. A marker follows each synced group within this time.
const TICK: Duration = Duration::from_millis(100);
/// Expiries and settings are recorded once in this many ticks, which is one second.
const RECORD_TICKS: u32 = 10;

/// The state of the marker task.
#[derive(Debug)]
pub(super) struct Marker {
    /// The ticks until expiries and settings are recorded. Zero while the task sleeps.
    ticks_left: u32,
    /// The end of the log when the task last checked that the log exists.
    checked: LogOffset,
}

impl Marker {
    pub(super) fn new(state: &StoreState) -> Self {
        Self { ticks_left: 0, checked: state.published.tail() }
    }

    /// The events that wake this task.
    pub(super) fn triggers(state: &StoreState) -> [&Trigger; 3] {
        [&state.changed, &state.time.jumped, &state.wakeups.watched_changed]
    }

    pub(super) fn run(&mut self, maintenance: &Maintenance) -> Option<Duration> {
        let state = &maintenance.state;
        state.note_expiries();
        let has_changed = Self::triggers(state).map(Trigger::take).contains(&true);
        if has_changed && self.ticks_left == 0 {
            // The change waits for the first tick, because the next commit may make a marker unnecessary.
            state.changed.fire();
            self.ticks_left = if state.expiry_seen.load(Ordering::Acquire) { 1 } else { RECORD_TICKS };
            return Some(TICK);
        }
        if has_changed {
            state.index.merge_may_be_due.fire();
            maintenance.compaction_may_be_due.fire();
        }
        self.ticks_left = self.ticks_left.saturating_sub(1);
        let marked = maintenance.write_sync_marker_if_due(self.ticks_left == 0);
        let is_marked = state.background_errors.succeeded("writing a sync marker", marked);
        if self.ticks_left > 0 {
            return Some(TICK);
        }
        let is_recorded = self.record_and_check(maintenance);
        let is_done = is_recorded && is_marked && !has_changed;
        if is_done && Self::triggers(state).into_iter().all(Trigger::arm) {
            maintenance.committer.cancel_next_file();
            return Some(sleep_time(state));
        }
        self.ticks_left = RECORD_TICKS;
        Some(TICK)
    }

    /// Records the settings, and checks that the log exists. Returns whether the settings are recorded.
    fn record_and_check(&mut self, maintenance: &Maintenance) -> bool {
        let state = &maintenance.state;
        let is_recorded =
            state.background_errors.succeeded(RECORDING, maintenance.committer.record_settings());
        // Commits without a sync do not notice that the directory was removed.
        let tail = state.published.tail();
        if tail != self.checked {
            self.checked = tail;
            state.background_errors.record("checking that the log exists", maintenance.check_not_removed());
        }
        is_recorded
    }
}

fn sleep_time(state: &StoreState) -> Duration {
    let mut next = NextRun::idle();
    let now = state.time.now();
    // Otherwise the index would reap these keys without a report.
    state.note_expiries_at(now);
    if let Some(delay) = state.index.next_deadline(now).and_then(|deadline| delay::until(state, deadline)) {
        next.within(delay.max(TICK));
        // A watch learns of an expiry within a second, even if the wall clock jumps and no read notices it.
        if state.wakeups.has_watches() {
            next.within(delay::until_multiple_of(SECOND));
        }
    }
    next.delay()
}
