//! Puts cold segments into key order with an external merge sort.
//!
//! Entries lie in commit order, so after a load in random order a range scan reads one page per row. A sort
//! restores the key order of cold segments, in two steps:
//!
//! 1. It compacts each input segment into a run.
//! 2. It merges all runs into the real output, which replaces the inputs.
//!
//! Both steps read the disk sequentially, and need the page cache for only one segment. One or two segments
//! are compacted directly, without runs. Other compactions and checkpoints wait meanwhile, so a
//! background sort gives up if new writes make a compaction due.
//!
//! A store with few writes calls `Maintenance::sort_if_due`. That function also uses a sort to rewrite the
//! segments that [a dictionary would shrink](super::savings), those with a *fragile* dictionary, which one
//! more damaged spot could destroy, and those with [short streams](super::short_streams). A full compaction
//! uses a sort if memory is short.
//!
//! Two limits apply to `sort_if_due`:
//!
//! - A sort writes its entries twice, into at most half of the free disk. If that is too little, it divides
//!   the segments into equal parts, and each call sorts the first part. A sort for key order must take an
//!   eighth of all keys, so a store stays unsorted if less than about half of its size is free.
//! - A budget bounds all sorts of an open store, in proportion to the bytes that it held at the open or has
//!   appended since. The checkpoint that follows a sort is not charged to it.
//!
//! Invariants:
//! - The runs never enter the catalog, so the next open removes the runs that a crash leaves.
//! - The output replaces the inputs like the output of any compaction.
//! - Every attempt of `sort_if_due` is charged in advance to the budget of [`WRITE_BUDGET`].

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use pentad_core::reports::CompactReport;

use super::output::{Origin, Output};
use super::picker::{GarbageLimit, Sizes};
use super::savings::Savings;
use super::scan::{OlderEntries, Scan, TombstoneRule};
use super::sorted_run::SortedRun;
use crate::compression::Compression;
use crate::error::Result;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::{LogOffset, SegmentId, Sequence};
use crate::planted::{NewerBug, planted};
use crate::progress::Wait;

/// All sorts together write at most this many bytes per byte that the store had at the open or has appended
/// since.
const WRITE_BUDGET: u64 = 4;
/// Up to this many segments are sorted in one step, without runs.
const DIRECT_SEGMENTS: usize = 2;
/// The active segment is examined again whenever it has grown by a segment's length divided by this number.
const CHECKS_PER_SEGMENT: u64 = 64;

/// The sorts of an open store so far.
#[derive(Debug, Default)]
pub(super) struct SortState {
    /// The cold segments at the last check, and their rough lengths. Nothing is due until they change.
    last_checked: Vec<(SegmentId, u64)>,
    /// The last commit of the load in the batch log whose order was last examined.
    pub(super) last_sampled_load: Option<Sequence>,
    /// The estimates of what a dictionary would save in each cold segment.
    savings: Savings,
    /// The live bytes from before the open, estimated at the first check.
    inherited_bytes: Option<u64>,
    /// The part of the budget that is used up.
    spent_bytes: u64,
    /// The segments in which a sort has found damage. Later sorts skip them.
    damaged: BTreeSet<SegmentId>,
}

/// The bytes that a sort of these inputs writes: the live entries, and the tombstones that hide older ones.
fn write_cost(inputs: &[Arc<Segment>]) -> u64 {
    let copies = if inputs.len() > DIRECT_SEGMENTS { 2 } else { 1 };
    copies * inputs.iter().map(|input| input.live_bytes() + input.hiding_bytes()).sum::<u64>()
}

/// How many inputs to sort first if a sort may write `bytes_max`. The parts are of equal size, because a
/// small remainder would stay unsorted. For example, if 9 of 10 inputs fit, the first part has 5.
pub(super) fn first_part(inputs: &[Arc<Segment>], bytes_max: u64) -> usize {
    let fits = |count: &usize| write_cost(&inputs[..*count]) <= bytes_max;
    let count_max = (0..=inputs.len()).rev().find(fits).unwrap_or(0);
    if count_max == 0 {
        return 0;
    }
    let parts = inputs.len().div_ceil(count_max);
    inputs.len().div_ceil(parts)
}

impl Maintenance {
    /// Sorts the cold segments that make ranges slow or need a dictionary, if there are enough of them.
    /// Returns whether it has attempted a sort. An attempt that finds a damaged segment returns `true`, and
    /// no error.
    pub(crate) fn sort_if_due(&self, wait: Option<&Wait<'_>>) -> Result<bool> {
        let state = &self.state;
        if !state.options.auto_compact {
            return Ok(false);
        }
        let _compacting = state.exclude_compaction();
        let mut compaction_state = self.compaction_state();
        if state.lifecycle.check_writable().is_err() || state.verify_checkpoint().is_err() {
            return Ok(false);
        }
        let sorts = &mut compaction_state.sorts;
        self.release_old_load(sorts)?;
        let checked_tail = Cell::new(state.published.tail());
        let wait_or_stop = |time| !self.must_sort_stop(&checked_tail) && wait.is_none_or(|wait| wait(time));
        let limiter = RateLimiter::new(state, if wait.is_some() { Some(&wait_or_stop) } else { None });
        let Some(inputs) = self.choose_sort(sorts, &limiter)? else { return Ok(false) };

        let damaged_before = sorts.damaged.len();
        // The hash index must be in memory before any segment is removed, as for every compaction.
        let sorted = state
            .copy_hash_index()
            .and_then(|()| self.sort(&inputs, OlderEntries::Anywhere, &mut sorts.damaged, &limiter));
        state.counters.compaction_ended();
        let committed = sorted.and_then(|_report| self.commit_pending());
        state.log.reserve.replenish();

        match committed {
            Ok(()) => {
                state.background_errors.record("removing range tombstones", self.retire_ranges());
                self.checkpoint_after_compaction();
            }
            // The next sort skips the damaged segment.
            Err(_) if sorts.damaged.len() > damaged_before => {}
            Err(error) => {
                // Let the next check try again, even if no segment changes.
                sorts.last_checked.clear();
                return Err(error);
            }
        }
        Ok(true)
    }

    /// Whether writes have made a compaction due, which the running sort would hold up. The garbage is measured
    /// whenever the log has grown by a segment since `checked_tail`.
    fn must_sort_stop(&self, checked_tail: &Cell<LogOffset>) -> bool {
        let tail = self.state.published.tail();
        if tail.0 - checked_tail.get().0 < self.state.segment_bytes() {
            return false;
        }
        checked_tail.set(tail);
        self.garbage().exceeds(GarbageLimit::Busy)
    }

    /// Chooses the inputs of a sort that the budget and the disk allow, and charges the budget. Returns
    /// `None` if no sort is due. If the active segment is among the inputs, this seals it.
    fn choose_sort(
        &self,
        sorts: &mut SortState,
        limiter: &RateLimiter<'_>,
    ) -> Result<Option<Vec<Arc<Segment>>>> {
        let state = &self.state;
        let sealed = self.inputs(&sorts.damaged);
        // Only a dictionary is a reason to take the active segment.
        let active =
            if state.compression == Compression::None { None } else { self.compactable_active(&sealed) };
        let cold = Vec::from_iter(sealed.iter().chain(&active).cloned());
        let length_step = state.options.segment_bytes / CHECKS_PER_SEGMENT;
        let mut checked =
            Vec::from_iter(cold.iter().map(|segment| (segment.id, segment.end() / length_step)));
        if checked == sorts.last_checked {
            return Ok(None);
        }
        let appended = state.counters.appended(state.published.tail());
        let inherited = *sorts.inherited_bytes.get_or_insert(state.live_bytes().saturating_sub(appended));

        // The other reasons for a rewrite come before the order of the keys.
        let mut inputs = self.choose_rewrite(&cold, &sealed, &mut sorts.savings, limiter)?;
        if let Some(active) = active
            && inputs.last().is_some_and(|last| last.id == active.id)
        {
            // Only a sealed segment can be sorted.
            self.roll_if_compactable()?;
            let is_held_back = self.inputs(&sorts.damaged).iter().all(|input| input.id != active.id);
            if is_held_back {
                // A new commit or a backup holds the segment. It is the last element of both lists. Without
                // it in `checked`, its release counts as a change.
                inputs.pop();
                checked.pop();
            }
        }
        sorts.last_checked = checked;
        let mut attempt = None;
        if inputs.is_empty() && state.options.auto_sort {
            inputs = self.unsorted_segments(sealed, |chosen| self.count_fitting_disk(chosen));
            attempt = self.keep_next_part(&mut inputs);
        }

        let cost = write_cost(&inputs);
        if inputs.is_empty() || sorts.spent_bytes + cost > WRITE_BUDGET * (inherited + appended) {
            return Ok(None);
        }
        if let Some(attempt) = attempt {
            self.record_attempt(attempt).inspect_err(|_| sorts.last_checked.clear())?;
        }
        sorts.spent_bytes += cost;
        Ok(Some(inputs))
    }

    /// The segments to rewrite for the first of these reasons that applies: a dictionary would shrink them,
    /// their dictionary is fragile, or they have short streams. `sealed` is `cold` without the active
    /// segment.
    fn choose_rewrite(
        &self,
        cold: &[Arc<Segment>],
        sealed: &[Arc<Segment>],
        savings: &mut Savings,
        limiter: &RateLimiter<'_>,
    ) -> Result<Vec<Arc<Segment>>> {
        let mut inputs = self.compressible_segments(cold, savings, limiter)?;
        if inputs.is_empty() {
            inputs.extend(sealed.iter().filter(|segment| segment.has_fragile_dictionary()).cloned());
        }
        if inputs.is_empty() {
            inputs = self.choose_for_packing(sealed);
        }
        if !inputs.is_empty() {
            inputs.truncate(self.count_fitting_disk(&inputs));
        }
        Ok(inputs)
    }

    /// How many of the first `inputs` to sort now. A sort is not worth a full disk, so the runs and the
    /// output may take half of the free space.
    fn count_fitting_disk(&self, inputs: &[Arc<Segment>]) -> usize {
        match self.state.log.reserve.free_bytes() {
            Some(free) => first_part(inputs, free / 2),
            None => inputs.len(),
        }
    }

    /// Whether a full compaction should use a sort, and the disk has space for that. Otherwise it passes over its
    /// inputs three times, and once in key order, which costs one disk read per entry if memory is short.
    pub(super) fn sort_is_faster(&self, inputs: &[Arc<Segment>], memory_bytes: u64) -> bool {
        let state = &self.state;
        // A quarter of the free space stays for the writes that arrive meanwhile.
        let has_space =
            state.log.reserve.free_bytes().is_none_or(|free| write_cost(inputs) <= free - free / 4);
        if !has_space {
            return false;
        }
        // Each pass would read such inputs from the disk, whatever their order. A sort reads them once.
        if self.sizes(inputs).total_bytes > memory_bytes {
            return true;
        }
        // The index has files in `scratch` if it has outgrown its own memory limit.
        let is_memory_short = !state.log.segments.now().fits_in_memory() || state.scratch.file_bytes() > 0;
        is_memory_short && self.has_poor_locality()
    }

    /// Sorts the inputs, and replaces them by the result. `older_entries` decides which tombstones the
    /// runs keep. A sort without runs decides that by itself.
    pub(super) fn sort(
        &self,
        inputs: &[Arc<Segment>],
        older_entries: OlderEntries,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        if inputs.len() <= DIRECT_SEGMENTS {
            return self.compact_part(inputs, damaged, limiter);
        }
        let Sizes { total_bytes, live_bytes } = self.sizes(inputs);
        // Each entry is written twice: to a run, and to the output.
        self.state.counters.compaction_began(total_bytes, 2 * live_bytes);
        self.write(inputs, None, damaged, limiter, |output, damaged| {
            let mut runs = Vec::new();
            let merged = self
                .write_runs(inputs, older_entries, &mut runs, damaged, limiter)
                .and_then(|()| self.merge_runs(&runs, output, limiter));
            for run in &runs {
                run.discard();
            }
            merged
        })
    }

    /// Writes each input as a sorted run. After an error, `runs` has the unfinished run too, so that the
    /// caller can discard it.
    fn write_runs<'c>(
        &'c self,
        inputs: &[Arc<Segment>],
        older_entries: OlderEntries,
        runs: &mut Vec<Output<'c>>,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let state = &self.state;
        // The entries of an input are read in random order, so the whole input has to be in the page cache.
        // Otherwise each entry costs a read of the disk. If memory is short, the loop therefore loads each
        // input explicitly, and afterwards offers its pages for eviction.
        let is_memory_short = !state.log.segments.now().fits_in_memory();
        // All runs use the same view: a tombstone must stay if an earlier run has kept an older version of
        // its key.
        let rule = TombstoneRule { older_entries, oldest_snapshot: state.index.oldest_snapshot() };
        state.index.expect_moves(inputs.iter().map(|segment| segment.slot()));
        for input in inputs {
            let part = std::slice::from_ref(input);
            let scan = Scan::read(state, part, rule, limiter, damaged)?;
            let map = if is_memory_short { input.kept_map() } else { None };
            if let Some(map) = map {
                // The end of the scan may have pushed the first pages of the input out of the cache.
                map.fetch(0, input.end());
            }
            let mut run = Output::for_run(&self.committer, input.base, self.sizes(part).live_bytes)?;
            let written = self.write_kept(&scan, &mut run, damaged, limiter).and_then(|()| run.finish());
            if let Some(map) = map {
                map.evict_first();
            }
            runs.push(run);
            written?;
        }
        Ok(())
    }

    /// Merges the runs into the output, with a min-heap that has the next key of each run.
    fn merge_runs(
        &self,
        runs: &[Output<'_>],
        output: &mut Output<'_>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        output.expect_entries(runs.iter().map(|run| run.moved.len()).sum());
        let mut readers: Vec<_> = runs.iter().map(|run| SortedRun::new(&self.state, run)).collect();
        // An element has the kind of the key (its space), the key, and the number of its run.
        let mut heap = BinaryHeap::new();
        for (number, reader) in readers.iter_mut().enumerate() {
            let mut key = Vec::new();
            if let Some(space) = reader.advance(&mut key)? {
                heap.push(Reverse((space, key, number)));
            }
        }
        while let Some(mut least) = heap.peek_mut() {
            let Reverse((space, key, number)) = &mut *least;
            let (owned, origin) = readers[*number].take();
            if !(planted(NewerBug::SortLosesTombstones) && matches!(origin, Origin::Tombstone(_))) {
                output.add(owned.into(), origin, limiter)?;
            }
            // The element takes the next key of its run in place. The heap restores its order when `least` is
            // dropped.
            match readers[*number].advance(key)? {
                Some(next_space) => *space = next_space,
                None => drop(PeekMut::pop(least)),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
