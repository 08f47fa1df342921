//! Parses the command line, fits the help to the terminal, and adds tips to clap's errors.
//!
//! clap returns both a mistake and a request for help as an error. Before the process ends with that error,
//! this file improves it in three cases:
//!
//! - `pentad set` uses another program's name for a verb, so the tip suggests `put`.
//! - `pentad scan docs/` lacks an option, so the tip suggests `--prefix docs/`.
//! - Help for a terminal is wrapped to the terminal's width.
//!
//! Invariant: only the tip of an error changes. A synonym never runs a verb.

use std::ffi::OsString;
use std::io::{self, Write as _};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, Parser as _};

use super::Arguments;
use super::reflow::reflow;
use crate::terminal;

/// Verbs, each with the names that other programs have for it.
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
        let mut error = match Self::try_parse_from(line) {
            Ok(arguments) => return arguments,
            Err(error) => error,
        };
        add_tips(&mut error, line);
        let is_help = matches!(
            error.kind(),
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        );
        match terminal::columns() {
            Some(columns) if is_help => exit_with_help(&error, columns),
            _ => error.exit(),
        }
    }
}

fn add_tips(error: &mut clap::Error, line: &[OsString]) {
    if let Some(verb) = verb_for_synonym(error, line) {
        // This replaces clap's own suggestion, which goes by spelling and would be `get` for `set`.
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::String(verb.to_owned()));
    }
    if let Some(tip) = prefix_tip(error, line) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}

/// The verb that the user meant, if `error` refuses one of its synonyms.
fn verb_for_synonym(error: &clap::Error, line: &[OsString]) -> Option<&'static str> {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return None;
    }
    let ContextValue::String(typed_word) = error.get(ContextKind::InvalidSubcommand)? else { return None };
    let lowercase_word = typed_word.to_lowercase();
    let (verb, _) = SYNONYMS.iter().find(|(_, synonyms)| synonyms.contains(&lowercase_word.as_str()))?;
    // The word must stand in the place of the verb: `cluster rm` does not mean `del`.
    let follows_valid_verb = parse_ignoring_errors(line)?.subcommand().is_some();
    if follows_valid_verb { None } else { Some(*verb) }
}

/// Suggests `--prefix`, if `error` refuses a bare word after `scan` or `watch`.
fn prefix_tip(error: &clap::Error, line: &[OsString]) -> Option<String> {
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }
    let ContextValue::String(typed_word) = error.get(ContextKind::InvalidArg)? else { return None };
    let parsed = parse_ignoring_errors(line)?;
    let verb = parsed.subcommand_name()?;
    let is_option = typed_word.starts_with('-');
    if is_option || !["scan", "watch"].contains(&verb) {
        return None;
    }
    // The tip repeats the word only if a shell would take it without quotes.
    let is_plain = |character: char| character.is_alphanumeric() || "/:._-".contains(character);
    let needs_quotes = typed_word.is_empty() || !typed_word.chars().all(is_plain);
    let prefix = if needs_quotes { "<P>" } else { typed_word.as_str() };
    Some(format!("for the keys with this prefix, use '{verb} --prefix {prefix}'"))
}

/// Parses as much of a faulty command line as possible, to learn its verb.
fn parse_ignoring_errors(line: &[OsString]) -> Option<clap::ArgMatches> {
    Arguments::command().ignore_errors(true).try_get_matches_from(line).ok()
}

/// Prints the help where clap would print it, wrapped to `columns`, and ends the process.
fn exit_with_help(help: &clap::Error, columns: usize) -> ! {
    let (mut output, has_colours): (Box<dyn io::Write>, _) = if help.use_stderr() {
        (Box::new(io::stderr()), console::colors_enabled_stderr())
    } else {
        (Box::new(io::stdout()), console::colors_enabled())
    };
    let text = if has_colours { help.render().ansi().to_string() } else { help.render().to_string() };
    // A failed write is ignored, because a terminal that has gone away could not show that error either.
    drop(output.write_all(reflow(&text, columns).as_bytes()));
    std::process::exit(help.exit_code())
}
