//! Compacts at the close of a short run, and at the open that follows runs without a close.
//!
//! A *run* here is one use of a store for writing, from its open to its close, such as a cron job. A run is
//! *short* if it lasts less than a minute. A close cancels the background compaction, so a store with only
//! short runs might never free its garbage. `OpenStore` therefore calls this module at two points:
//!
//! - Before the close, a short run compacts if the garbage exceeds the limit of a busy store. The log is
//!   divided into *steps* of a sixteenth of a segment, 4 MiB by default. The run *owes* one partial
//!   compaction for each boundary between steps that its writes have crossed. A run that appends from offset
//!   7 MiB to 13 MiB owes two, and most small runs owe none. Log offsets survive a close, so the writes of
//!   many small runs add up without a counter on disk.
//! - At the open, a run compacts up to about 256 MiB if three earlier runs never closed the store. Each of
//!   those runs has left a log segment that is not full.
//!
//! More than sixteen nearly empty log segments also make a compaction due, whatever their garbage.
//!
//! Two cases raise the debt. A run that writes to a store with long streams owes four more partial
//! compactions. A run that has replayed the whole log while a range delete can still be undone compacts
//! without a limit, because a later run may have to wait for that undo.
//!
//! A short run also starts no sort that it is unlikely to finish; see `Maintenance::time_until_sort`.
//!
//! Invariant: a run that crosses no boundary does no work at its close, unless it writes to a store with long
//! streams, or has replayed the whole log for [an undo](super::undo).

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::compaction::GarbageLimit;
use super::tasks::Maintenance;
use super::threads::Threads;
use crate::error::{ErrorKind, Result};
use crate::log::writer::PAGE_BYTES;

/// A longer run gives the compactor task enough time, so its close does not wait.
const SHORT_RUN_NS: u64 = 60_000_000_000;
/// A partial compaction frees a quarter of a segment or more. That is several steps, so short runs free more
/// than they write, and also reduce a backlog of garbage.
const STEPS_PER_SEGMENT: u64 = 16;
/// A run that writes to a store with long streams owes this many further partial compactions. To free a
/// stream, compaction must first take all log segments before the entry of the stream.
const PARTS_FOR_STREAMS: u64 = 4;
/// An open compacts only after this many unclosed runs, so that it stays quick after a single crash.
const UNCLOSED_RUNS_MIN: usize = 3;
/// The compactions of an open copy at most about this many bytes.
const OPEN_BYTES_MAX: u64 = 256 << 20;
/// A sort takes about this long for each byte, with its pauses.
const SORT_NS_PER_BYTE: u64 = 20;
/// A store is quiet for this long before any sort, so a shorter wait has passed already.
const SORT_WAIT_NS_MIN: u64 = 2_000_000_000;

impl Maintenance {
    /// How long this run must go on before it looks for segments to sort; `None` if it may do so now.
    ///
    /// The search verifies the whole checkpoint, and a close discards an unfinished sort. So a run first lasts about
    /// as long as a sort of the data of earlier runs would take.
    pub(super) fn time_until_sort(&self) -> Option<Duration> {
        let state = &self.state;
        let inherited_bytes =
            state.live_bytes().saturating_sub(state.counters.appended(state.published.tail()));
        let run_ns = state.environment.clock.monotonic_ns().saturating_sub(self.started_ns);
        time_until_sort(inherited_bytes, run_ns)
    }

    /// Runs the compactions that earlier runs owe, if those runs did not close the store. The statistics
    /// report a failure.
    pub(crate) fn compact_at_open(&self) {
        let state = &self.state;
        if !self.may_owe_compactions() || !self.follows_unclosed_runs() {
            return;
        }
        let compacted = state.lifecycle.poison_on_panic("compacting", || {
            let Some(_permit) = state.permit()? else { return Ok(()) };
            let parts = OPEN_BYTES_MAX.div_ceil(state.options.segment_bytes);
            let parts = if self.owes_everything() { u64::MAX } else { parts };
            // The background tasks start after this call, so there is no compactor to stop.
            self.compact_owed(parts, None)?;
            self.checkpoint_if_due(GarbageLimit::Busy).map(drop)
        });
        state.background_errors.record("compacting", compacted);
    }

    /// Whether several earlier runs did not close the store. The open after such a run seals the active
    /// segment before it is full, and begins a new segment.
    fn follows_unclosed_runs(&self) -> bool {
        let table = self.state.log.segments.held();
        let Some((active, sealed)) = table.logs().split_last() else { return false };
        let is_active_new = active.end() < PAGE_BYTES;
        if !is_active_new || sealed.len() < UNCLOSED_RUNS_MIN {
            return false;
        }
        // A segment counts as full from seven eighths of the usual length.
        let full_bytes = self.state.log.reserve.ordinary().segment_bytes / 8 * 7;
        let sealed_early = sealed.iter().filter(|log| log.end() < full_bytes && log.linked().is_none());
        sealed_early.count() >= UNCLOSED_RUNS_MIN
    }

    /// Whether this run must compact without a limit, because later runs may be unable to compact.
    ///
    /// While a range delete can still be undone, compaction must keep the deleted entries. Only an index that
    /// was built from the whole log knows them. An index from a checkpoint does not. The same holds for
    /// the previous values of a feed.
    fn owes_everything(&self) -> bool {
        self.has_replayed_all && (self.state.undo_window().is_some() || self.state.has_holding_feed())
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
            && !state.log.reserve.is_in_memory()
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
        let run_end = tail.0;
        let run_start = run_end - self.state.counters.appended(tail);
        let crossed_boundaries = run_end / step_bytes - run_start / step_bytes;
        let has_written = run_start < run_end;
        let stream_parts = if has_written && self.has_long_streams() { PARTS_FOR_STREAMS } else { 0 };
        crossed_boundaries + stream_parts
    }

    /// Whether a segment refers to streams that are longer than the segment itself. In a store whose writes
    /// wait for free space, every stream counts.
    fn has_long_streams(&self) -> bool {
        !self.split_by_streams().listed.is_empty()
    }

    /// Runs up to `parts` partial compactions, if the store needs any; `parts` must not be 0. If `threads` is
    /// given and there is work, this first stops their compactor task for good.
    fn compact_owed(&self, parts: u64, threads: Option<&Threads>) -> Result<()> {
        let limit = GarbageLimit::Busy;
        // Expired and deleted entries must count as garbage before the garbage is measured.
        self.state.note_expiries();
        self.sweep_namespaces();
        self.try_sweep_ranges();
        // `compaction_is_due` returns `false` while the compactor task holds the compaction lock, so the
        // garbage is tested directly too.
        let has_work = self.compaction_is_due(limit)
            || self.garbage().exceeds(limit)
            || self.has_pending()
            || self.has_long_streams();
        if !has_work {
            return Ok(());
        }
        if let Some(threads) = threads {
            threads.stop_compactor();
        }
        // The holder of the lock may be a compaction that the program has requested. The close must cancel
        // that compaction, and not wait for it.
        if self.state.compaction_lock.try_lock().is_err() {
            return Ok(());
        }
        // The compaction calls `has_paid` after each part, and ends with `Cancelled` once that returns
        // `true`.
        let parts_left = Cell::new(parts);
        let has_paid = || {
            parts_left.set(parts_left.get() - 1);
            parts_left.get() == 0
        };
        match self.compact_garbage_until(limit, None, &has_paid) {
            Err(error) if error.kind() != ErrorKind::Cancelled => Err(error),
            // A compaction stays pending until the next checkpoint, and an open undoes it without one. The
            // close of a shared store may write no checkpoint, so the checkpoint is written here.
            _ => self.checkpoint_if_due(GarbageLimit::Idle).map(drop),
        }
    }
}

/// The rest of the wait before a sort, in a run that has lasted `run_ns` and found `inherited_bytes` at its open.
fn time_until_sort(inherited_bytes: u64, run_ns: u64) -> Option<Duration> {
    let wait_ns = inherited_bytes.saturating_mul(SORT_NS_PER_BYTE).min(SHORT_RUN_NS);
    let has_waited = run_ns >= wait_ns || wait_ns < SORT_WAIT_NS_MIN;
    if has_waited { None } else { Some(Duration::from_nanos(wait_ns - run_ns)) }
}

#[cfg(test)]
mod tests {
    use super::time_until_sort;

    /// Each run began to sort a large store after two quiet seconds, and its close discarded that work.
    #[test]
    fn f48_a_run_waits_for_a_sort_in_proportion_to_the_older_data_and_at_most_a_minute() {
        let seconds_left = |megabytes: u64, run_seconds: u64| {
            time_until_sort(megabytes * 1_000_000, run_seconds * 1_000_000_000).map(|left| left.as_secs())
        };
        assert_eq!(
            [50, 1000, 100_000].map(|megabytes| seconds_left(megabytes, 0)),
            [None, Some(20), Some(60)]
        );
        assert_eq!([5, 20].map(|run_seconds| seconds_left(1000, run_seconds)), [Some(15), None]);
    }
}
