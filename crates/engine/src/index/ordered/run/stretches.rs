//! A cache of stretches of records in one run, so that only the first reader passes them one by one.
//!
//! A range finds the version of its view by binary search, and skips the older ones. A run remembers where
//! the versions of a hot key end. It also remembers its stretches of long keys whose entries compaction has
//! removed, because no search can order those.
//!
//! Invariant: the stretches do not overlap.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::env::lock::{Mutex, MutexGuard};

/// Passing fewer records is as cheap as a lookup.
pub(super) const RECORDS_MIN: usize = 16;

/// The end of each stretch, by its first record.
#[derive(Debug, Default)]
pub(crate) struct Stretches(Mutex<BTreeMap<usize, usize>>);

impl Stretches {
    /// The stretch that contains a record.
    pub(super) fn around(&self, record: usize) -> Option<Range<usize>> {
        let ends = self.ends();
        let (&start, &end) = ends.range(..=record).next_back()?;
        (record < end).then_some(start..end)
    }

    /// Adds a stretch unless it is short. It replaces the stretches that it overlaps.
    pub(super) fn insert(&self, records: Range<usize>) {
        if records.len() < RECORDS_MIN {
            return;
        }
        let mut ends = self.ends();
        while let Some((&start, &end)) = ends.range(..records.end).next_back()
            && end > records.start
        {
            ends.remove(&start);
        }
        ends.insert(records.start, records.end);
    }

    pub(crate) fn clear(&self) {
        self.ends().clear();
    }

    fn ends(&self) -> MutexGuard<'_, BTreeMap<usize, usize>> {
        self.0.lock().expect("no thread panicked while changing the stretches")
    }
}
