//! Processes of `pentad serve` for the tests of this workspace.

#![forbid(unsafe_code)]

mod node;

pub use node::{Node, pentad, three_voters};
pub use pentad_testkit::PATIENCE;
