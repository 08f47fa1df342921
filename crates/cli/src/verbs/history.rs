//! The verbs that list, follow, undo and prune the commits of the batch log, and the one for its feeds.

pub(crate) mod feeds;
pub(crate) mod log;
pub(crate) mod prune;
pub(crate) mod undo;
pub(crate) mod watch;
