//! Compacts at the close of a short run, which ends before the compactor task can finish its work. If runs never
//! close the store, the next open compacts in their place.
//!
//! The log is divided into steps of equal length. A run owes one partial compaction for each step that it has
//! completed. Log offsets survive a close, so the writes of many small runs add up without a counter on disk.
//!
//! A close cancels the background compaction. So a writer that was open for less than a minute compacts
//! before it closes, if the garbage exceeds the limit of a busy store. It runs at most one compaction for
//! each multiple of 4 MiB (a sixteenth of a segment) that its writes have passed in the log. Most small runs
//! therefore do nothing, and one of them pays for its predecessors.
//!
//! A run that never closes the store leaves a segment that is not full. Once there are three, an open
//! compacts up to 256 MiB in their place. More than sixteen nearly empty log segments also make a compaction
//! due, whatever their garbage.
//!
//! Invariant: a run that completes no step does no work here, unless it writes to a store with long streams, or
//! has replayed the whole log for [an undo](super::undo).

use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::Ordering;

use super::compaction::GarbageLimit;
use super::tasks::Maintenance;
use super::threads::Threads;
use crate::env::MEMORY_DIRECTORY;
use crate::error::{ErrorKind, Result};
use crate::log::writer::PAGE_BYTES;

/// A longer run gives the compactor task enough time, so its close does not wait.
const SHORT_RUN_NS: u64 = 60_000_000_000;
/// A partial compaction frees a quarter of a segment or more, so the runs also reduce a backlog.
const STEPS_PER_SEGMENT: u64 = 16;
/// The log segments before the entry of a stream must be compacted first.
const PARTS_FOR_STREAMS: u64 = 4;
/// An open compacts only after this many unclosed runs, so that it stays quick after a single crash.
const UNCLOSED_RUNS_MIN: usize = 3;
/// It then copies at most about this much.
const OPEN_BYTES_MAX: u64 = 256 << 20;

impl Maintenance {
    /// Runs the compactions that earlier runs owe, if they did not close the store. The statistics report a failure.
    pub(crate) fn compact_at_open(&self) {
        let state = &self.state;
        if !self.may_owe_compactions() || !self.follows_unclosed_runs() {
            return;
        }
        let compacted = state.lifecycle.poison_on_panic("compacting", || {
            let Some(_permit) = state.permit()? else { return Ok(()) };
            let parts = OPEN_BYTES_MAX.div_ceil(state.options.segment_bytes);
            self.compact_owed(if self.owes_everything() { u64::MAX } else { parts }, None)?;
            self.checkpoint_if_due(GarbageLimit::Busy).map(drop)
        });
        state.background_errors.record("compacting", compacted);
    }

    /// Whether several earlier runs did not close the store. An open after a kill seals the active segment early, and
    /// begins a new segment.
    fn follows_unclosed_runs(&self) -> bool {
        let table = self.state.log.segments.held();
        let Some((active, sealed)) = table.logs().split_last() else { return false };
        if active.end() >= PAGE_BYTES || sealed.len() < UNCLOSED_RUNS_MIN {
            return false;
        }
        let full_bytes = self.state.log.reserve.ordinary().segment_bytes / 8 * 7;
        let early = sealed.iter().filter(|log| log.end() < full_bytes && log.linked().is_none());
        early.count() >= UNCLOSED_RUNS_MIN
    }

    /// Whether this run must compact without a limit. Only a run with the history can compact beside an undo.
    fn owes_everything(&self) -> bool {
        self.has_replayed_all && self.state.undo_window().is_some()
    }

    /// Runs the compactions that this run owes. Commits go on meanwhile. The statistics report a failure.
    pub(crate) fn compact_before_close(&self, threads: &Threads) {
        let state = &self.state;
        let parts = self.owed_parts();
        if parts > 0 {
            let compacted =
                state.lifecycle.poison_on_panic("compacting", || self.compact_owed(parts, Some(threads)));
            state.background_errors.record("compacting", compacted);
        }
    }

    /// Whether this is a short run of a writable store on disk that compacts automatically.
    fn may_owe_compactions(&self) -> bool {
        let state = &self.state;
        state.options.auto_compact
            && state.environment.background
            && state.dir != Path::new(MEMORY_DIRECTORY)
            && state.lifecycle.check_writable().is_ok()
            && !state.lifecycle.closing.load(Ordering::Acquire)
            && state.environment.clock.monotonic_ns().saturating_sub(self.started_ns) < SHORT_RUN_NS
    }

    /// The number of partial compactions that this run owes at its close.
    fn owed_parts(&self) -> u64 {
        if !self.may_owe_compactions() {
            return 0;
        }
        if self.owes_everything() {
            return u64::MAX;
        }
        let tail = self.state.published.tail();
        let step_bytes = self.state.options.segment_bytes / STEPS_PER_SEGMENT;
        let start = tail.0 - self.state.counters.appended(tail);
        let has_streams = start < tail.0 && !self.split_by_streams().listed.is_empty();
        tail.0 / step_bytes - start / step_bytes + u64::from(has_streams) * PARTS_FOR_STREAMS
    }

    fn compact_owed(&self, parts: u64, threads: Option<&Threads>) -> Result<()> {
        let limit = GarbageLimit::Busy;
        self.state.note_expiries();
        self.sweep_namespaces();
        self.try_sweep_ranges();
        // `compaction_is_due` returns `false` while the compactor task holds the compaction lock.
        if !self.compaction_is_due(limit)
            && !self.garbage().exceeds(limit)
            && !self.has_pending()
            && self.split_by_streams().listed.is_empty()
        {
            return Ok(());
        }
        if let Some(threads) = threads {
            threads.stop_compactor();
        }
        // The close must cancel a requested compaction, and not wait for it.
        if self.state.compaction_lock.try_lock().is_err() {
            return Ok(());
        }
        let parts_left = Cell::new(parts);
        let has_paid = || {
            parts_left.set(parts_left.get() - 1);
            parts_left.get() == 0
        };
        match self.compact_garbage_until(limit, None, &has_paid) {
            Err(error) if error.kind() != ErrorKind::Cancelled => Err(error),
            // The close of a shared store may write no checkpoint, which would undo pending compactions.
            _ => self.checkpoint_if_due(GarbageLimit::Idle).map(drop),
        }
    }
}
