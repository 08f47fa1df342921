//! The reads of a transaction, which must still hold at its commit.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::StoreKeyspace;
use crate::format::keyspace::Bounds;
use crate::index::View;
use crate::numbers::Sequence;

/// The keys and ranges that a transaction read in one keyspace, and their view. The view stays pinned until
/// the commit is decided, so that newer versions and tombstones are not dropped before they are checked.
#[derive(Clone, Debug)]
pub(crate) struct Reads {
    pub(crate) place: StoreKeyspace,
    pub(crate) view: View,
    pub(crate) keys: BTreeSet<Vec<u8>>,
    pub(crate) ranges: Vec<Bounds>,
}

impl Reads {
    /// The approximate memory of the reads in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let keys: u64 = self.keys.iter().map(|key| key.len() as u64 + 32).sum();
        keys + self.ranges.iter().map(bytes_of).sum::<u64>()
    }
}

/// A condition of [`Batch::when_range`](crate::Batch::when_range).
#[derive(Clone, Debug)]
pub(crate) struct RangeCondition {
    pub(crate) place: Option<StoreKeyspace>,
    pub(crate) bounds: Bounds,
    pub(crate) keys: u64,
    pub(crate) since: Sequence,
}

/// The approximate memory of bounds in bytes.
pub(super) fn bytes_of((lower, upper): &Bounds) -> u64 {
    let of_bound = |bound: &Bound<Vec<u8>>| match bound {
        Bound::Included(key) | Bound::Excluded(key) => key.len() as u64 + 32,
        Bound::Unbounded => 32,
    };
    of_bound(lower) + of_bound(upper)
}
