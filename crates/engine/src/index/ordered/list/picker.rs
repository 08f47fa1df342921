//! Picks the runs of a list that a push or the background thread merges next.
//!
//! A flush merges the smallest runs, and more if the list has 48. The merger task merges the others, down to
//! one run when the store is idle or when a long range meets several runs. Short ranges record their read
//! amplification, and the thread spends as much work on merging the young runs. A long range moves on to the
//! merged run.
//!
//! A large merge takes seconds, and a load adds dozens of runs meanwhile. So a background merge pauses for the merges
//! of newer runs that are much smaller than its own rest.
//!
//! Invariant: the picked runs are adjacent, and none of them is damaged or part of a running merge.

use std::ops::Range;

use super::{Effort, List, Writer, count_of_current};
use crate::index::ordered::merge::schedule;

/// A push merges at most this many records itself, unless the list grows too long. This bounds the delay of a
/// commit.
const INLINE_MAX: usize = 2048;

/// The largest number of runs. A few more may arrive while all of them are being merged.
const RUNS_MAX: usize = 48;

impl Writer {
    /// The runs that a push merges inline: a few records, or more if the list has grown too long.
    pub(super) fn range_to_merge_at_once(&self, list: &List) -> Option<Range<usize>> {
        let current = count_of_current(list);
        [0..current, current..list.len()].into_iter().find_map(|part| {
            let (first, runs) = (part.start, &list[part]);
            if runs.len() <= RUNS_MAX
                && schedule::due(runs.iter().map(|run| run.len()).take_while(|length| *length <= INLINE_MAX))
                    .is_none()
            {
                return None;
            }
            let free = runs.iter().take_while(|run| !self.is_fixed(run)).count();
            let lengths = runs[..free].iter().map(|run| run.len()).collect::<Vec<_>>();
            let small = schedule::due(lengths.iter().copied())
                .filter(|range| lengths[range.clone()].iter().sum::<usize>() <= INLINE_MAX);
            let range = small.or_else(|| {
                let is_too_long = runs.len() > RUNS_MAX && (free == runs.len() || free >= RUNS_MAX / 4);
                if is_too_long { schedule::forced(&lengths) } else { None }
            })?;
            Some(first + range.start..first + range.end)
        })
    }

    /// The runs to merge next: adjacent runs, none of them fixed.
    pub(super) fn range_to_merge(&self, list: &List, effort: Effort) -> Option<Range<usize>> {
        let current = count_of_current(list);
        let lengths =
            |part: &Range<usize>| list[part.clone()].iter().map(|run| run.len()).collect::<Vec<_>>();
        let due = |part: Range<usize>| {
            let range = schedule::due(lengths(&part))?;
            Some(part.start + range.start..part.start + range.end)
        };
        match effort {
            Effort::Rewrite => self.free(list, 0..list.len()).find(|part| !part.is_empty()),
            Effort::MoveHistory => self.free(list, 0..current).last().filter(|part| !part.is_empty()),
            Effort::Budget(budget) => self
                .range_to_merge(list, Effort::Due)
                .or_else(|| schedule::within_budget(&lengths(&self.free(list, 0..current).next()?), budget)),
            Effort::Full | Effort::Due => {
                let stage = |part: Range<usize>| {
                    if effort == Effort::Due || part.len() < 2 {
                        return None;
                    }
                    Some(part.start..part.start + schedule::next_stage(&lengths(&part)).end)
                };
                let merged = |part: Range<usize>| due(part.clone()).or_else(|| stage(part));
                let history = || self.free(list, current..list.len()).find_map(due);
                self.free(list, 0..current).find_map(merged).or_else(history)
            }
        }
    }

    /// The newest runs, if their merge should interrupt one that has `records_left`. See [`Effort::Budget`] for
    /// `budget`.
    pub(super) fn range_to_merge_first(
        &self,
        list: &List,
        records_left: usize,
        budget: Option<usize>,
    ) -> Option<Range<usize>> {
        // A compaction may soon wait for the end of the running merges.
        if self.merging.iter().any(|merging| merging.logged > 0) {
            return None;
        }
        let newest = self.free(list, 0..count_of_current(list)).next()?;
        let lengths = list[newest].iter().map(|run| run.len()).collect::<Vec<_>>();
        let records_max = records_left / 2;
        let is_small = |range: &Range<usize>| lengths[range.clone()].iter().sum::<usize>() <= records_max;
        let due = schedule::due(lengths.iter().copied()).filter(is_small);
        due.or_else(|| schedule::within_budget(&lengths, budget?.min(records_max)))
    }

    /// The parts of a range of the list between the fixed runs.
    fn free(&self, list: &List, part: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let mut start = part.start;
        list[part].split(|run| self.is_fixed(run)).map(move |runs| {
            let first = start;
            start += runs.len() + 1;
            first..first + runs.len()
        })
    }
}
