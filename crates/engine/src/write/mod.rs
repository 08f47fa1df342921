//! Group commit: many callers, one leader at a time.
//!
//! `queue` decides who leads, and `bell` wakes waiting threads. `panics` gives every caller a result even if
//! the leader panics. `evaluate` converts batches to entries, based on the published state and on the earlier
//! commits of the group (`overlay`). `revision` counts the versions of each key. `leader` writes and syncs
//! the evaluated jobs (`step`), and `publish` makes them visible. `future` is the interface that does not
//! block.

pub(crate) mod batch;
pub(crate) mod committer;
pub(crate) mod evaluate;
pub(crate) mod future;
mod item;
pub(crate) mod job;
pub(crate) mod leader;
mod linking;
pub(crate) mod overlay;
mod planted;
mod publish;
pub(crate) mod queue;
pub(crate) mod range_tombstones;
mod revision;
pub(crate) mod settings;
mod step;
pub(crate) mod stream;
