//! Tracks the range tombstones in the log, and where the entries that they hide may remain.
//!
//! Commits add to the list. `maintenance/sweep.rs` removes from it.
//!
//! For a range tombstone, the group leader scans the range once, for the exact count. It writes the deleted
//! keys into the same frame, a few bytes each, for the batch log and watches. Such a commit is a group of its
//! own.

use std::sync::PoisonError;

use crate::env::lock::{Mutex, MutexGuard};
use crate::format::keyspace::prefix_bounds;
use crate::format::range::{RANGES, RangeId, RangeKey};
use crate::index::{Entries, Index};
use crate::numbers::{SegmentId, Sequence};

/// A range tombstone in the log.
#[derive(Clone, Debug)]
pub(crate) struct LiveRangeTombstone {
    pub(crate) id: RangeId,
    /// The key of its system entry.
    pub(crate) key: Vec<u8>,
    pub(crate) covered: CoveredEntries,
}

/// Where hidden entries may remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CoveredEntries {
    /// In the index.
    InIndex,
    /// In the garbage queue, until every view in use includes this commit.
    InGarbageQueue(Sequence),
    /// Only in segments before this one.
    BeforeSegment(SegmentId),
}

/// The range tombstones in the log.
#[derive(Debug, Default)]
pub(crate) struct LiveRangeTombstones(Mutex<Vec<LiveRangeTombstone>>);

impl LiveRangeTombstones {
    pub(crate) fn new(tombstones: Vec<LiveRangeTombstone>) -> Self {
        Self(Mutex::new(tombstones))
    }

    pub(crate) fn list(&self) -> MutexGuard<'_, Vec<LiveRangeTombstone>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a range tombstone that a commit has written.
    pub(crate) fn push(&self, range: &RangeKey) {
        self.list().push(LiveRangeTombstone {
            id: range.id,
            key: range.encode(),
            covered: CoveredEntries::InIndex,
        });
    }
}

/// The range tombstones in the system entries of an index, oldest first. Also returns whether one may be
/// missing because an entry is unreadable.
pub(crate) fn read_range_tombstones<E: Entries>(index: &Index<E>) -> (Vec<RangeKey>, bool) {
    let (lower, upper) = prefix_bounds(RANGES);
    let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
    let mut ranges = Vec::new();
    let mut is_lost = false;
    index.each_system(bounds, |entry| match entry.ok().and_then(RangeKey::decode) {
        Some(range) => ranges.push(range),
        None => is_lost = true,
    });
    (ranges, is_lost)
}
