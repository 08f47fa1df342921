//! Picks the runs of a list that a push or the background thread merges next.
//!
//! A flush merges the smallest runs, and more if the list has 48. The merger task merges the others, down to
//! one run when the store is idle or when a long scan meets several runs. Short scans record their read
//! amplification, and the merger task spends as much work on merging the young runs. A long scan moves on to the
//! merged run.
//!
//! A large merge takes seconds, and a load adds dozens of runs meanwhile. So a background merge pauses for the merges
//! of newer runs that are much smaller than its own rest.
//!
//! Invariant: the picked runs are adjacent, and none of them is damaged or part of a running merge.

use std::ops::Range;
use std::sync::Arc;

use super::{Effort, List, Writer, count_of_current};
use crate::index::ordered::merge::schedule;
use crate::index::ordered::run::Run;

/// A push merges at most this many records itself, unless the list grows too long. This bounds the delay of a
/// commit.
const INLINE_MAX: usize = 2048;

/// The largest number of runs. A few more may arrive while all of them are being merged.
const RUNS_MAX: usize = 48;

impl Writer {
    /// The runs that a push merges inline: a few records, or more if the list has grown too long.
    pub(super) fn range_to_merge_at_once(&self, list: &List) -> Option<Range<usize>> {
        let current = count_of_current(list);
        self.range_to_merge_at_once_in(list, 0..current)
            .or_else(|| self.range_to_merge_at_once_in(list, current..list.len()))
    }

    /// The runs that a push merges inline in one part of the list: the current runs, or the history runs.
    fn range_to_merge_at_once_in(&self, list: &List, part: Range<usize>) -> Option<Range<usize>> {
        let first = part.start;
        let runs = &list[part];
        let is_too_long = runs.len() > RUNS_MAX;
        // The usual case needs no allocation.
        let small_lengths = runs.iter().map(|run| run.len()).take_while(|length| *length <= INLINE_MAX);
        if !is_too_long && schedule::due(small_lengths).is_none() {
            return None;
        }
        let free = runs.iter().take_while(|run| !self.is_reserved(run)).count();
        let lengths = lengths_of(&runs[..free]);
        let must_shorten = is_too_long && (free == runs.len() || free >= RUNS_MAX / 4);
        let range = match schedule::due(lengths.iter().copied()) {
            Some(due) if lengths[due.clone()].iter().sum::<usize>() <= INLINE_MAX => due,
            _ if must_shorten => schedule::forced(&lengths)?,
            _ => return None,
        };
        Some(first + range.start..first + range.end)
    }

    /// The runs that the background thread merges next: adjacent runs, none of them reserved.
    pub(super) fn range_to_merge(&self, list: &List, effort: Effort) -> Option<Range<usize>> {
        let current = count_of_current(list);
        match effort {
            Effort::Rewrite => self.free_parts(list, 0..list.len()).find(|part| !part.is_empty()),
            Effort::MoveHistory => self.free_parts(list, 0..current).last().filter(|part| !part.is_empty()),
            Effort::Budget(budget) => {
                if let Some(due) = self.range_to_merge(list, Effort::Due) {
                    return Some(due);
                }
                let newest = self.free_parts(list, 0..current).next()?;
                schedule::within_budget(&lengths_of(&list[newest]), budget)
            }
            Effort::Full | Effort::Due => {
                for part in self.free_parts(list, 0..current) {
                    if let Some(due) = due_in(list, part.clone()) {
                        return Some(due);
                    }
                    if effort == Effort::Full && part.len() >= 2 {
                        let stage = schedule::next_stage(&lengths_of(&list[part.clone()]));
                        return Some(part.start..part.start + stage.end);
                    }
                }
                self.free_parts(list, current..list.len()).find_map(|history| due_in(list, history))
            }
        }
    }

    /// The newest runs, if their merge should interrupt a merge that has `records_left`. See [`Effort::Budget`] for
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
        let newest = self.free_parts(list, 0..count_of_current(list)).next()?;
        let lengths = lengths_of(&list[newest]);
        let records_max = records_left / 2;
        let is_small = |range: &Range<usize>| lengths[range.clone()].iter().sum::<usize>() <= records_max;
        let due = schedule::due(lengths.iter().copied()).filter(is_small);
        due.or_else(|| schedule::within_budget(&lengths, budget?.min(records_max)))
    }

    /// Splits a range of the list at its reserved runs, and yields the parts between them. A part may be empty.
    fn free_parts(&self, list: &List, part: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let mut start = part.start;
        list[part].split(|run| self.is_reserved(run)).map(move |runs| {
            let first = start;
            start += runs.len() + 1;
            first..first + runs.len()
        })
    }
}

/// The number of records in each run.
fn lengths_of(runs: &[Arc<Run>]) -> Vec<usize> {
    runs.iter().map(|run| run.len()).collect()
}

/// The runs in a part of the list that are due for a merge by their size.
fn due_in(list: &List, part: Range<usize>) -> Option<Range<usize>> {
    let range = schedule::due(lengths_of(&list[part.clone()]))?;
    Some(part.start + range.start..part.start + range.end)
}
