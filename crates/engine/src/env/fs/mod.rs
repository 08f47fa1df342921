//! The file system: the [`Disk`](disk::Disk) and [`File`](disk::File) traits, and their implementations for the
//! operating system and for a store in memory. The simulated disk is in `env/sim`.

pub(super) mod disk;
pub(super) mod file_lock;
pub(super) mod memory_disk;
mod owner;
pub(super) mod parent_only;
pub(super) mod poisoning_disk;
mod preallocate;
pub(super) mod real_disk;
mod real_file;
pub(super) mod store_file;
mod writeback;
