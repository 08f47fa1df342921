//! The marker task: it records the durable watermark, expiries and settings in the log.
//!
//! A *sync marker* is a frame without entries. It records the store time and how far the log has been synced,
//! when no later commit does so. The task works in three phases:
//!
//! 1. It sleeps until the store changes, or a key expires.
//! 2. It *ticks* every 100 ms, in rounds of ten ticks. Each tick writes a sync marker if one is due. The last
//!    tick of a round also records expiries and settings.
//! 3. If the last tick of a round finds no change, the task sleeps again. Otherwise a new round begins.
//!
//! A tick that finds a change also wakes the merger and the compactor. So a commit fires only one trigger.
//!
//! Invariant: the task sleeps only after it has recorded everything without an error.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::delay::{self, NextRun, SECOND};
use crate::env::Trigger;
use crate::maintenance::tasks::{Expiries, Maintenance};
use crate::numbers::LogOffset;
use crate::state::store_state::StoreState;
use crate::write::settings::RECORDING;

/// How often to check whether a sync marker is due. A marker follows each synced group within this time.
const TICK: Duration = Duration::from_millis(100);
/// The ticks in a round, which make one second.
const ROUND_TICKS: u32 = 10;

#[derive(Debug)]
pub(super) struct Marker {
    /// The ticks until the end of the round. Zero while the task sleeps.
    ticks_left: u32,
    /// The end of the log when the task last checked that the log exists.
    checked_tail: LogOffset,
}

impl Marker {
    pub(super) fn new(state: &StoreState) -> Self {
        Self { ticks_left: 0, checked_tail: state.published.tail() }
    }

    /// The events that wake this task.
    pub(super) fn triggers(state: &StoreState) -> [&Trigger; 3] {
        [&state.changed, &state.time.jumped, &state.wakeups.watched_changed]
    }

    /// One run of the task. Returns the delay until the next run.
    pub(super) fn run(&mut self, maintenance: &Maintenance) -> Option<Duration> {
        let state = &maintenance.state;
        state.note_expiries();
        // The `map` of an array is eager, so every trigger is cleared.
        let has_changed = Self::triggers(state).map(Trigger::take).contains(&true);
        let was_asleep = self.ticks_left == 0;
        if has_changed && was_asleep {
            // The change is left to the first tick, because the next commit may make a marker unnecessary.
            state.changed.fire();
            // Expiries do not wait for a whole round.
            let has_expiries = state.expiry_seen.load(Ordering::Acquire);
            self.ticks_left = if has_expiries { 1 } else { ROUND_TICKS };
            return Some(TICK);
        }

        if has_changed {
            state.index.merge_may_be_due.fire();
            maintenance.compaction_may_be_due.fire();
        }
        self.ticks_left = self.ticks_left.saturating_sub(1);
        let is_last_tick = self.ticks_left == 0;
        // Only the marker of the last tick records expiries.
        let expiries = if is_last_tick { Expiries::Record } else { Expiries::Postpone };
        let marked = maintenance.write_sync_marker_if_due(expiries);
        let is_marked = state.background_errors.succeeded("writing a sync marker", marked);
        if !is_last_tick {
            return Some(TICK);
        }

        let are_settings_recorded = self.record_and_check(maintenance);
        let is_done = are_settings_recorded && is_marked && !has_changed;
        if is_done {
            // Arming fails if a trigger has fired during this run.
            let is_armed = Self::triggers(state).into_iter().all(Trigger::arm);
            if is_armed {
                // An idle store does not need the file that was allocated for its next segment.
                maintenance.committer.cancel_next_file();
                return Some(sleep_time(state));
            }
        }
        self.ticks_left = ROUND_TICKS;
        Some(TICK)
    }

    /// Records the settings, and checks that the log exists. Returns whether the settings are recorded.
    fn record_and_check(&mut self, maintenance: &Maintenance) -> bool {
        let state = &maintenance.state;
        let is_recorded =
            state.background_errors.succeeded(RECORDING, maintenance.committer.record_settings());
        // Commits without a sync do not notice that the directory was removed.
        let tail = state.published.tail();
        if tail != self.checked_tail {
            self.checked_tail = tail;
            state.background_errors.record("checking that the log exists", maintenance.check_not_removed());
        }
        is_recorded
    }
}

/// How long the task may sleep: until the next key expires, or until the next periodic check of an idle
/// store.
fn sleep_time(state: &StoreState) -> Duration {
    let mut next = NextRun::idle();
    let now = state.time.now();
    // `next_deadline` would otherwise remove the keys that have just expired without reporting them.
    state.note_expiries_at(now);
    let next_deadline = state.index.next_deadline(now);
    if let Some(delay) = next_deadline.and_then(|deadline| delay::until(state, deadline)) {
        next.within(delay.max(TICK));
        // A watch learns of an expiry within a second, even if the wall clock jumps and no read notices it.
        if state.wakeups.has_watches() {
            next.within(delay::until_multiple_of(SECOND));
        }
    }
    next.delay()
}
