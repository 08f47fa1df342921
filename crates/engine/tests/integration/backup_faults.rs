//! F38: a backup that reports success can be restored, whatever has happened to its store or its target.

mod failed_syncs;
mod fixture;
mod random;
#[cfg(target_os = "linux")]
mod real_disk;
mod revocations;
mod source;
mod target;
