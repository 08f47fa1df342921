//! The ordered index of one space of keys, as the rest of the index uses it. It joins two parts: the list of
//! sorted runs, and the empty spans. Most methods only pass a call on to one of them.
//!
//! This file also holds the policy for background merges. [`OrderedIndex::maintain`] takes the first rule
//! that applies:
//!
//! 1. If many records are dead, it merges all current runs. The dead records are dropped, or move to history
//!    runs. During writes, "many" is a quarter. In an idle store or after a request by a long scan it is a
//!    sixteenth. After a long idle time, one dead record is enough.
//! 2. If the store is idle or a long scan has asked for a merge, it merges down to one current run, if that
//!    is worth its cost.
//! 3. Otherwise it merges the runs that are due by their size. Scans count the extra work that several runs
//!    cost them, and that earns a budget for merging further runs.
//!
//! Invariant: every call after an append finds the appended records, on any thread. A reader waits for no
//! merge, and sees the list of runs as of its start. If it meets an entry that compaction has since moved, it
//! continues in the current list.
//!
//! A scan of the newest commit walks over the live records and a bounded share of dead ones, because a merge
//! is due when a quarter of the records in the current runs are dead.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::cursor::{Cursor, Filled};
use super::empty_spans::EmptySpans;
use super::list::{CurrentSize, Effort, RunList, Runs};
use super::merge::{Direction, MergeFilter, Scope, merge};
use super::run::{Bounds, Keys, List, Record, Run, SpaceKeys};
use super::visibility_filter::VisibilityFilter;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::Entries;
use crate::index::version::View;
use crate::planted::{Bug, planted};

/// A scan that has read this many versions from several runs requests a merge.
pub(super) const MERGE_REQUEST_ROWS: usize = 4096;
/// A seek in one more run costs about as much as merging this many records.
const SEEK_RECORDS: usize = 8;
/// A store is idle after this time without a write. A shorter time may be a writer that was descheduled.
const IDLE_MIN: Duration = Duration::from_millis(100);
/// An idle store merges at once if the merge gains at least one part in this many: the smaller runs together
/// have that share of the largest run's records, or that share of all records is dead.
const IDLE_MERGE_RATIO: usize = 16;
/// Even during writes, all current runs are merged when one in this many records is dead.
const DEAD_RATIO_MAX: usize = 4;
/// A merge that gains less waits until the store has been idle for this many nanoseconds per record. That is
/// about twenty times the duration of the merge.
const IDLE_NS_PER_RECORD: u128 = 400;

/// All versions of one space that a view can still see, in key order.
#[derive(Debug, Default)]
pub(crate) struct OrderedIndex {
    pub(super) runs: RunList,
    pub(super) empty_spans: EmptySpans,
    /// Set when a long scan would be faster after a merge.
    // Relaxed, like the next two fields: they only decide when a merge begins.
    pub(super) is_merge_requested: AtomicBool,
    /// The work that scans have spent on reading several runs, in records that a merge could have written
    /// instead.
    scan_overhead: AtomicUsize,
    /// The value of `scan_overhead` when the last budget was computed.
    scan_overhead_before: AtomicUsize,
}

/// The share of dead records that current views must skip.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DeadShare {
    /// The records in the current runs that are not the live version of their key.
    pub(crate) dead: usize,
    /// All records in the current runs.
    pub(crate) records: usize,
}

impl DeadShare {
    /// Whether the share justifies a merge even during writes.
    pub(crate) fn is_high(&self) -> bool {
        self.dead > 0 && self.dead * DEAD_RATIO_MAX >= self.records
    }
}

/// The result of [`OrderedIndex::maintain`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct MergeOutcome {
    /// There may be more to do.
    pub(crate) is_more: bool,
    /// The number of records that left the current runs, if that was the purpose of the merge.
    pub(crate) removed: Option<usize>,
}

impl OrderedIndex {
    /// Drops all versions.
    pub(crate) fn clear(&self) {
        self.runs.clear();
    }

    /// The index of these runs, newest first, when a store opens.
    pub(crate) fn of_runs(runs: Vec<Run>) -> Self {
        Self { runs: RunList::of(runs), ..Self::default() }
    }

    /// An index that loads the runs of `space` from a checkpoint at their first use.
    pub(crate) fn deferring(source: Arc<dyn Runs>, space: Space) -> Self {
        Self { runs: RunList::deferring(source, space), ..Self::default() }
    }

    /// Loads the runs of the checkpoint, unless they are loaded already.
    #[inline]
    pub(crate) fn load_deferred(&self) {
        self.runs.load_deferred();
    }

    /// All runs, newest first.
    pub(crate) fn all(&self) -> Arc<List> {
        self.runs.all()
    }

    /// The current runs that are loaded, newest first, and whether the checkpoint has older ones.
    pub(crate) fn current(&self) -> (List, bool) {
        self.runs.listed_current()
    }

    /// Merges adjacent runs into a run that no list has. Returns `None` if an input is damaged.
    pub(crate) fn merged_copy(runs: &[Arc<Run>], keys: &dyn Keys, filter: &impl MergeFilter) -> Option<Run> {
        let merged = merge(runs, keys, filter, Scope::default(), &mut |_records_left| {});
        merged.ok().map(|merged| merged.current)
    }

    /// Replaces a run by its copy in a checkpoint, unless the run is damaged, is being merged, or has left
    /// the list.
    pub(crate) fn exchange(&self, run: &Arc<Run>, copy: Run) {
        self.runs.exchange(run, copy);
    }

    pub(crate) fn current_records(&self) -> usize {
        self.runs.current().records
    }

    /// Adds the records of one or more commits, oldest first, and takes their keys out of the empty spans.
    /// Returns whether [`Self::flush_if_due`] has work.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn append<'k, 'e, E: Entries + 'e>(
        &self,
        records: impl Iterator<Item = Record<&'k [u8]>> + Clone,
        keys: &SpaceKeys<'_, E>,
        merge_filter: impl FnOnce() -> VisibilityFilter<'e, E>,
    ) -> bool {
        let is_flush_due = self.runs.append(records.clone(), keys, merge_filter);
        self.empty_spans.cut(records.map(|(key, ..)| key));
        is_flush_due
    }

    /// Sorts the write buffer into a run if the buffer is long. Returns whether it did.
    pub(crate) fn flush_if_due(&self, keys: &dyn Keys, filter: &impl MergeFilter) -> bool {
        self.runs.flush_if_due(keys, filter)
    }

    /// Changes the addresses of versions that compaction has moved. Each move has a key, the old address and
    /// the new address. A move has no effect if a merge has removed its record already.
    pub(crate) fn relocate<'k>(
        &self,
        moves: impl Iterator<Item = (&'k [u8], Address, Address)>,
        keys: &dyn Keys,
    ) {
        if !planted(Bug::RelocationLost) {
            self.runs.relocate(moves, keys);
        }
    }

    /// Runs at most one merge, and the smaller merges that interrupt it. `idle` is the time since the last
    /// write.
    pub(crate) fn maintain(
        &self,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
        idle: Duration,
        dead_share: DeadShare,
    ) -> MergeOutcome {
        let CurrentSize { records, runs, largest } = self.runs.current();
        let is_merge_requested = self.is_merge_requested.swap(false, Ordering::Relaxed);
        let wants_one_run = is_merge_requested || idle >= IDLE_MIN;
        if wants_one_run {
            // With an empty write buffer, scans need no lock.
            self.runs.flush_and_trim();
        }
        let merge = |effort| self.runs.maintain_for_scans(keys, filter, effort, &|| self.take_budget());
        let has_idled_for = |records: usize| idle.as_nanos() >= IDLE_NS_PER_RECORD * records as u128;

        // Rule 1: take the dead records out of the current runs.
        let has_many_dead = dead_share.dead * IDLE_MERGE_RATIO >= dead_share.records;
        let is_cleanup_worthwhile =
            dead_share.dead > 0 && (has_many_dead || has_idled_for(dead_share.records));
        if dead_share.is_high() || (wants_one_run && is_cleanup_worthwhile) {
            let is_more = merge(Effort::MoveHistory);
            if filter.is_stopped() {
                return MergeOutcome { is_more: false, removed: None };
            }
            return MergeOutcome { is_more, removed: Some(self.runs.take_removed()) };
        }

        // Rule 2: merge down to one run. Otherwise rule 3: merge by size, and within the budget of the scans.
        let has_many_outside_largest = (records - largest) * IDLE_MERGE_RATIO >= largest;
        let is_full_merge_worthwhile = runs > 1 && (has_many_outside_largest || has_idled_for(records));
        let effort = if wants_one_run && is_full_merge_worthwhile {
            Effort::Full
        } else {
            self.take_budget().map_or(Effort::Due, Effort::Budget)
        };
        MergeOutcome { is_more: merge(effort), removed: None }
    }

    /// Forgets all empty spans, except those that are private to a view at or after the oldest snapshot.
    pub(crate) fn forget_empty_spans(&self, oldest_snapshot: &View) {
        self.empty_spans.forget(oldest_snapshot);
    }

    /// Forgets the private empty spans of closed views, if many views have empty spans. `is_pinned` says
    /// whether an open view reads at a commit.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn sweep_empty_spans(&self, is_pinned: impl Fn(crate::numbers::Sequence) -> bool) {
        self.empty_spans.sweep_if_due(is_pinned);
    }

    /// The idle time that justifies a merge of this many records.
    pub(crate) fn idle_time_for(records: u64) -> Duration {
        Duration::from_nanos_u128(IDLE_NS_PER_RECORD * u128::from(records))
    }

    /// Whether scans have earned a budget for a merge.
    #[inline]
    pub(crate) fn has_new_scan_overhead(&self) -> bool {
        self.scan_overhead.load(Ordering::Relaxed) != self.scan_overhead_before.load(Ordering::Relaxed)
    }

    pub(super) fn add_scan_overhead(&self, records: usize) {
        self.scan_overhead.fetch_add(records, Ordering::Relaxed);
    }

    /// The number of records that a merge may write to speed up scans, or `None` if no scan has added
    /// overhead since the last call.
    ///
    /// The budget is the highest bit of `scan_overhead` that has changed since the last call. For example, a
    /// rise from 1,000 to 1,030 passes 1,024, and earns a budget of 1,024. So a budget of `n` comes once for
    /// every `n` units of overhead, and merges cost about as much as they save.
    fn take_budget(&self) -> Option<usize> {
        let scan_overhead = self.scan_overhead.load(Ordering::Relaxed);
        let before = self.scan_overhead_before.swap(scan_overhead, Ordering::Relaxed);
        let highest_changed_bit = (before ^ scan_overhead).checked_ilog2()?;
        Some(1 << highest_changed_bit)
    }

    /// Whether a scan has requested a merge since the last one.
    #[inline]
    pub(crate) fn is_merge_requested(&self) -> bool {
        self.is_merge_requested.load(Ordering::Relaxed)
    }

    /// Rewrites the runs without the versions that no view can see. Returns `false` if damaged runs were
    /// skipped.
    pub(crate) fn rewrite(&self, keys: &dyn Keys, filter: &impl MergeFilter) -> bool {
        self.runs.maintain(keys, filter, Effort::Rewrite);
        !self.runs.has_damaged_runs()
    }

    /// Prepares the runs for the relocations of a compaction.
    pub(crate) fn prepare_moves(&self, keys: &dyn Keys, filter: &impl MergeFilter) {
        // The runs of a checkpoint are mapped copy-on-write, so relocations in them take memory. If that much
        // memory is not left, rewrite the runs first.
        if !keys.scratch().has_memory_for(self.runs.copy_on_write_bytes()) {
            self.runs.maintain(keys, filter, Effort::Rewrite);
        }
        // Compute the checksums that relocations update. That also verifies the runs.
        if !self.all().iter().all(|run| run.pointers.prepare_changes()) {
            keys.scratch().report_damage();
        }
    }

    /// Calls `show` with the addresses of `length` adjacent records out of every `step` in the current runs.
    pub(crate) fn sample(&self, step: usize, length: usize, show: &mut dyn FnMut(&[Address])) {
        self.runs.sample(step, length, show);
    }

    /// The newest version of a key that is not too new, or else its oldest version, by binary search. Returns
    /// `None` if the key has no version, or if the search meets an unreadable entry. `is_too_new` returns
    /// `None` for such an entry.
    pub(crate) fn search_version(
        &self,
        key: &[u8],
        keys: &dyn Keys,
        is_too_new: impl Fn(Address) -> Option<bool>,
    ) -> Option<Address> {
        self.runs.search_version(key, keys, is_too_new)
    }

    /// The versions of a key, newest first.
    pub(crate) fn versions(&self, key: &[u8], keys: &dyn Keys) -> Vec<Address> {
        self.runs.versions(key, keys)
    }

    /// The number of versions between the bounds, in the write buffer and the current runs.
    pub(crate) fn count_between(&self, bounds: Bounds<'_>, keys: &dyn Keys) -> usize {
        self.runs.count_between(bounds, keys)
    }

    /// At most `parts - 1` ascending keys that divide a range into about equal parts.
    pub(crate) fn dividers(&self, bounds: Bounds<'_>, parts: usize, keys: &dyn Keys) -> Vec<Vec<u8>> {
        self.runs.dividers(bounds, parts, keys)
    }

    /// Opens a cursor over the runs that `view` needs, or over all runs without a view. Each seek after the
    /// first counts as overhead.
    pub(super) fn cursor(
        &self,
        view: Option<&View>,
        bounds: Bounds<'_>,
        direction: Direction,
        keys: &dyn Keys,
    ) -> Cursor {
        let cursor = self.runs.cursor(view, keys, bounds, direction);
        if cursor.seeks > 1 {
            self.add_scan_overhead(SEEK_RECORDS * (cursor.seeks - 1));
        }
        cursor
    }

    /// Appends the newest version of each of the next keys of a cursor to `out`. `rows` numbers these keys
    /// from the start of the scan: `100..150` asks for 50 keys after the first 100. The cursor keeps its own
    /// position; the numbers only show when the scan has become long.
    pub(crate) fn fill(
        &self,
        cursor: &mut Cursor,
        keys: &dyn Keys,
        rows: Range<usize>,
        out: &mut Vec<Address>,
    ) -> Filled {
        if cursor.is_merging() {
            self.add_scan_overhead(rows.len());
            if rows.contains(&MERGE_REQUEST_ROWS) {
                self.is_merge_requested.store(true, Ordering::Relaxed);
            }
            // A long scan checks now and then whether its runs were merged. It then gives up this cursor,
            // because a new cursor has fewer runs to combine.
            let is_check_due = rows.start / MERGE_REQUEST_ROWS != rows.end / MERGE_REQUEST_ROWS;
            if is_check_due && cursor.has_merged_runs(&self.runs) {
                return Filled::Unsure;
            }
        }
        cursor.fill(&self.runs, keys, rows.len(), out)
    }

    /// The number of records in the runs, and the length of their front-coded keys in bytes.
    pub(crate) fn coded_keys(&self) -> (usize, usize) {
        self.runs.coded_keys()
    }

    /// An estimate of the bytes held.
    pub(crate) fn memory_bytes(&self) -> u64 {
        u64::try_from(self.runs.size().bytes + self.runs.buffered_bytes())
            .expect("lengths are at most 64 bits")
    }
}
