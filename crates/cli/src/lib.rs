//! The `pentad` command. [`main`] parses the arguments, runs one verb, reports errors, and returns an exit
//! code. `main.rs` calls it; fuzz targets call the parsers.
//!
//! In a program, start with `pentad-any`. Install this crate for the command.
//!
//! `args.rs` defines the arguments, `session.rs` opens a directory, a cluster or a bucket as a keyspace of
//! `pentad-keyspace`, and `exit.rs` assigns the exit codes. `verbs/` has one module per verb, `formats/` one
//! module per format of imports and exports, and `text/` formats bytes, numbers and times.

#![forbid(unsafe_code)]

mod args;
mod bucket;
mod command;
mod decode;
mod error;
mod evictions;
mod exit;
mod formats;
#[cfg(feature = "fuzz")]
pub mod fuzzing;
mod gzip;
mod input;
mod interrupt;
mod loader;
mod log;
mod node_directory;
mod nodes;
mod notify;
mod output;
mod payload;
mod place;
mod progress;
mod real_path;
mod session;
mod settings;
mod spill_buffer;
mod terminal;
mod text;
mod verbs;

pub use command::main;
