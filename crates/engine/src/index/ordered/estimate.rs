//! Estimates the size of a range, divides a range into parts, and samples records. The first two use the
//! positions of the bounds in the runs, and read no records between them.
//!
//! Invariant: all answers describe the current runs. Older versions, tombstones and records that a merge has
//! yet to drop count as live rows.

use std::ops::{Bound, Range};
use std::sync::Arc;

use super::list::{List, RunList};
use super::run::{Keys, Run, SeekReader};
use crate::format::address::Address;

impl RunList {
    /// Calls `show` with the addresses of `length` adjacent records out of every `step` in the current runs.
    pub(crate) fn sample(&self, step: usize, length: usize, show: &mut dyn FnMut(&[Address])) {
        let mut addresses = Vec::with_capacity(length);
        for run in self.all().iter().filter(|run| !run.is_history()) {
            for end in (step.midpoint(length)..=run.len()).step_by(step) {
                addresses.clear();
                addresses.extend((end - length..end).map(|record| run.pointer(record).address()));
                show(&addresses);
            }
        }
    }

    /// The number of records between the bounds. Each version counts. Costs a seek in every run.
    pub(crate) fn count_between<K: Keys>(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>, keys: &K) -> usize {
        let list = self.list();
        ranges(&list, lower, upper, keys).map(|(_, range)| range.len()).sum()
    }

    /// At most `parts - 1` distinct ascending keys that divide the range into about equal parts. They come
    /// from the run that has the most records in the range.
    pub(crate) fn dividers<K: Keys>(
        &self,
        lower: Bound<&[u8]>,
        upper: Bound<&[u8]>,
        parts: usize,
        keys: &K,
    ) -> Vec<Vec<u8>> {
        let list = self.list();
        let largest = ranges(&list, lower, upper, keys).max_by_key(|(_, range)| range.len());
        let Some((run, range)) = largest else { return Vec::new() };
        let mut dividers: Vec<Vec<u8>> = Vec::new();
        for part in 1..parts {
            let record = range.start + range.len() / parts * part + range.len() % parts * part / parts;
            // The first key would make an empty part. Unreadable keys are skipped.
            if record == range.start || record >= range.end {
                continue;
            }
            let key = run.key(record, keys, <[u8]>::to_vec);
            dividers.extend(key.ok().filter(|key| dividers.last().is_none_or(|last| last < key)));
        }
        dividers
    }
}

/// The current runs, each with its records between the bounds.
fn ranges<'l, K: Keys>(
    list: &'l List,
    lower: Bound<&[u8]>,
    upper: Bound<&[u8]>,
    keys: &K,
) -> impl Iterator<Item = (&'l Arc<Run>, Range<usize>)> {
    let current = list.iter().filter(|run| !run.is_history());
    current.map(move |run| (run, run.range(lower, upper, &SeekReader::new(keys))))
}
