//! The files of checkpoints.

pub(crate) mod covered;
pub(crate) mod page_sums;
pub(crate) mod reader;
pub(crate) mod writer;
