//! Merges of adjacent runs.
//!
//! | file | contents |
//! | --- | --- |
//! | [`schedule`] | which runs to merge |
//! | [`iterator`] | the keys of several runs in order, for merges and scans |
//! | [`output`] | writes the merged runs |
//! | [`filter`] | which versions stay, move to a history run, or are dropped |

mod filter;
mod iterator;
mod output;
pub(super) mod schedule;

#[cfg(test)]
pub(crate) use filter::KeepAll;
pub(crate) use filter::{MergeFilter, SeenBy};
pub(crate) use iterator::{Direction, MergingIterator, Slice, UnreadableKey};
pub(crate) use output::{Abort, Merged, Scope, merge};
