//! Tests of the index over a log in memory: against a naive model, under threads, and scenario by scenario.
//!
//! All but those of the order of keys, of crowds and of garbage ask [`Index`](super::Index) alone, so they hold for any slot
//! table and any ordered index.

mod against_model;
mod colliding_keys;
mod collisions;
mod compaction;
mod dead_keys;
mod expiry;
mod fake_log;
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
