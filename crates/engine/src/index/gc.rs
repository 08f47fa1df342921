//! The data structures of garbage collection.
//!
//! A replaced or deleted version stays until the oldest snapshot includes the commit that ended it. Single
//! versions wait in the garbage [`queue`], and deleted ranges in [`range_tombstones`]. The index then reports
//! them as dropped, and compaction reclaims their space. Their records stay in the ordered index until a
//! merge. The operations on the index are in [`collect_garbage`](crate::index::collect_garbage) and [`sweep_deleted`](crate::index::sweep_deleted).

mod chunked_queue;
mod interval_tree;
mod queue;
mod range_tombstones;
mod span_set;
#[cfg(all(test, not(loom)))]
mod tests;

pub(crate) use queue::{GarbageItem, GarbageQueue};
pub(crate) use range_tombstones::{DeletedTotals, RangeTombstone, RangeTombstoneSet, RangeTombstones};
pub(crate) use span_set::SpanSet;
