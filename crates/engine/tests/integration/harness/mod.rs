//! The crash harness: a store on a simulated disk, a model of its expected content, random programs, and
//! power cuts at any of their operations.
//!
//! Invariant: the model knows the engine's public interface and nothing of its storage. Every run is
//! determined by one seed.

pub(crate) mod check;
pub(crate) mod collisions;
pub(crate) mod forged;
pub(crate) mod historical_reads;
pub(crate) mod history;
pub(crate) mod images;
pub(crate) mod model;
pub(crate) mod program;
pub(crate) mod readers;
pub(crate) mod record_logs;
pub(crate) mod records;
pub(crate) mod request;
pub(crate) mod scenarios;
pub(crate) mod small_programs;
pub(crate) mod stop;
pub(crate) mod watcher;
pub(crate) mod world;
