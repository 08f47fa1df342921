//! Long-running workloads: a queue, a cache, a session table and a shipped log. Their stores must stay as
//! small and as fast as a new store with the same entries.
//!
//! Invariant: the tests judge counts, never times: the bytes of the index and of the disk, and the versions
//! that ranges step over. `cargo xtask stress over-time --minutes 60` runs the same workloads for an hour.

mod cache;
mod past;
mod queue;
mod runner;
mod sessions;
mod shipped_log;
mod short_runs;
mod streams;
