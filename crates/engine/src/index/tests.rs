//! Tests of the index over an in-memory log: against a naive model, with threads, and by scenario.
//!
//! They use only [`Index`](super::Index), so they hold for any hash index and any ordered index.
//! The header of `store.rs` explains the numbers in the scenarios.

mod against_model;
mod colliding_keys;
mod collisions;
mod compaction;
mod dead_keys;
mod expiry;
mod fake_log;
mod long_keys;
mod model;
mod plan;
mod ranges;
mod rebuilding;
mod relocation;
mod snapshots;
mod store;
mod storms;
mod threads;
mod views;
mod world;
