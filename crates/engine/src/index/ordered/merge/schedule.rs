//! Chooses the runs to merge: a size-tiered policy. Each function takes the lengths of adjacent runs in
//! records, newest first, and returns the positions of the runs to merge.
//!
//! [`due`] is the usual rule. It sorts runs into *levels* by their length:
//!
//! | level | records | runs that trigger a merge |
//! | --- | --- | --- |
//! | 0 | below 8 | 8 |
//! | 1 | 8 to 31 | 4 |
//! | 2, and so on | 32 to 127, and so on | 4 |
//!
//! The runs of a full level are merged together with all newer runs. For example, in `[1, 8, 9, 31, 8, 64]`
//! level 1 is full, so the first five runs are merged. Level 0 holds the tiny runs of single puts. It allows
//! twice as many runs, because the fixed cost of a merge outweighs their few records.
//!
//! The other rules merge earlier: [`within_budget`] for scans, [`next_stage`] on the way to a single run, and
//! [`forced`] for a list that is too long.
//!
//! A range seeks in every run, so small merges go first: they remove the most runs for their work.
//!
//! Invariant: only adjacent runs are merged, and a record is merged about once each time its run grows
//! fourfold.

use std::ops::Range;

/// This many runs of one level trigger a merge.
const FAN_IN: usize = 4;

/// Runs with fewer records form level 0.
const TINY: usize = 8;
/// This many runs of level 0 trigger a merge.
pub(crate) const TINY_FAN_IN: usize = 8;

/// The number of runs that are merged at a time when the list is too long.
const FORCED_RUNS: usize = 8;

/// A merge of fewer records ends too soon to need earlier stages.
const STAGED_RECORDS_MIN: usize = 2 << 20;
/// A stage that removes only one run is not worth its work.
const STAGE_RUNS_MIN: usize = 3;

/// The adjacent runs that are due for a merge, given the lengths of all runs, newest first.
pub(crate) fn due(lengths: impl IntoIterator<Item = usize>) -> Option<Range<usize>> {
    let mut level = 0;
    let mut runs_in_level = 0;
    let mut end = 0;
    // Count the runs of each level, and stop after the first full level. Levels ascend along the list, except
    // for a run that shrank in a merge. Such a run does not count, but is merged with its neighbours.
    for length in lengths {
        let run_level = level_of(length);
        if run_level > level {
            if runs_in_level >= fan_in(level) {
                break;
            }
            level = run_level;
            runs_in_level = 0;
        }
        if run_level == level {
            runs_in_level += 1;
        }
        end += 1;
    }
    (runs_in_level >= fan_in(level)).then_some(0..end)
}

/// The new runs to merge to speed up scans, with at most `budget` records in total. A large run is not
/// rewritten for a few new records, because those cost a scan little.
pub(crate) fn within_budget(lengths: &[usize], budget: usize) -> Option<Range<usize>> {
    /// A run of up to this many records is always worth rewriting.
    const SMALL_RUN_RECORDS: usize = 4096;
    /// A larger run is worth rewriting if it is at most this many times as long as all newer runs together.
    const SIZE_RATIO_MAX: usize = 32;
    let mut newer_records = 0;
    let mut end = 0;
    for (at, length) in lengths.iter().enumerate() {
        if newer_records + length > budget {
            break;
        }
        if *length <= SMALL_RUN_RECORDS.max(newer_records * SIZE_RATIO_MAX) {
            end = at + 1;
        }
        newer_records += length;
    }
    (end > 1).then_some(0..end)
}

/// The runs to merge next on the way to a single run. Scans seek in all inputs until a merge ends, which
/// takes seconds in a large index. So the small runs are merged first, in stages. Each stage has at most a
/// quarter of the records of the next one, so the stages add at most a third to the work.
pub(crate) fn next_stage(lengths: &[usize]) -> Range<usize> {
    if lengths.iter().sum::<usize>() < STAGED_RECORDS_MIN {
        return 0..lengths.len();
    }
    // Work backward from the last stage, which merges all runs, to the first stage.
    let mut stage = lengths;
    loop {
        let records_max = stage.iter().sum::<usize>() / FAN_IN;
        let earlier_stage = newest_runs_within(stage, records_max);
        if earlier_stage.len() < STAGE_RUNS_MIN {
            return 0..stage.len();
        }
        stage = earlier_stage;
    }
}

/// The lengths of as many of the newest runs as have at most `records_max` records together.
fn newest_runs_within(lengths: &[usize], records_max: usize) -> &[usize] {
    let mut records = 0;
    for (at, length) in lengths.iter().enumerate() {
        records += length;
        if records > records_max {
            return &lengths[..at];
        }
    }
    lengths
}

/// The number of runs that fill a level.
fn fan_in(level: u32) -> usize {
    if level == 0 { TINY_FAN_IN } else { FAN_IN }
}

/// The adjacent runs that are cheapest to merge, for a list that is too long.
pub(crate) fn forced(lengths: &[usize]) -> Option<Range<usize>> {
    let width = lengths.len().min(FORCED_RUNS);
    if width < 2 {
        return None;
    }
    let costs = lengths.windows(width).map(|group| group.iter().sum::<usize>());
    let (start, _) = costs.enumerate().min_by_key(|(_, cost)| *cost)?;
    Some(start..start + width)
}

/// The level of a run: 0 below [`TINY`] records, and one more for each factor of four.
fn level_of(length: usize) -> u32 {
    if length < TINY { 0 } else { 1 + (length / TINY).ilog2() / 2 }
}

#[cfg(test)]
mod tests {
    use super::{due, forced, next_stage, within_budget};

    #[test]
    fn a_large_index_merges_its_small_runs_before_all_runs() {
        let stage =
            |thousands: &[usize]| next_stage(&Vec::from_iter(thousands.iter().map(|length| length << 10)));
        // A merge of about ten million records begins with the smallest runs, and ends with all runs.
        assert_eq!(stage(&[16, 16, 64, 256, 256, 1024, 4096, 4096]), 0..4);
        assert_eq!(stage(&[96, 256, 256, 1024, 4096, 4096]), 0..4);
        assert_eq!(stage(&[1632, 4096, 4096]), 0..3);
        assert_eq!(stage(&[16, 16, 4096]), 0..3, "a stage for two runs");
        assert_eq!(stage(&[16, 16, 16, 256, 256, 256]), 0..6, "a small index");
    }

    #[test]
    fn ranges_get_a_merge_within_their_budget_but_no_rewrite_for_a_few_records() {
        // A larger budget pays for more runs.
        assert_eq!(within_budget(&[1, 8, 600, 10_000], 8), None);
        assert_eq!(within_budget(&[1, 8, 600, 10_000], 10_000), Some(0..3));
        assert_eq!(within_budget(&[1, 8, 600, 10_000], 20_000), Some(0..4));
        // A million records are not rewritten for nine new ones, but they are for a hundred thousand.
        assert_eq!(within_budget(&[1, 8, 1_000_000], usize::MAX), Some(0..2));
        assert_eq!(within_budget(&[1, 100_000, 1_000_000], usize::MAX), Some(0..3));
    }

    #[test]
    fn four_runs_of_a_level_are_merged_with_the_younger_ones_and_without_the_older() {
        assert_eq!(due([]), None);
        assert_eq!(due([1, 1, 1]), None);
        // Seven tiny runs are not due, but eight are.
        assert_eq!(due([1, 7, 1, 3, 2, 1, 1, 8, 64]), None);
        assert_eq!(due([1, 7, 1, 3, 2, 1, 1, 1, 8, 64]), Some(0..8));
        // Four runs of level 1.
        assert_eq!(due([1, 8, 9, 31, 8, 64, 100]), Some(0..5));
        // One run of each level.
        assert_eq!(due([1, 8, 32, 128, 512, 2048]), None);
        // Four runs of level 2, with a run between them that has shrunk.
        assert_eq!(due([1, 32, 2, 32, 64, 127, 128]), Some(0..6));
    }

    #[test]
    fn a_list_that_must_not_grow_merges_its_cheapest_neighbours() {
        assert_eq!(forced(&[5]), None);
        assert_eq!(forced(&[5, 1000]), Some(0..2));
        assert_eq!(forced(&[90, 9, 1, 1, 1, 1, 1, 1, 1, 1, 70]), Some(2..10));
    }
}
