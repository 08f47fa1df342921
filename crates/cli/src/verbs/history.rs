//! The verbs that list, follow, undo and prune the commits of the batch log.

pub(crate) mod log;
pub(crate) mod prune;
pub(crate) mod undo;
pub(crate) mod watch;
