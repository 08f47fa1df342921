//! Merges of runs.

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
pub(crate) use filter::{Keep, Sight};
pub(crate) use iterator::{Contest, Direction, Lost, Taken};
pub(crate) use placement::{Merged, Scope};
pub(crate) use strategy::{Halt, merge};
