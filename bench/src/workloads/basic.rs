//! The workloads W1 to W10, and the raw writes that W2 compares with.

mod bare_group_commit;
pub(super) mod raw_puts;
pub(super) mod w01_load;
pub(super) mod w02_durable_puts;
pub(super) mod w03_get;
pub(super) mod w04_absent;
pub(super) mod w05_ranges;
pub(super) mod w06_overwrite;
pub(super) mod w07_get_many;
pub(super) mod w08_open;
pub(super) mod w09_disk;
pub(super) mod w10_memory;
