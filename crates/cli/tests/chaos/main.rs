//! Real nodes under faults of processes, links, disks and clocks, while clients read and write.
//!
//! Invariant: the history of every key is linearizable, and after the faults all nodes have equal contents.
//! `cargo xtask stress chaos` runs these tests for any length of time.

#![forbid(unsafe_code)]

#[path = "../support/replica.rs"]
mod replica;

mod clients;
mod cluster;
mod faults;
mod history;
mod machine;
mod node;
mod rounds;
mod saved;
mod settings;
