//! Merges of adjacent runs.
//!
//! | file | contents |
//! | --- | --- |
//! | [`schedule`] | which runs to merge |
//! | [`strategy`] | chooses the method, and merges by copying keys if the log is not cached |
//! | [`by_sorting`] | the fast method: sorts partial keys as numbers |
//! | [`by_comparison`] | the general method, on the merging [`iterator`], which scans use too |
//! | [`filter`], [`placement`], [`deleted_ranges`] | which versions stay, move to a history run, or are dropped |

mod by_comparison;
mod by_sorting;
mod deleted_ranges;
mod filter;
mod iterator;
mod placement;
pub(super) mod schedule;
mod strategy;

#[cfg(test)]
pub(crate) use filter::KeepAll;
pub(crate) use filter::{MergeFilter, SeenBy};
pub(crate) use iterator::{Direction, MergingIterator, RunVersions, UnreadableHead};
pub(crate) use placement::{Merged, Scope};
pub(crate) use strategy::{Abort, merge};
