//! `Invocation`: a known command with a valid number of arguments, and its database.
//!
//! Sessions and scripts turn each parsed request into an `Invocation` with `Invocation::parse`. The code
//! that runs the command later may therefore index the required arguments without a check.

use std::sync::Arc;

use bytes::Bytes;

use crate::arguments::{is, shown};
use crate::commands::{Access, Command, SUBCOMMANDS, set_depends, takes};
use crate::refusal::{Refusal, wrong};
use crate::request::{Name, QUOTED_BYTES_MAX, Request};
use crate::words::Words;

/// A channel is no longer than a key, because every subscribed pattern is matched against it.
const CHANNEL_BYTES_MAX: usize = 65_535;

#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub(crate) command: &'static Command,
    /// The words after the name of the command.
    pub(crate) arguments: Words,
    /// The namespace of the selected database; empty for database 0.
    pub(crate) namespace: Arc<str>,
    /// The error of this command in an earlier attempt of its transaction. Later attempts skip the command,
    /// and reply with this error.
    pub(crate) failure: Option<String>,
}

impl Invocation {
    /// Checks the name and the number of arguments of a request, and those of its subcommand.
    #[inline]
    pub(crate) fn parse(Request { name, arguments }: Request, namespace: &Arc<str>) -> Result<Self, Refusal> {
        let command = match name {
            Name::Known(command) => command,
            Name::Unknown(name) => return wrong(unknown_command(&name, &arguments)),
            Name::Missing => return wrong(unknown_command(b"", &arguments)),
        };
        let word_count = 1 + arguments.len();
        let name = command.name;
        if !takes(command.arity, word_count) {
            return wrong(format!("wrong number of arguments for '{name}' command"));
        }
        if let Some((_, subcommands)) = SUBCOMMANDS.iter().find(|(parent, _)| *parent == name)
            && let Some(word) = arguments.first()
        {
            let Some((subcommand, arity)) = subcommands.iter().find(|(subcommand, _)| is(word, subcommand))
            else {
                return wrong(format!(
                    "unknown subcommand '{}'. Try {} HELP.",
                    shown(word),
                    name.to_uppercase()
                ));
            };
            if !takes(*arity, word_count) {
                return wrong(format!("wrong number of arguments for '{name}|{subcommand}' command"));
            }
        }
        if name == "publish" && arguments[0].len() > CHANNEL_BYTES_MAX {
            return wrong(format!("a channel has at most {CHANNEL_BYTES_MAX} bytes"));
        }
        Ok(Self { command, arguments, namespace: Arc::clone(namespace), failure: None })
    }

    /// Whether the command writes without reading.
    pub(crate) fn is_blind(&self) -> bool {
        self.command.access == Access::Writes || (self.command.name == "set" && !set_depends(&self.arguments))
    }

    /// The memory that the command holds.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.arguments.iter().map(|word| size_of::<Bytes>() + word.len()).sum::<usize>()
    }
}

/// The error text for an unknown command. It quotes about `QUOTED_BYTES_MAX` bytes of the arguments.
#[cold]
fn unknown_command(name: &[u8], arguments: &[Bytes]) -> String {
    let mut quoted = String::new();
    for word in arguments {
        let bytes_left = QUOTED_BYTES_MAX.saturating_sub(quoted.len());
        if bytes_left == 0 {
            break;
        }
        quoted += &format!("'{}' ", shown(&word[..word.len().min(bytes_left)]));
    }
    format!("unknown command '{}', with args beginning with: {quoted}", shown(name))
}
