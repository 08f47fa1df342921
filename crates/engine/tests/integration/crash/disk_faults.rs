//! F07 to F10 and F36: calls that fail, disks that fill up, and files that another process changes.

mod every_call;
mod f07_failed_sync;
mod f08_failed_write;
mod f09_deleted_streams;
mod f09_full_disk;
mod f10_compaction;
// Windows neither truncates nor replaces a mapped file.
#[cfg(unix)]
mod f10_external_changes;
mod f36_way_out;
