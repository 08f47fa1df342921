//! The engine's integration tests, on real and simulated disks. They form one program, because linking each
//! further one takes long.
//!
//! Tests that change the whole process, such as its descriptor limit or its allocator, are programs of their
//! own.

mod api;
mod background;
mod backup;
mod backup_faults;
mod busy_recovery;
mod cluster_backup;
mod continuous_backup;
mod crash;
mod found_by_fuzzing;
mod golden;
mod harness;
mod index_files;
mod linked_segments;
mod over_time;
#[cfg(target_os = "linux")]
mod page_cache;
mod planted;
mod processes;
mod record_log;
mod regressions;
mod scrub;

#[cfg(not(target_os = "linux"))]
#[test]
fn page_cache() {
    pentad_testkit::skip("page_cache", "needs Linux for /proc");
}
