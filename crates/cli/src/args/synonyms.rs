//! Suggests our verb when the user types the name that another program uses for it.
//!
//! Invariant: only the tip of an error changes. A synonym never runs a verb.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, Parser as _};

use super::Arguments;

/// Each verb, and its names elsewhere.
const SYNONYMS: [(&str, &[&str]); 7] = [
    ("put", &["set", "add", "insert", "write"]),
    ("get", &["cat", "read"]),
    ("del", &["rm", "remove", "delete"]),
    ("scan", &["list", "ls", "keys", "range"]),
    ("import", &["load"]),
    ("export", &["dump"]),
    ("copy", &["cp", "move", "mv", "migrate"]),
];

impl Arguments {
    /// Parses a command line, or ends the process with clap's message.
    pub(crate) fn parse_or_exit(line: &[OsString]) -> Self {
        Self::try_parse_from(line).unwrap_or_else(|mut error| {
            if let Some(verb) = meant(&error, line) {
                // By spelling alone, clap would suggest `get` for `set`.
                error.insert(ContextKind::SuggestedSubcommand, ContextValue::String(verb.to_owned()));
            }
            error.exit()
        })
    }
}

/// The verb that the user meant, if `error` refuses one of its synonyms.
fn meant(error: &clap::Error, line: &[OsString]) -> Option<&'static str> {
    let (ErrorKind::InvalidSubcommand, Some(ContextValue::String(typed))) =
        (error.kind(), error.get(ContextKind::InvalidSubcommand))
    else {
        return None;
    };
    let (verb, _) = SYNONYMS.iter().find(|(_, synonyms)| synonyms.contains(&&*typed.to_lowercase()))?;
    // `cluster rm` does not mean `del`.
    let parsed = Arguments::command().ignore_errors(true).try_get_matches_from(line).ok()?;
    parsed.subcommand().is_none().then_some(verb)
}
