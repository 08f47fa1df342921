//! The compactor task: it sweeps, compacts, sorts, writes checkpoints, and keeps the disk reserve.
//!
//! Each step of a run may ask for the next run with [`NextRun::within`].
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

/// The state of the compactor task.
#[derive(Debug)]
pub(super) struct Compactor {
    /// The end of the log at the last check.
    seen: LogOffset,
    /// The uptime at the last check that found a write, or at the last renewal of the checkpoint.
    idle_since: Duration,
    idle_checks: u32,
    quiet_checks: u32,
    mapped: MapProgress,
}

impl Compactor {
    pub(super) fn new(state: &StoreState) -> Self {
        Self {
            seen: state.published.tail(),
            idle_since: Uptime::now().awake,
            idle_checks: 0,
            quiet_checks: 0,
            mapped: MapProgress::default(),
        }
    }

    pub(super) fn run(&mut self, maintenance: &Maintenance, stop: &StopSignal) -> Option<Duration> {
        let state = &maintenance.state;
        let may_be_due = &maintenance.compaction_may_be_due;
        let released = &state.pins.oldest_released;
        let has_changed = may_be_due.take();
        released.take();
        // A later view can hold only later garbage, and that wakes the task. So ranges alone never wake it.
        let is_pinned = state.pins.count() > 0;
        self.count_check(maintenance);
        match state.compaction_lock.try_lock() {
            // A backup can hold the lock for long, and other stores need this thread.
            Err(TryLockError::WouldBlock) => return Some(PERIOD),
            // Closing the store waits for this lock, so no other process has opened the directory yet.
            _still_open => {
                state.lifecycle.check_writable().ok()?;
                // Other processes may be filling the disk, and a reserve cannot be taken once it is full.
                if let Some(context) = &maintenance.committer.context {
                    context.reserve.replenish();
                }
            }
        }
        let mut next = NextRun::idle();
        self.run_steps(maintenance, stop, &mut next);
        let is_settled = !has_changed && self.idle_checks >= IDLE_CHECKS && self.quiet_checks >= QUIET_CHECKS;
        if is_settled && next.delay() > PERIOD && may_be_due.arm() && (!is_pinned || released.arm()) {
            add_deadlines(state, &mut next);
        } else {
            next.within(PERIOD);
        }
        Some(next.delay())
    }

    fn count_check(&mut self, maintenance: &Maintenance) {
        let tail = maintenance.state.published.tail();
        self.idle_checks = if tail == self.seen { self.idle_checks.saturating_add(1) } else { 0 };
        let is_quiet = maintenance.is_quiet_since(self.seen);
        self.quiet_checks = if is_quiet { self.quiet_checks.saturating_add(1) } else { 0 };
        if tail != self.seen {
            self.seen = tail;
            self.idle_since = Uptime::now().awake;
        }
    }

    fn renew_checkpoint(&mut self, maintenance: &Maintenance, next: &mut NextRun) {
        let Some(delay) = maintenance.renewal_delay() else { return };
        if let Some(rest) = (self.idle_since + delay).checked_sub(Uptime::now().awake) {
            return next.within(rest);
        }
        record(&maintenance.state, "writing a checkpoint", maintenance.checkpoint(), next);
        self.idle_since = Uptime::now().awake;
    }

    fn run_steps(&mut self, maintenance: &Maintenance, stop: &StopSignal, next: &mut NextRun) {
        let state = &maintenance.state;
        let limit = if self.idle_checks >= IDLE_CHECKS { GarbageLimit::Idle } else { GarbageLimit::Busy };
        let wait = |time| !stop.wait_for(time);
        let progress = || (state.index.oldest_snapshot().sequence, state.live_bytes());
        let before = progress();
        // Otherwise garbage collection would reap these keys without a report.
        state.note_expiries();
        // The dropped entries count as garbage from then on.
        maintenance.sweep_namespaces();
        maintenance.try_sweep_ranges();
        if state.options.auto_compact && maintenance.compaction_is_due(limit) {
            // Under constant writes a compaction may never end, so the stores take turns.
            let must_yield =
                || stop.is_set() || (state.published.tail() != self.seen && Lane::Bulk.has_backlog());
            match maintenance.compact_garbage_until(limit, Some(&wait), &must_yield) {
                Err(error) if error.kind() == ErrorKind::Cancelled => return next.within(Duration::ZERO),
                compacted => record(state, "compacting", compacted, next),
            }
        }
        if progress() != before {
            // The next sweep may remove more, and the index may have dead records.
            next.within(PERIOD);
            state.index.merge_may_be_due.fire();
        }
        // Compactions and checkpoints wait for a sort, so it stops pausing once the log has grown by a
        // segment.
        let is_late = || state.published.tail().0.saturating_sub(self.seen.0) > state.options.segment_bytes;
        let is_quiet = self.quiet_checks >= QUIET_CHECKS;
        if is_quiet {
            let sorted = maintenance.sort_if_due(Some(&|time| is_late() || wait(time)));
            if !matches!(sorted, Ok(false)) {
                record(state, "sorting", sorted, next);
                self.quiet_checks = 0;
            }
        }
        match maintenance.checkpoint_if_due(limit) {
            Ok(false) if limit == GarbageLimit::Idle => self.renew_checkpoint(maintenance, next),
            Ok(false) => {}
            written => record(state, "writing a checkpoint", written, next),
        }
        // The end of another process's pin, or of a backup's hold, causes no event.
        if state.log.catalog.remove_unpinned() || state.waits_for_backup() {
            next.within(SECOND);
        }
        if is_quiet {
            maintenance.map_runs();
            if maintenance.checkpoints.unmapped().is_some() {
                next.within(SECOND);
            }
            if !maintenance.move_into_huge_pages(&mut self.mapped, &wait) {
                next.within(PERIOD);
            }
        }
    }
}

/// Records the result of a step. A success may make other work due. A failure leaves the store unchanged or
/// poisons it, and the step is retried.
fn record<T>(state: &StoreState, work: &'static str, result: Result<T>, next: &mut NextRun) {
    next.within(if state.background_errors.succeeded(work, result) { PERIOD } else { SECOND });
}

/// Asks for the runs that no event announces.
fn add_deadlines(state: &StoreState, next: &mut NextRun) {
    // Without automatic compaction, only commits apply the retention.
    if state.options.auto_compact
        && let Some(delay) = state.retention_deadline().and_then(|deadline| delay::until(state, deadline))
    {
        next.within(delay.max(PERIOD));
    }
    if let Some(window) = state.undo_window() {
        next.within(window.time_left.max(PERIOD));
    }
    let table = state.log.segments.held();
    let framed = table.all().filter(|segment| segment.kind.has_frames());
    let longest = framed.map(|segment| segment.disk_bytes()).max().unwrap_or(0);
    // The reserve grows at half of this free space.
    if state.log.reserve.free_bytes().is_some_and(|free| free < 2 * SEGMENTS_LEFT * longest) {
        next.within(delay::until_multiple_of(LOW_SPACE_PERIOD));
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::GarbageLimit;
    use crate::env::Environment;
    use crate::{ErrorKind, Options, Retention};

    /// The garbage that remains must not count as garbage that compaction cannot free.
    #[test]
    fn a_compaction_that_yields_stays_due() {
        let options = Options::new().segment_bytes(64 << 10).retention(Retention::Commits(0));
        let environment = Environment { background: false, ..Environment::real() };
        let store = options.environment(environment).open_in_memory().unwrap();
        for key in 0..100_u8 {
            for _ in 0..3 {
                store.put([key], vec![7; 4_000]).unwrap();
            }
        }
        let maintenance = &store.locked().maintenance;
        let limit = GarbageLimit::Busy;
        let yielded = maintenance.compact_garbage_until(limit, None, &|| true);
        assert_eq!(yielded.unwrap_err().kind(), ErrorKind::Cancelled);
        assert!(store.stats().compaction_reclaimed_bytes > 0 && maintenance.compaction_is_due(limit));
    }
}
