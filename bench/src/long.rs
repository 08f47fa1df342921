//! A run of the long workloads, and its tables.

mod page;
mod session;

pub(crate) use session::perform;
