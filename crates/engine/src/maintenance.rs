//! The background work of an open store.
//!
//! Begin with [`tasks`]: `Maintenance` holds the state of all tasks, and `Maintenance::maintain` runs each of
//! them once. [`threads`] runs the same tasks on a schedule.
//!
//! | module | task |
//! | --- | --- |
//! | [`compaction`] | frees the space of garbage, and restores key order |
//! | [`short_run`] | compacts at the close of a store that was open only briefly |
//! | [`checkpoint`] | writes the indexes to a file, so that the next open is fast |
//! | [`pending`] | keeps that file usable while compactions run |
//! | [`mapped_runs`] | replaces large runs of the index by maps of that file, to save memory |
//! | [`sweep`] | removes dropped namespaces and deleted ranges from the index |
//! | [`receipts`] | removes the receipts of old requests |
//! | [`warm_up`] | loads and maps segments before readers need them |
//!
//! [`rate_limiter`] keeps long tasks from taking a whole processor. The compaction lock makes compactions,
//! checkpoints and backups exclude each other.

pub(crate) mod checkpoint;
pub(crate) mod compaction;
mod feeds;
pub(crate) mod mapped_runs;
mod pending;
pub(crate) mod rate_limiter;
mod receipts;
mod short_run;
mod sweep;
pub(crate) mod tasks;
pub(crate) mod threads;
mod undo;
mod warm_up;
