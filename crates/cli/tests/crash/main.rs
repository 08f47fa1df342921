//! The real program on the real kernel: killed at random moments, with failing system calls, and on a full
//! disk.
//!
//! Invariant: after any failure of the process, the store opens, verifies, and holds all acknowledged data
//! unaltered. `cargo xtask stress crash` runs these tests. They take minutes and need tools that not every
//! machine has. A test that cannot run prints a line that begins with `skipped: ` and does not count as
//! passed.

#![forbid(unsafe_code)]

#[path = "../support/mod.rs"]
mod support;

mod backup_targets;
mod disk;
mod file_systems;
mod full_node;
mod full_server;
mod health;
mod kill;
mod load;
mod other_user;
mod settings;
mod shared_folders;
mod syscalls;
mod three_machines;
