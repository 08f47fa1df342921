//! Background work.

pub(crate) mod checkpoint;
pub(crate) mod compaction;
pub(crate) mod mapped_runs;
pub(crate) mod rate_limiter;
pub(crate) mod sweep;
pub(crate) mod tasks;
pub(crate) mod threads;
pub(crate) mod warm_up;
