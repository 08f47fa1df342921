//! The reads of a transaction, which must still hold at its commit.

use std::ops::Bound;
use std::sync::Arc;

use pentad_core::draft::{Keys, Reads};
use pentad_core::turns::{Cut, Span};

use super::StoreKeyspace;
use crate::format::keyspace::{Bounds, bounds_of};
use crate::numbers::Sequence;
use crate::read::snapshot::Snapshot;

/// The condition that the reads of a transaction in one keyspace still hold.
#[derive(Clone, Debug)]
pub(crate) struct Validation {
    /// Keeps newer versions and tombstones until they are checked, even if the caller drops its transaction.
    pub(crate) snapshot: Snapshot,
    pub(crate) keys: Arc<Keys>,
    pub(crate) ranges: Vec<Bounds>,
    pub(crate) is_expiry_a_conflict: bool,
}

impl Validation {
    pub(crate) fn new(snapshot: &Snapshot, reads: &Reads) -> Self {
        Self {
            snapshot: snapshot.clone(),
            keys: Arc::clone(reads.keys()),
            ranges: if reads.has_ranges() {
                reads.ranges().iter().map(bounds_of_span).collect()
            } else {
                Vec::new()
            },
            is_expiry_a_conflict: false,
        }
    }

    /// The approximate memory of the reads in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.keys.bytes() as u64 + self.ranges.iter().map(bytes_of).sum::<u64>()
    }
}

impl StoreKeyspace {
    pub(crate) fn of(Snapshot { pinned }: &Snapshot) -> Self {
        Self { incarnation: pinned.state.log.identity.incarnation, keyspace: pinned.keyspace }
    }
}

pub(crate) fn bounds_of_span(span: &Span) -> Bounds {
    bounds_of::<&[u8]>(&Cut::borrowed_bounds(span))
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
