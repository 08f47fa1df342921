//! Refuses a token or a private key in an argument that is not meant for one.
//!
//! Such a secret would become the name of a directory, a part of a request, or a line of output. Keys and
//! values may hold anything.

use std::ffi::{OsStr, OsString};

use clap::{ArgMatches, Command, CommandFactory as _};
use pentad_client::security::redact;

use crate::args::Arguments;
use crate::error::{Failure, Result};

/// The argument of `token revoke`, which takes a whole token too.
const REVOKED: &str = "id";

/// Refuses a command line with a secret in the wrong place.
pub(super) fn check_line(line: &[OsString]) -> Result<()> {
    if !line.iter().any(|word| has_secret(word)) {
        return Ok(());
    }
    let mut command = Arguments::command();
    match command.try_get_matches_from_mut(line) {
        Ok(matches) => check_matches(&command, &matches),
        // Clap would print the secret. A `Failure` is redacted before it reaches standard error.
        Err(error) if error.use_stderr() => {
            Err(Failure::Usage(error.to_string().trim_start_matches("error: ").trim_end().to_owned()))
        }
        Err(_help) => Ok(()),
    }
}

/// Refuses a secret as the value of the option or setting `name`.
pub(super) fn check_value(name: &str, value: &OsStr) -> Result<()> {
    if !has_secret(value) {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "{name} was given a secret, which is not shown here; --token-file takes the path of a file with a \
         token, and PENTAD_TOKEN takes the token itself; --encryption-key-file takes a path too"
    )))
}

fn check_matches(command: &Command, matches: &ArgMatches) -> Result<()> {
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        let is_data = matches.try_get_many::<OsString>(id).is_ok();
        if is_data || id == REVOKED {
            continue;
        }
        let name = argument.get_long().map_or_else(|| id.to_uppercase(), |long| format!("--{long}"));
        if let Ok(Some(values)) = matches.try_get_raw(id) {
            for value in values {
                check_value(&name, value)?;
            }
        }
    }
    if let Some((name, matches)) = matches.subcommand()
        && let Some(verb) = command.find_subcommand(name)
    {
        check_matches(verb, matches)?;
    }
    Ok(())
}

fn has_secret(word: &OsStr) -> bool {
    let text = word.to_string_lossy();
    redact(&text) != text
}
