//! The `pentad` command. [`main`] parses the arguments, runs one verb, reports errors, and returns an exit
//! code. `main.rs` calls it; fuzz targets call the parsers.
//!
//! `args.rs` defines the arguments, `session.rs` opens a directory, a cluster or a bucket as a keyspace of
//! `pentad-keyspace`, `verbs/` has one file per verb, `formats/` one file per format of imports and exports, and
//! `exit.rs` the exit codes.

#![forbid(unsafe_code)]

mod args;
mod bucket;
mod command;
mod decode;
mod error;
mod escape;
mod exit;
mod formats;
#[cfg(feature = "fuzz")]
pub mod fuzzing;
mod human;
mod input;
mod interrupt;
mod json;
mod loader;
mod node_directory;
mod nodes;
mod notify;
mod output;
mod payload;
mod place;
mod progress;
mod real_path;
mod repository;
mod session;
mod settings;
mod target;
mod time;
mod typed;
mod verbs;

pub use command::main;
