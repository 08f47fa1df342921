//! The crash harness: a store on a simulated disk, a model of its expected content, random programs, and
//! power cuts at any of their operations.
//!
//! Invariant: the model knows the engine's public interface and nothing of its storage. Every run is
//! determined by one seed.

pub(crate) mod backups;
pub(crate) mod check;
pub(crate) mod collisions;
pub(crate) mod followers;
pub(crate) mod forged;
pub(crate) mod history;
pub(crate) mod images;
pub(crate) mod linked;
pub(crate) mod model;
pub(crate) mod namespace_rot;
pub(crate) mod namespaces;
pub(crate) mod older;
pub(crate) mod program;
pub(crate) mod ranges;
pub(crate) mod record_log_faults;
pub(crate) mod record_logs;
pub(crate) mod request;
pub(crate) mod scenarios;
pub(crate) mod small_programs;
pub(crate) mod sorting;
pub(crate) mod stop;
pub(crate) mod system_entries;
pub(crate) mod transactions;
pub(crate) mod views;
pub(crate) mod world;
