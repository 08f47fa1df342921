//! The workloads, one file each. A workload opens or receives a store, and adds its figures to the outcome.
//! It sums the data that it reads and knows how much it must find, so a wrong answer ends the run.

mod bare_group_commit;
mod batches;
mod churn;
mod documents;
mod large;
mod mixed;
mod ordinary;
mod queue;
mod raw_puts;
mod sessions;
mod stages;
mod stream;
mod w01_load;
mod w02_durable_puts;
mod w03_get;
mod w04_absent;
mod w05_ranges;
mod w06_overwrite;
mod w07_get_many;
mod w08_open;
mod w09_disk;
mod w10_memory;
mod ycsb;

#[cfg(feature = "cluster")]
pub(crate) use raw_puts::{Kind as RawKind, RawFile};
pub(crate) use stages::{Stage, WORKLOADS};
