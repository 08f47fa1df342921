//! The verbs that list, follow and prune the commits of the batch log.

pub(crate) mod log;
pub(crate) mod prune;
pub(crate) mod watch;
