//! Tracks the range tombstones in the log, so that each can be removed when it hides nothing any more.
//!
//! The older entries in the range of a tombstone are *covered*: they are hidden, but still exist. The
//! tombstone must stay in the log while a covered entry is on the disk, or recovery would bring that entry
//! back.
//!
//! 1. A commit writes the tombstone, and adds it to [`LiveRangeTombstones`]. An open fills that list from the
//!    index, with [`read_range_tombstones`].
//! 2. The sweep (`maintenance/sweep.rs`) moves the tombstone through the states of [`CoveredEntries`].
//! 3. When compaction has removed all segments that may hold a covered entry, the sweep deletes the
//!    tombstone.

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

/// Where the entries that a range tombstone covers may remain. The states follow each other in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CoveredEntries {
    /// The index still has them, because the sweep has not removed them yet.
    InIndex,
    /// The sweep has removed them from the index. The queue of replaced versions may still have some, until
    /// every view in use includes this commit.
    InGarbageQueue(Sequence),
    /// Only segments with a lower id than this one may still have them.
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

/// Reads the range tombstones from the system entries of an index, oldest first. The second result is `true`
/// if a tombstone may be missing, because an entry is unreadable or its key is invalid.
pub(crate) fn read_range_tombstones<E: Entries>(index: &Index<E>) -> (Vec<RangeKey>, bool) {
    let (lower, upper) = prefix_bounds(RANGES);
    let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
    let mut ranges = Vec::new();
    let mut may_be_incomplete = false;
    index.each_system(bounds, |entry| match entry.ok().and_then(RangeKey::decode) {
        Some(range) => ranges.push(range),
        None => may_be_incomplete = true,
    });
    (ranges, may_be_incomplete)
}
