//! Tracks the range tombstones in the log, and where the entries that they hide may remain.
//!
//! Commits add to the list. `maintenance/sweep.rs` removes from it.

use std::sync::PoisonError;

use crate::env::lock::{Mutex, MutexGuard};
use crate::format::keyspace::prefix_bounds;
use crate::format::range::{RANGES, RangeId, RangeKey};
use crate::index::{Entries, Index};
use crate::numbers::{SegmentId, Sequence};

/// A range tombstone in the log.
#[derive(Clone, Debug)]
pub(crate) struct Standing {
    pub(crate) id: RangeId,
    /// The key of its system entry.
    pub(crate) key: Vec<u8>,
    pub(crate) rest: Rest,
}

/// Where hidden entries may remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    /// In the index.
    InIndex,
    /// In the garbage queue, until every view in use includes this commit.
    Waiting(Sequence),
    /// Only in segments before this one.
    Before(SegmentId),
}

/// The range tombstones in the log.
#[derive(Debug, Default)]
pub(crate) struct StandingRanges(Mutex<Vec<Standing>>);

impl StandingRanges {
    pub(crate) fn new(standing: Vec<Standing>) -> Self {
        Self(Mutex::new(standing))
    }

    pub(crate) fn list(&self) -> MutexGuard<'_, Vec<Standing>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a range tombstone that a commit has written.
    pub(crate) fn push(&self, range: &RangeKey) {
        self.list().push(Standing { id: range.id, key: range.encode(), rest: Rest::InIndex });
    }
}

/// The range tombstones in the system entries of an index, oldest first. Also returns whether one may be
/// missing because an entry is unreadable.
pub(crate) fn ranges_told<E: Entries>(index: &Index<E>) -> (Vec<RangeKey>, bool) {
    let (lower, upper) = prefix_bounds(RANGES);
    let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
    let (mut ranges, mut is_lost) = (Vec::new(), false);
    index.each_system(bounds, |entry| match entry.ok().and_then(RangeKey::decode) {
        Some(range) => ranges.push(range),
        None => is_lost = true,
    });
    (ranges, is_lost)
}
