//! Puts cold segments into key order with an external merge sort.
//!
//! Entries lie in commit order, so after a load in random order a range scan reads one page per row. A sort
//! compacts each segment into a sorted run, and merges all runs into the output. Both steps read the disk
//! sequentially, and need the page cache for only one segment. An idle store also sorts the segments that
//! [a dictionary would shrink](super::savings), those with a fragile one, and those with
//! [short streams](super::short_streams).
//!
//! Other compactions and checkpoints wait meanwhile. Afterwards, ranges read ahead in each sorted sequence,
//! in both directions. The hash index may leave little memory to the page cache, so the merge keeps the
//! current frame of each file on the heap.
//!
//! A sort writes its entries twice, into at most half of the free disk. If that is too little, it sorts the
//! segments in equal parts, one after the other. A part has a minimum size, so a store stays unsorted if less
//! than half of its size is free. A budget bounds all sorts of an open store, in proportion to the bytes that
//! it held at the open or has appended since. Each sort also writes a checkpoint and changes the index files.
//!
//! Invariants:
//! - The runs never enter the catalog, so the next open removes the runs that a crash leaves.
//! - The output replaces the inputs like the output of any compaction.
//! - Every attempt is charged in advance to the budget of [`WRITE_BUDGET`].

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use super::output::{Origin, Output};
use super::picker::Sizes;
use super::rewrite::CompactReport;
use super::savings::Savings;
use super::scan::{Scan, TombstoneRule};
use super::sorted_run::SortedRun;
use crate::compression::Compression;
use crate::error::Result;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{NewerBug, planted};
use crate::progress::Wait;

/// All sorts together write at most this many bytes per byte that the store had at the open or has appended
/// since.
const WRITE_BUDGET: u64 = 4;
/// Up to this many segments are sorted in one step, without runs.
const DIRECT_SEGMENTS: usize = 2;
/// The active segment is examined again after each of this many parts.
const CHECKS_PER_SEGMENT: u64 = 64;

/// The sorts of an open store so far.
#[derive(Debug, Default)]
pub(super) struct SortState {
    /// The cold segments at the last check, and their rough lengths. Nothing is due until they change.
    seen: Vec<(SegmentId, u64)>,
    savings: Savings,
    /// The live bytes from before the open, estimated at the first check.
    inherited_bytes: Option<u64>,
    spent_bytes: u64,
    damaged: BTreeSet<SegmentId>,
}

/// The bytes that a sort of these inputs writes.
fn write_cost(inputs: &[Arc<Segment>]) -> u64 {
    let copies = if inputs.len() > DIRECT_SEGMENTS { 2 } else { 1 };
    copies * inputs.iter().map(|input| input.live_bytes() + input.hiding_bytes()).sum::<u64>()
}

/// How many inputs to sort first if a sort may write `bytes_max`. The parts are of equal size, because a
/// small remainder would stay unsorted.
fn first_part(inputs: &[Arc<Segment>], bytes_max: u64) -> usize {
    let fitting =
        (0..=inputs.len()).rev().find(|count| write_cost(&inputs[..*count]) <= bytes_max).unwrap_or(0);
    if fitting == 0 { 0 } else { inputs.len().div_ceil(inputs.len().div_ceil(fitting)) }
}

impl Maintenance {
    /// Sorts the cold segments that make ranges slow or need a dictionary, if there are enough of them. Returns
    /// whether it has attempted a sort.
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
        let limiter = RateLimiter::new(state, wait);
        let Some(inputs) = self.choose_sort(sorts, &limiter)? else { return Ok(false) };
        let damaged_before = sorts.damaged.len();
        // Segments outside the inputs may hold older entries.
        let keeps_tombstones = true;
        let sorted = state
            .copy_hash_index()
            .and_then(|()| self.sort(&inputs, keeps_tombstones, &mut sorts.damaged, &limiter));
        state.counters.compaction_ended();
        let sorted = sorted.and_then(|_| self.commit_pending());
        state.log.reserve.replenish();
        match sorted {
            Ok(()) => {
                state.background_errors.record("removing range tombstones", self.retire_ranges());
                self.checkpoint_after_compaction();
            }
            // The next sort skips the damaged segment.
            Err(_) if sorts.damaged.len() > damaged_before => {}
            Err(error) => {
                sorts.seen.clear();
                return Err(error);
            }
        }
        Ok(true)
    }

    /// Chooses the inputs of a sort that the budget and the disk allow, and charges the budget.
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
        let part_bytes = state.options.segment_bytes / CHECKS_PER_SEGMENT;
        let mut seen = Vec::from_iter(cold.iter().map(|segment| (segment.id, segment.end() / part_bytes)));
        if seen == sorts.seen {
            return Ok(None);
        }
        let appended = state.counters.appended(state.published.tail());
        let inherited = *sorts.inherited_bytes.get_or_insert(state.live_bytes().saturating_sub(appended));
        // A sort is not worth a full disk, so the runs and the output may take half of the free space.
        let fitting = |inputs: &[Arc<Segment>]| {
            state.log.reserve.free_bytes().map_or(inputs.len(), |free| first_part(inputs, free / 2))
        };
        let mut inputs = self.compressible_segments(&cold, &mut sorts.savings, limiter)?;
        if inputs.is_empty() {
            inputs.extend(sealed.iter().filter(|segment| segment.has_fragile_dictionary()).cloned());
        }
        if inputs.is_empty() {
            inputs = self.choose_for_packing(&sealed);
        }
        if !inputs.is_empty() {
            inputs.truncate(fitting(&inputs));
        }
        if let Some(active) = active.filter(|active| inputs.last().is_some_and(|last| last.id == active.id)) {
            self.roll_if_compactable()?;
            // A new commit or a backup may hold the segment back. Its release then counts as a change.
            if self.inputs(&sorts.damaged).iter().all(|input| input.id != active.id) {
                inputs.pop();
                seen.pop();
            }
        }
        sorts.seen = seen;
        if inputs.is_empty() && state.options.auto_sort {
            inputs = self.unsorted_segments(sealed, fitting);
        }
        let write_cost = write_cost(&inputs);
        if inputs.is_empty() || sorts.spent_bytes + write_cost > WRITE_BUDGET * (inherited + appended) {
            return Ok(None);
        }
        sorts.spent_bytes += write_cost;
        Ok(Some(inputs))
    }

    /// Whether a full compaction should use a sort, and the disk has space for that. Otherwise it reads all
    /// entries in key order, which costs one disk read per entry if memory is short.
    pub(super) fn sort_is_faster(&self, inputs: &[Arc<Segment>]) -> bool {
        let state = &self.state;
        let is_memory_short = !state.log.segments.now().fits_in_memory() || state.scratch.file_bytes() > 0;
        is_memory_short
            && state.log.reserve.free_bytes().is_none_or(|free| write_cost(inputs) <= free - free / 4)
            && self.has_poor_locality()
    }

    /// Sorts the inputs. With `keeps_tombstones`, it keeps the tombstones that may hide entries in other
    /// segments.
    pub(super) fn sort(
        &self,
        inputs: &[Arc<Segment>],
        keeps_tombstones: bool,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        if inputs.len() <= DIRECT_SEGMENTS {
            return self.compact_part(inputs, damaged, limiter);
        }
        let Sizes { total_bytes, live_bytes } = self.sizes(inputs);
        self.state.counters.compaction_began(total_bytes, 2 * live_bytes);
        self.write(inputs, None, damaged, limiter, |output, damaged| {
            let mut runs = Vec::new();
            let merged = self
                .write_runs(inputs, keeps_tombstones, &mut runs, damaged, limiter)
                .and_then(|()| self.merge_runs(&runs, output, limiter));
            for run in &runs {
                run.discard();
            }
            merged
        })
    }

    /// Writes each input as a sorted run. After an error, `runs` has the unfinished run too, so that the caller can
    /// discard it.
    fn write_runs<'c>(
        &'c self,
        inputs: &[Arc<Segment>],
        keeps_tombstones: bool,
        runs: &mut Vec<Output<'c>>,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let state = &self.state;
        // The entries of an input are read in random order, so it has to fit into the page cache that the
        // index leaves. Otherwise each entry costs a read of the disk.
        let is_memory_short = !state.log.segments.now().fits_in_memory();
        // All runs use the same view: a tombstone must stay if an earlier run has kept an older version of
        // its key.
        let tombstones = TombstoneRule { keeps_tombstones, oldest_snapshot: state.index.oldest_snapshot() };
        state.index.expect_moves(inputs.iter().map(|segment| segment.slot()));
        for input in inputs {
            let part = std::slice::from_ref(input);
            let scan = Scan::read(state, part, tombstones, limiter, damaged)?;
            let map = if is_memory_short { input.kept_map() } else { None };
            if let Some(map) = map {
                // The scan may have displaced its own first pages.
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
        let mut runs: Vec<_> = runs.iter().map(|run| SortedRun::new(&self.state, run)).collect();
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            let mut key = Vec::new();
            if let Some(space) = run.advance(&mut key)? {
                heads.push(Reverse((space, key, number)));
            }
        }
        while let Some(mut least) = heads.peek_mut() {
            let Reverse((space, key, number)) = &mut *least;
            let (owned, origin) = runs[*number].take();
            if !(planted(NewerBug::SortLosesTombstones) && matches!(origin, Origin::Tombstone(_))) {
                output.add(owned.into(), origin, limiter)?;
            }
            match runs[*number].advance(key)? {
                Some(next) => *space = next,
                None => drop(PeekMut::pop(least)),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
