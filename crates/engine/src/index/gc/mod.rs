//! Garbage collection: the versions and the range tombstones that wait for old views to end.

mod chunked_queue;
mod queue;
mod range_tombstones;
#[cfg(all(test, not(loom)))]
mod tests;

pub(crate) use queue::{Garbage, Waste};
pub(crate) use range_tombstones::{Hidden, Losses, RangeTombstone, RangeTombstones};
