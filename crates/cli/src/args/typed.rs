//! Decides which bytes a key or a value on the command line stands for.
//!
//! A backslash is ambiguous. It may begin one of the escapes `\xNN` and `\\`, or belong to a Windows path or
//! to JSON. `--raw` and `--escaped` settle that. Without them:
//!
//! | the argument | example | as a key | as a value |
//! | --- | --- | --- | --- |
//! | has no backslash | `tea` | as typed | as typed |
//! | has a backslash that begins no escape | `C:\temp` | refused | as typed |
//! | has escapes as the command prints them | `a\x09b` | unescaped | refused, unless it is JSON |
//! | has other escapes | `C:\x64` | refused | refused |
//!
//! Invariant: without these options, `get` returns a value as it was typed, and `scan` shows a key with its
//! escapes as they were typed.

use std::ffi::OsStr;

use pentad_keyspace::{Bytes, KeyRange};
use serde_json::{Deserializer, Value};

use super::{Global, key_range};
use crate::error::{Failure, Result};
use crate::text::escape::{escape, unescape};

impl Global {
    /// Decodes a key argument into bytes. `what` names the argument in the error message.
    pub(crate) fn bytes(&self, what: &str, argument: &OsStr) -> Result<Vec<u8>> {
        self.bytes_in(None, what, argument)
    }

    /// Like [`Self::bytes`], for a verb with the option `--table`. The key of a `table` keeps its escapes with
    /// `--raw`. It is only checked here, because the table converts it.
    pub(crate) fn bytes_in(&self, table: Option<&str>, what: &str, argument: &OsStr) -> Result<Vec<u8>> {
        let text = argument.as_encoded_bytes();
        if self.raw && table.is_none() {
            return Ok(text.to_vec());
        }
        let refusal = |problem: String| {
            let remedy =
                if table.is_some() { r"write \\ for a backslash" } else { "--raw keeps backslashes" };
            Failure::Usage(format!("{what} {}: {problem}; {remedy}", argument.display()))
        };
        let key = unescape(text).map_err(refusal)?;
        let is_plain = match table {
            Some(_) => text.split(|byte| *byte == b',').all(is_part_as_printed),
            None => is_as_printed(text, &escape(&key)),
        };
        if is_plain || self.escaped {
            return Ok(key);
        }
        Err(refusal(format!("a backslash is ambiguous; --escaped reads this as {}", escape(&key))))
    }

    /// Decodes the key in an option that may be absent; see [`Self::bytes`].
    pub(crate) fn key(&self, what: &str, argument: Option<&OsStr>) -> Result<Option<Bytes>> {
        argument.map(|argument| self.bytes(what, argument).map(Bytes::from)).transpose()
    }

    /// The keys that the options `--prefix`, `--from` and `--to` select; see [`Self::bytes_in`].
    pub(crate) fn range_in(
        &self,
        table: Option<&str>,
        [prefix, from, to]: [Option<&OsStr>; 3],
    ) -> Result<KeyRange> {
        let key = |what, argument: Option<&OsStr>| {
            argument.map(|argument| self.bytes_in(table, what, argument).map(Bytes::from)).transpose()
        };
        Ok(key_range(key("--prefix", prefix)?, key("--from", from)?, key("--to", to)?))
    }

    /// Decodes a value argument. `what` names the argument in the error message.
    pub(crate) fn value(&self, what: &str, argument: &OsStr) -> Result<Vec<u8>> {
        let text = argument.as_encoded_bytes();
        if self.raw {
            return Ok(text.to_vec());
        }
        match unescape(text) {
            unescaped if self.escaped => {
                unescaped.map_err(|problem| Failure::Usage(format!("{what}: {problem}")))
            }
            Ok(unescaped) if unescaped != text && !is_json(text) => Err(Failure::Usage(format!(
                r"the backslashes in {what} are ambiguous; --raw keeps them, and --escaped reads \xNN and \\"
            ))),
            _ => Ok(text.to_vec()),
        }
    }
}

/// Whether `text` has only the escapes of `printed`, which is the escaped form of its key. Suggested commands
/// also escape a leading dash.
fn is_as_printed(text: &[u8], printed: &str) -> bool {
    let is_same = |form: &str| text.eq_ignore_ascii_case(form.as_bytes());
    !text.contains(&b'\\')
        || is_same(printed)
        || printed.strip_prefix('-').is_some_and(|rest| is_same(&format!(r"\x2d{rest}")))
}

/// Like [`is_as_printed`], for one part of a table's key, in which a comma is an escape too.
fn is_part_as_printed(text: &[u8]) -> bool {
    unescape(text).is_ok_and(|part| is_as_printed(text, &escape(&part).replace(',', r"\x2c")))
}

/// Whether `text` consists of JSON values: one or several.
fn is_json(text: &[u8]) -> bool {
    let mut values = Deserializer::from_slice(text).into_iter::<Value>().peekable();
    values.peek().is_some() && values.all(|value| value.is_ok())
}
