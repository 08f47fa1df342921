//! Picks the runs of a list that are merged next. The module `schedule` holds the policy, which sees only the
//! lengths of runs: a merge is *due* when several runs have a similar size. This file decides to which runs
//! the policy applies, for three callers:
//!
//! | caller | picks |
//! | --- | --- |
//! | a flush of the write buffer | a due merge of few records, or any merge if the list has grown too long |
//! | the background thread | the merge that its [`Effort`] asks for |
//! | a pause in a background merge | newer runs that are much smaller than the rest of that merge |
//!
//! The pauses exist because a large merge takes seconds, and a bulk load adds dozens of runs meanwhile.
//!
//! The list is newest first: the current runs, and then the history runs. A run is *reserved* if it is
//! damaged or part of a running merge, and otherwise *free*. A *budget* is the number of records that a merge
//! may write to speed up scans.
//!
//! Invariant: the picked runs are adjacent and free.

use std::ops::Range;
use std::sync::Arc;

use super::{Effort, List, Writer, count_of_current};
use crate::index::ordered::merge::schedule;
use crate::index::ordered::run::Run;

/// A flush merges at most this many records itself, unless the list grows too long. This bounds the delay of
/// a commit.
const INLINE_MAX: usize = 2048;

/// The largest number of runs. A few more may arrive while all of them are being merged.
const RUNS_MAX: usize = 48;

impl Writer {
    /// The runs that a flush merges itself: a few records, or more if the list has grown too long.
    pub(super) fn range_to_merge_at_once(&self, list: &List) -> Option<Range<usize>> {
        let history_start = count_of_current(list);
        self.range_to_merge_at_once_in(list, 0..history_start)
            .or_else(|| self.range_to_merge_at_once_in(list, history_start..list.len()))
    }

    /// The runs that a flush merges itself in one part of the list: the current runs, or the history runs.
    fn range_to_merge_at_once_in(&self, list: &List, part: Range<usize>) -> Option<Range<usize>> {
        let offset = part.start;
        let runs = &list[part];
        let is_too_long = runs.len() > RUNS_MAX;
        // Usually no merge of small runs is due. This test finds that out without an allocation.
        let small_lengths = runs.iter().map(|run| run.len()).take_while(|length| *length <= INLINE_MAX);
        if !is_too_long && schedule::due(small_lengths).is_none() {
            return None;
        }
        // Only the runs before the first reserved run are considered.
        let free_runs = runs.iter().take_while(|run| !self.is_reserved(run)).count();
        let lengths = lengths_of(&runs[..free_runs]);
        // If reserved runs make the list long, merging a few new runs again and again would hardly shorten
        // it.
        let has_enough_free_runs = free_runs == runs.len() || free_runs >= RUNS_MAX / 4;
        let range = match schedule::due(lengths.iter().copied()) {
            Some(due) if lengths[due.clone()].iter().sum::<usize>() <= INLINE_MAX => due,
            _ if is_too_long && has_enough_free_runs => schedule::forced(&lengths)?,
            _ => return None,
        };
        Some(offset + range.start..offset + range.end)
    }

    /// The runs that the background thread merges next.
    pub(super) fn range_to_merge(&self, list: &List, effort: Effort) -> Option<Range<usize>> {
        let history_start = count_of_current(list);
        match effort {
            // All runs, or the newest free part if a run is reserved.
            Effort::Rewrite => self.free_parts(list, 0..list.len()).find(|part| !part.is_empty()),
            // Only a merge with the oldest current run can move versions to a history run.
            Effort::MoveHistory => {
                self.free_parts(list, 0..history_start).last().filter(|part| !part.is_empty())
            }
            Effort::Budget(budget) => {
                if let Some(due) = self.range_to_merge(list, Effort::Due) {
                    return Some(due);
                }
                // The first part begins at 0, so its positions are also positions in the list.
                let newest = self.free_parts(list, 0..history_start).next()?;
                schedule::within_budget(&lengths_of(&list[newest]), budget)
            }
            Effort::Full | Effort::Due => {
                for part in self.free_parts(list, 0..history_start) {
                    if let Some(due) = due_in(list, part.clone()) {
                        return Some(due);
                    }
                    // A full merge continues until one current run is left. A large part gets there in
                    // stages.
                    if effort == Effort::Full && part.len() >= 2 {
                        let stage = schedule::next_stage(&lengths_of(&list[part.clone()]));
                        return Some(part.start..part.start + stage.end);
                    }
                }
                self.free_parts(list, history_start..list.len()).find_map(|history| due_in(list, history))
            }
        }
    }

    /// The newest runs, if their merge should interrupt a merge that has `records_left`. Their merge must be
    /// due or within the budget, and may have at most half as many records.
    pub(super) fn range_to_merge_first(
        &self,
        list: &List,
        records_left: usize,
        budget: Option<usize>,
    ) -> Option<Range<usize>> {
        // A merge logs the relocations of a compaction, and the compaction must wait if that log fills up. So
        // a merge that has logged any is not delayed.
        if self.merging.iter().any(|merging| merging.logged > 0) {
            return None;
        }
        let newest = self.free_parts(list, 0..count_of_current(list)).next()?;
        let lengths = lengths_of(&list[newest]);
        let records_max = records_left / 2;
        if let Some(due) = schedule::due(lengths.iter().copied())
            && lengths[due.clone()].iter().sum::<usize>() <= records_max
        {
            return Some(due);
        }
        schedule::within_budget(&lengths, budget?.min(records_max))
    }

    /// Splits a range of the list at its reserved runs, and yields the parts between them. A part may be
    /// empty.
    fn free_parts(&self, list: &List, part: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let mut next_start = part.start;
        list[part].split(|run| self.is_reserved(run)).map(move |runs| {
            let start = next_start;
            // The next part begins after the reserved run.
            next_start += runs.len() + 1;
            start..start + runs.len()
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
