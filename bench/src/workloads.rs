//! The workloads, one file each. A workload opens or receives a store, and adds its figures to the outcome.
//! It sums the data that it reads and knows how much it must find, so a wrong answer ends the run.

mod basic;
mod batches;
mod documents;
mod large;
mod mixed;
mod records;
mod short;
mod stages;

pub(crate) use basic::raw_puts::Kind as RawKind;
#[cfg(feature = "cluster")]
pub(crate) use basic::raw_puts::RawFile;
pub(crate) use short::{MIXED as SHORT_MIXED, NAME as SHORT, ROWS as SHORT_ROWS};
pub(crate) use stages::{Position, Stage, WORKLOADS};
