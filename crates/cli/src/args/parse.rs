//! Parses the command line, fits the help to the terminal, and adds tips to clap's errors.
//!
//! Invariant: only the tip of an error changes. A synonym never runs a verb.

use std::ffi::OsString;
use std::io::{self, Write as _};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, Parser as _};

use super::Arguments;
use super::reflow::reflow;
use crate::terminal;

/// Each verb, and its names elsewhere.
const SYNONYMS: [(&str, &[&str]); 8] = [
    ("put", &["set", "add", "insert", "write"]),
    ("get", &["cat", "read"]),
    ("del", &["rm", "remove", "delete"]),
    ("scan", &["list", "ls", "keys", "range"]),
    ("scan --count", &["count", "len", "size", "dbsize"]),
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
            if let Some(tip) = prefix_tip(&error, line) {
                error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
            }
            let is_help = matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
            match terminal::columns() {
                Some(columns) if is_help => exit_with_help(&error, columns),
                _ => error.exit(),
            }
        })
    }
}

fn exit_with_help(help: &clap::Error, columns: usize) -> ! {
    let (mut output, has_colours): (Box<dyn io::Write>, _) = if help.use_stderr() {
        (Box::new(io::stderr()), console::colors_enabled_stderr())
    } else {
        (Box::new(io::stdout()), console::colors_enabled())
    };
    let text = if has_colours { help.render().ansi().to_string() } else { help.render().to_string() };
    // A terminal that has gone away could not show an error either.
    drop(output.write_all(reflow(&text, columns).as_bytes()));
    std::process::exit(help.exit_code())
}

/// Names the option that a bare word lacks, as in `scan docs/`.
fn prefix_tip(error: &clap::Error, line: &[OsString]) -> Option<String> {
    let (ErrorKind::UnknownArgument, Some(ContextValue::String(typed))) =
        (error.kind(), error.get(ContextKind::InvalidArg))
    else {
        return None;
    };
    let parsed = Arguments::command().ignore_errors(true).try_get_matches_from(line).ok()?;
    let verb = parsed.subcommand_name()?;
    if typed.starts_with('-') || !["scan", "watch"].contains(&verb) {
        return None;
    }
    let is_plain = !typed.is_empty() && typed.chars().all(|it| it.is_alphanumeric() || "/:._-".contains(it));
    let prefix = if is_plain { typed } else { "<P>" };
    Some(format!("for the keys with this prefix, use '{verb} --prefix {prefix}'"))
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
