//! A run of the long workloads, its tables and its targets.

mod page;
mod session;
mod targets;

pub(crate) use session::perform;
