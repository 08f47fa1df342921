//! Puts cold segments into key order with an external merge sort: each segment is compacted into a sorted
//! run, and all runs are merged into the output. Both steps read the disk sequentially.
//!
//! Invariants: the runs never enter the catalog, so the next open removes those that a crash leaves. The
//! output replaces the inputs like the output of any compaction. Every attempt is paid in advance from a
//! budget of [`BUDGET`] bytes for each byte that the store had or was given.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use super::output::{Origin, Output};
use super::rewrite::CompactReport;
use super::scan::Scan;
use super::sorted_run::SortedRun;
use super::source::note_damage;
use crate::error::{Error, Result};
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::Pace;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{NewerBug, planted};
use crate::progress::Wait;

/// Sorting writes at most so many bytes for each byte of the store.
const BUDGET: u64 = 4;
/// So many segments are sorted in one step, without runs.
const DIRECT_SEGMENTS: usize = 2;

/// The sorts of an open store so far.
#[derive(Debug, Default)]
pub(super) struct Sorts {
    /// The cold segments at the last look. Nothing is due until they change.
    seen: Vec<SegmentId>,
    /// The live bytes that were there before the open, estimated at the first look.
    inherited_bytes: Option<u64>,
    spent_bytes: u64,
    damaged: BTreeSet<SegmentId>,
}

/// The bytes that a sort of these inputs writes.
fn price(inputs: &[Arc<Segment>]) -> u64 {
    let copies = if inputs.len() > DIRECT_SEGMENTS { 2 } else { 1 };
    copies * inputs.iter().map(|input| input.live_bytes() + input.hiding_bytes()).sum::<u64>()
}

/// How many inputs to sort first if a sort may write `room` bytes. The parts are of equal size, because a
/// small rest would stay unsorted.
fn first_part(inputs: &[Arc<Segment>], room: u64) -> usize {
    let fitting = (0..=inputs.len()).rev().find(|count| price(&inputs[..*count]) <= room).unwrap_or(0);
    if fitting == 0 { 0 } else { inputs.len().div_ceil(inputs.len().div_ceil(fitting)) }
}

impl Maintenance {
    /// Sorts the cold segments that make ranges slow, if there are enough of them.
    pub(crate) fn sort_if_due(&self, wait: Option<&Wait<'_>>) -> Option<Result<()>> {
        if !self.state.options.auto_compact || !self.state.options.auto_sort {
            return None;
        }
        let _compacting = self.state.exclude_compaction();
        let mut left = self.left();
        self.state.lifecycle.check_writable().ok()?;
        let sorts = &mut left.sorts;
        let inputs = self.choose_sort(sorts)?;
        let known = sorts.damaged.len();
        let sorted = self.sort(&inputs, true, &mut sorts.damaged, &Pace::new(&self.state, wait));
        self.state.counters.compaction_ended();
        self.state.log.reserve.replenish();
        Some(match sorted {
            Ok(_) => {
                self.state.background_errors.record("forgetting deleted ranges", self.retire_ranges());
                self.checkpoint_after_compaction();
                Ok(())
            }
            // Like every compaction, the next one leaves that segment alone.
            Err(_) if sorts.damaged.len() > known => Ok(()),
            Err(error) => {
                sorts.seen.clear();
                Err(error)
            }
        })
    }

    /// Chooses the inputs of a sort that the budget and the disk allow, and pays for it.
    fn choose_sort(&self, sorts: &mut Sorts) -> Option<Vec<Arc<Segment>>> {
        let cold = self.inputs(&sorts.damaged);
        let ids: Vec<_> = cold.iter().map(|segment| segment.id).collect();
        if ids == sorts.seen {
            return None;
        }
        sorts.seen = ids;
        let appended = self.state.counters.appended(self.state.published.tail());
        let inherited =
            *sorts.inherited_bytes.get_or_insert(self.state.live_bytes().saturating_sub(appended));
        let inputs = self.scattered(cold, |inputs| {
            // Order is not worth a full disk.
            self.state.log.reserve.free_bytes().map_or(inputs.len(), |free| first_part(inputs, free / 2))
        });
        let price = price(&inputs);
        if inputs.is_empty() || sorts.spent_bytes + price > BUDGET * (inherited + appended) {
            return None;
        }
        sorts.spent_bytes += price;
        Some(inputs)
    }

    /// Whether a compaction of all segments should sort them, and the disk has room for that. Otherwise it
    /// reads all entries in key order, which costs a read of the disk for each one if memory is short.
    pub(super) fn sort_is_faster(&self, inputs: &[Arc<Segment>]) -> bool {
        let is_short = !self.state.log.segments.now().fits_in_memory() || self.state.scratch.file_bytes() > 0;
        is_short
            && self.state.log.reserve.free_bytes().is_none_or(|free| price(inputs) <= free - free / 4)
            && self.is_scattered()
    }

    /// Compacts the inputs. With `hides`, it keeps the tombstones that may hide entries in other segments.
    pub(super) fn sort(
        &self,
        inputs: &[Arc<Segment>],
        hides: bool,
        damaged: &mut BTreeSet<SegmentId>,
        pace: &Pace<'_>,
    ) -> Result<CompactReport> {
        if inputs.len() <= DIRECT_SEGMENTS {
            return self.compact_part(inputs, damaged, pace);
        }
        let (bytes, live) = self.sizes(inputs);
        self.state.counters.compaction_began(bytes, 2 * live);
        self.write(inputs, damaged, pace, |output, damaged| {
            let mut runs = Vec::new();
            let merged = self
                .write_runs(inputs, hides, &mut runs, damaged, pace)
                .and_then(|()| self.merge_runs(&runs, output, pace));
            runs.iter().for_each(Output::discard);
            merged
        })
    }

    /// Writes the runs. An unfinished one is in `runs` too.
    fn write_runs<'c>(
        &'c self,
        inputs: &[Arc<Segment>],
        hides: bool,
        runs: &mut Vec<Output<'c>>,
        damaged: &mut BTreeSet<SegmentId>,
        pace: &Pace<'_>,
    ) -> Result<()> {
        // The entries of an input are read in random order, so it has to fit into the page cache that the
        // index leaves. Otherwise each entry costs a read of the disk.
        let is_tight = !self.state.log.segments.now().fits_in_memory();
        // One for all runs: a tombstone must stay if an earlier run has kept an older version of its key.
        let oldest_snapshot = self.state.index.oldest_snapshot();
        self.state.index.expect_moves(inputs.iter().map(|segment| segment.slot()));
        for input in inputs {
            let part = std::slice::from_ref(input);
            let scan = Scan::read(
                &self.state,
                part,
                (hides, oldest_snapshot),
                pace,
                |error: &Error, segment: &Segment| note_damage(error, segment.id, damaged),
            )?;
            let map = input.kept_map().filter(|_| is_tight);
            // The scan may have displaced its own first pages.
            map.inspect(|map| map.fetch(0, input.end()));
            let mut run = Output::new(&self.committer, input.base, self.sizes(part).1)?;
            let written = self.write_kept(&scan, &mut run, damaged, pace).and_then(|()| run.finish());
            map.inspect(|map| map.evict_first());
            runs.push(run);
            written?;
        }
        Ok(())
    }

    fn merge_runs(&self, runs: &[Output<'_>], output: &mut Output<'_>, pace: &Pace<'_>) -> Result<()> {
        output.expect_entries(runs.iter().map(|run| run.moved.len()).sum());
        let mut runs: Vec<_> = runs.iter().map(|run| SortedRun::new(&self.state, run)).collect();
        let mut heads = BinaryHeap::new();
        for (number, run) in runs.iter_mut().enumerate() {
            let mut key = Vec::new();
            heads.extend(run.advance(&mut key)?.map(|space| Reverse((space, key, number))));
        }
        while let Some(mut least) = heads.peek_mut() {
            let Reverse((space, key, number)) = &mut *least;
            let (draft, origin) = runs[*number].take();
            if !(planted(NewerBug::SortLosesTombstones) && matches!(origin, Origin::Hiding(_))) {
                output.add(draft, origin, pace)?;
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
