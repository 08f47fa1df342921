//! Tests of the hash index: against a map, for corner cases, with threads, and under loom for all
//! interleavings of small tables.

#[cfg(not(loom))]
mod against_map;
#[cfg(not(loom))]
mod buckets;
#[cfg(not(loom))]
mod checks;
#[cfg(not(loom))]
mod corners;
#[cfg(not(loom))]
mod frozen;
mod hashes;
#[cfg(not(loom))]
mod mapped;
#[cfg(loom)]
mod models;
#[cfg(not(loom))]
mod size;
#[cfg(not(loom))]
mod threads;
