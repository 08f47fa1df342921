//! The file system: the [`Disk`](disk::Disk) and [`File`](disk::File) traits, and their implementations for the
//! operating system and for a store in memory. The simulated disk is in `env/sim`, and that of Windows in
//! `env/windows`.

pub(super) mod disk;
#[cfg(unix)]
pub(super) mod file_lock;
pub(super) mod file_system;
pub(super) mod memory_disk;
#[cfg(unix)]
mod owner;
#[cfg(unix)]
pub(super) mod parent_only;
pub(super) mod poisoning_disk;
#[cfg(unix)]
pub(super) mod preallocate;
#[cfg(unix)]
pub(super) mod real_disk;
pub(super) mod real_file;
pub(super) mod store_file;
pub(super) mod takeover_guard;
#[cfg(any(windows, test, feature = "sim"))]
pub(super) mod trash;
mod writeback;
