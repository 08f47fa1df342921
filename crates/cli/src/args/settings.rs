//! Settings of `serve` from a file and from the environment, for options that are not on the command line.
//!
//! A *setting* is a long option of `serve`. A *switch* is an option without a value.
//!
//! Invariant: a setting is always an option of `serve`: its key is the long name, the same code checks its
//! value, and a new option is automatically a setting. The command line overrides the environment, and the
//! environment overrides the file.
//!
//! | file | contents |
//! | --- | --- |
//! | `known` | the list of settings, from the options of `serve` |
//! | `file` | settings from a TOML file |
//! | `environment` | settings from environment variables |
//! | `secrets` | refuses a token or a key in place of a setting or an option |
//! | `sources` | all settings as one command line, with the source of each |

mod environment;
mod file;
mod known;
mod secrets;
mod sources;

pub(crate) use environment::default_store;
pub(crate) use known::{Schema, Setting};
pub(crate) use sources::{Sources, command_line};
