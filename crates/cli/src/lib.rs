//! The `pentad` command. [`main`] parses the arguments, runs one verb, reports errors, and returns an exit
//! code. `main.rs` calls it; fuzz targets call the parsers.
//!
//! In a program, start with `pentad-any`. Install this crate for the command.
//!
//! `command.rs` runs the verb, and `exit.rs` assigns the exit codes. Each folder uses only those below it:
//!
//! | folder | contents |
//! | --- | --- |
//! | `verbs/` | one module for each verb |
//! | `place/` | opens a directory, a cluster or a bucket as a keyspace, and loads entries into it |
//! | `args/` | the arguments, the help, and the settings of `serve` |
//! | `formats/` | the formats of imports and exports, encodings, gzip, and the reading of inputs |
//! | `terminal/` | output, progress, questions and signals |
//! | `text/` | formats bytes, numbers and times |

#![forbid(unsafe_code)]

mod args;
mod command;
mod error;
mod exit;
mod formats;
#[cfg(feature = "fuzz")]
pub mod fuzzing;
mod place;
mod real_path;
mod terminal;
mod text;
mod verbs;

pub use command::main;
