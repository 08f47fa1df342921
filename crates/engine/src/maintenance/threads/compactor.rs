//! The compactor task: it sweeps, compacts, sorts, writes checkpoints, and keeps the disk reserve.
//!
//! While the store changes, the task runs every 200 ms. Each run first checks how far the log has grown:
//!
//! - The store is *idle* after two checks without any write. It then tolerates less garbage.
//! - The store is *quiet* after ten checks with few or no writes. It then also sorts cold segments, maps the
//!   runs of the index from the checkpoint, and moves segments into huge pages.
//!
//! The run then takes the steps of `Compactor::run_steps`, unless another thread holds the compaction lock.
//! Each step may ask for an early next run with [`NextRun::within`]. If none does and the store is idle and
//! quiet, the task arms its triggers, and *sleeps* until an event or a timer wakes it. Even then
//! `Compactor::run` returns a delay, of at most a minute, so that the task goes on checking the reserve.
//!
//! Invariant: the task sleeps only after a run in a quiet store has found no work.

use std::sync::TryLockError;
use std::time::Duration;

use super::StopSignal;
use super::delay::{self, NextRun, SECOND};
use crate::env::{Lane, Uptime};
use crate::error::{ErrorKind, Result};
use crate::log::reserve::SEGMENTS_LEFT;
use crate::maintenance::compaction::GarbageLimit;
use crate::maintenance::tasks::Maintenance;
use crate::maintenance::warm_up::MapProgress;
use crate::numbers::LogOffset;
use crate::state::store_state::StoreState;

/// How often to check a store that changes.
const PERIOD: Duration = Duration::from_millis(200);
/// How often an idle store checks its reserve while the disk has little free space.
const LOW_SPACE_PERIOD: Duration = Duration::from_secs(5);
/// After this many checks without a write, the store counts as idle.
const IDLE_CHECKS: u32 = 2;
/// After this many checks with few writes, about two seconds, cold segments are sorted and written segments
/// move into huge pages.
const QUIET_CHECKS: u32 = 10;

#[derive(Debug)]
pub(super) struct Compactor {
    /// The end of the log at the last check.
    last_tail: LogOffset,
    /// The uptime at the last check that found a write, or at the last renewal of the checkpoint.
    idle_since: Duration,
    /// How many checks in a row have found no write.
    idle_checks: u32,
    /// How many checks in a row have found few or no writes. A sort resets the count.
    quiet_checks: u32,
    /// How far the segments have been moved into huge pages.
    huge_pages: MapProgress,
}

impl Compactor {
    pub(super) fn new(state: &StoreState) -> Self {
        Self {
            last_tail: state.published.tail(),
            idle_since: Uptime::now().awake,
            idle_checks: 0,
            quiet_checks: 0,
            huge_pages: MapProgress::default(),
        }
    }

    /// One run of the task. Returns the delay until the next run, or `None` if the store takes no more
    /// writes.
    pub(super) fn run(&mut self, maintenance: &Maintenance, stop: &StopSignal) -> Option<Duration> {
        let state = &maintenance.state;
        let may_be_due = &maintenance.compaction_may_be_due;
        let oldest_released = &state.pins.oldest_released;
        let has_changed = may_be_due.take();
        oldest_released.take();
        // The task waits for the release of a view only if one is pinned now. A view that is pinned later can
        // hold back only later garbage, and the commit that makes this garbage wakes the task. So reads alone
        // never wake the task.
        let has_pinned_views = state.pins.count() > 0;
        self.count_check(maintenance);
        match state.compaction_lock.try_lock() {
            // A backup can hold the lock for long, and other stores need this thread.
            Err(TryLockError::WouldBlock) => {
                maintenance.end_write_delay();
                return Some(PERIOD);
            }
            // The binding holds the lock. A close waits for it, so no other process can have opened the
            // directory while the reserve grows.
            _compacting => {
                state.lifecycle.check_writable().ok()?;
                // Other processes may be filling the disk, and a reserve cannot be taken once it is full.
                if let Some(context) = &maintenance.committer.context {
                    context.reserve.replenish();
                }
            }
        }

        let mut next = NextRun::idle();
        self.run_steps(maintenance, stop, &mut next);

        let is_settled = !has_changed && self.is_idle() && self.is_quiet();
        let has_work_soon = next.delay() <= PERIOD;
        // Arming fails if a trigger has fired during this run.
        let try_arm_triggers = || may_be_due.arm() && (!has_pinned_views || oldest_released.arm());
        let may_sleep = if is_settled && !has_work_soon { try_arm_triggers() } else { false };
        if may_sleep {
            add_deadlines(state, &mut next);
        } else {
            next.within(PERIOD);
        }
        Some(next.delay())
    }

    fn is_idle(&self) -> bool {
        self.idle_checks >= IDLE_CHECKS
    }

    fn is_quiet(&self) -> bool {
        self.quiet_checks >= QUIET_CHECKS
    }

    /// Compares the end of the log with that of the last check, and counts this check as idle, quiet or
    /// neither.
    fn count_check(&mut self, maintenance: &Maintenance) {
        let tail = maintenance.state.published.tail();
        self.idle_checks = if tail == self.last_tail { self.idle_checks.saturating_add(1) } else { 0 };
        let is_quiet = maintenance.is_quiet_since(self.last_tail);
        self.quiet_checks = if is_quiet { self.quiet_checks.saturating_add(1) } else { 0 };
        if tail != self.last_tail {
            self.last_tail = tail;
            self.idle_since = Uptime::now().awake;
        }
    }

    /// Does the work that is due, and notes in `next` when a step needs to run again.
    fn run_steps(&mut self, maintenance: &Maintenance, stop: &StopSignal, next: &mut NextRun) {
        let state = &maintenance.state;
        let limit = if self.is_idle() { GarbageLimit::Idle } else { GarbageLimit::Busy };
        let wait = |time| stop.pause(time);
        // These two values change when the steps below release old versions.
        let progress = || (state.index.oldest_snapshot().sequence, state.live_bytes());
        let progress_before = progress();

        // 1. Sweep, so that dropped and deleted entries count as garbage. Expiries come first, because
        // garbage collection would otherwise remove the expired keys without reporting them.
        state.note_expiries();
        maintenance.sweep_namespaces();
        maintenance.try_sweep_ranges();

        // 2. Compact.
        if state.options.auto_compact && maintenance.compaction_is_due(limit) {
            // Under constant writes a compaction may never end, so it yields its thread to waiting tasks.
            let must_yield =
                || stop.is_set() || (state.published.tail() != self.last_tail && Lane::Bulk.has_backlog());
            match maintenance.compact_garbage_until(limit, Some(&wait), &must_yield) {
                Err(error) if error.kind() == ErrorKind::Cancelled => return next.within(Duration::ZERO),
                compacted => record(state, "compacting", compacted, next),
            }
        }
        // A compaction that has yielded may no longer be due.
        maintenance.end_write_delay();
        if progress() != progress_before {
            // The next sweep may remove more, and the index may have dead records.
            next.within(PERIOD);
            state.index.merge_may_be_due.fire();
        }

        // 3. Sort cold segments. A sort resets the count of quiet checks, but step 6 still follows it.
        let is_quiet = self.is_quiet();
        if is_quiet {
            self.sort(maintenance, stop, next);
        }

        // 4. Write a checkpoint. `Ok(false)` means that none is due and no compaction is pending.
        match maintenance.checkpoint_if_due(limit) {
            Ok(false) if limit == GarbageLimit::Idle => self.renew_checkpoint(maintenance, next),
            Ok(false) => {}
            written => record(state, "writing a checkpoint", written, next),
        }

        // 5. Remove the files that other processes no longer pin. The end of such a pin, or of a backup's
        // hold on the log, causes no event, so the task polls.
        let has_pinned_files = state.log.catalog.remove_unpinned();
        if has_pinned_files || state.waits_for_backup() {
            next.within(SECOND);
        }

        // 6. Save memory by mapping the runs from the checkpoint, and move segments into huge pages.
        if is_quiet {
            maintenance.map_runs();
            if maintenance.checkpoints.unmapped().is_some() {
                next.within(SECOND);
            }
            let has_moved_all = maintenance.move_into_huge_pages(&mut self.huge_pages, &wait);
            if !has_moved_all {
                next.within(PERIOD);
            }
        }
    }

    /// Sorts cold segments by key, if enough of them need it.
    fn sort(&mut self, maintenance: &Maintenance, stop: &StopSignal, next: &mut NextRun) {
        let state = &maintenance.state;
        if let Some(time_left) = maintenance.time_until_sort() {
            return next.within(time_left.max(PERIOD));
        }
        if let Some(time_left) = maintenance.time_until_load_release() {
            next.within(time_left.max(PERIOD));
        }
        // Compactions and checkpoints wait for the sort, so the sort skips its pauses once the log has grown
        // by a segment.
        let is_late =
            || state.published.tail().0.saturating_sub(self.last_tail.0) > state.options.segment_bytes;
        let sorted = maintenance.sort_if_due(Some(&|time| is_late() || stop.pause(time)));
        let was_due = !matches!(sorted, Ok(false));
        if was_due {
            record(state, "sorting", sorted, next);
            self.quiet_checks = 0;
        }
    }

    /// Writes a checkpoint once the store has been idle for long enough, so that new readers replay no log.
    fn renew_checkpoint(&mut self, maintenance: &Maintenance, next: &mut NextRun) {
        let Some(delay) = maintenance.renewal_delay() else { return };
        if let Some(time_left) = (self.idle_since + delay).checked_sub(Uptime::now().awake) {
            return next.within(time_left);
        }
        record(&maintenance.state, "writing a checkpoint", maintenance.checkpoint(), next);
        self.idle_since = Uptime::now().awake;
    }
}

/// Records the result of a step for the statistics, and asks for another run. A success may make other work
/// due. A failure leaves the store unchanged or poisons it, and the step is retried after a second.
fn record<T>(state: &StoreState, work: &'static str, result: Result<T>, next: &mut NextRun) {
    let has_succeeded = state.background_errors.succeeded(work, result);
    next.within(if has_succeeded { PERIOD } else { SECOND });
}

/// Sets the timers of a sleeping task, for work that becomes due without an event.
fn add_deadlines(state: &StoreState, next: &mut NextRun) {
    // The oldest commit leaves `Retention::Age`. Without automatic compaction, only commits apply the
    // retention.
    if state.options.auto_compact
        && let Some(delay) = state.retention_deadline().and_then(|deadline| delay::until(state, deadline))
    {
        next.within(delay.max(PERIOD));
    }
    // A range delete can no longer be undone, so compaction may free its entries.
    if let Some(window) = state.undo_window() {
        next.within(window.time_left.max(PERIOD));
    }
    let table = state.log.segments.held();
    let framed = table.all().filter(|segment| segment.kind.has_frames());
    let longest_bytes = framed.map(|segment| segment.disk_bytes()).max().unwrap_or(0);
    // The reserve must grow when fewer than `SEGMENTS_LEFT` of the longest segments fit on the disk. The
    // frequent checks begin at twice that free space, so that the reserve grows in time.
    if state.log.reserve.free_bytes().is_some_and(|free| free < 2 * SEGMENTS_LEFT * longest_bytes) {
        next.within(delay::until_multiple_of(LOW_SPACE_PERIOD));
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::GarbageLimit;
    use crate::env::Environment;
    use crate::{ErrorKind, Options, Retention};

    /// A compaction that yields leaves garbage behind. If the store took that for garbage which compaction
    /// cannot free, the next compaction would not be due.
    #[test]
    fn a_compaction_that_yields_stays_due() {
        let options = Options::new().segment_bytes(64 << 10).retention(Retention::Commits(0));
        let environment = Environment { background: false, ..Environment::real() };
        let store = options.environment(environment).open_in_memory().unwrap();
        // Each key is written three times, so two thirds of the log, about a dozen segments, are garbage.
        for key in 0..100_u8 {
            for _ in 0..3 {
                store.put([key], vec![7; 4_000]).unwrap();
            }
        }

        let maintenance = &store.locked().maintenance;
        let limit = GarbageLimit::Busy;
        let yield_after_first_part = || true;
        let yielded = maintenance.compact_garbage_until(limit, None, &yield_after_first_part);
        assert_eq!(yielded.unwrap_err().kind(), ErrorKind::Cancelled);
        assert!(store.stats().compaction_reclaimed_bytes > 0 && maintenance.compaction_is_due(limit));
    }
}
