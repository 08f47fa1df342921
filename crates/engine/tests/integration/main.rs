//! The engine's integration tests, on real and simulated disks. They form one program, because linking each
//! further one takes long.
//!
//! Tests that change the whole process, such as its descriptor limit or its allocator, are programs of their
//! own.

mod arrival;
mod backup;
mod cancellation;
mod compression;
mod concurrency;
mod crash;
mod everyday;
mod found_by_fuzzing;
mod golden;
mod harness;
mod in_memory;
mod index_files;
mod lineage;
mod linked;
mod listing;
mod namespaces;
mod older;
mod over_time;
mod page_cache;
mod planted;
mod range_tombstones;
mod ranges;
mod record_log;
mod regressions;
mod scrub;
mod settings;
mod system_entries;
mod tables;
mod transactions;
mod watching;
