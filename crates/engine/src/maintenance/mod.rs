//! Background work.

pub(crate) mod checkpoint;
pub(crate) mod compaction;
pub(crate) mod mapped_runs;
pub(crate) mod rate_limiter;
mod sweep;
pub(crate) mod tasks;
pub(crate) mod threads;
mod warm_up;
