//! The numbered workloads, and the raw writes that W2 compares with.

pub(super) mod raw_puts;
pub(super) mod w01_load;
pub(super) mod w02_durable_puts;
pub(super) mod w03_get;
pub(super) mod w05_ranges;
pub(super) mod w08_open;
