//! Waits, ports, processes, files and random numbers for the tests of all crates.
//!
//! Invariant: this crate uses no other crate of Pentad. Nodes are in `pentad-testkit-nodes`, and not behind a
//! feature: cargo unifies features across the workspace, so the engine's tests would depend on the cluster.

#![forbid(unsafe_code)]

mod files;
mod ports;
mod process;
mod random;
mod skip;
mod wait;

pub use files::{copy_tree, files_below, read_tree};
pub use ports::{free_address, free_port};
pub use process::{Process, built_program, this_program};
pub use random::{Random, spread};
pub use skip::skip;
pub use wait::{Attempt, PATIENCE, until, until_within};
#[cfg(feature = "tokio")]
pub use wait::{eventually, eventually_within};
