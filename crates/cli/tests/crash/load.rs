//! A load that its parent can predict. The seed, the round, the thread and the number of the step determine
//! each step, so the parent can compute the expected contents of the store from the number of
//! acknowledgements.
//!
//! `program` defines the steps. `process` executes them in a child that reports each acknowledgement. `history`
//! tracks what the store must contain and compares.

mod history;
mod process;
mod program;

pub(crate) use history::History;
pub(crate) use process::{Load, options};
