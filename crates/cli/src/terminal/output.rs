//! Standard output and standard error of the verbs.
//!
//! Results go to standard output through [`Output`], and messages go to standard error through [`warn()`].
//! Some messages suggest a command. The `shell_` functions quote its words, so that the user can paste it
//! into a Unix shell, or on Windows into PowerShell.
//!
//! Invariant: a closed pipe on standard output always becomes [`Failure::ClosedPipe`], wherever it is
//! noticed. Errors of standard error are ignored, because there is no other place to report them.

use std::ffi::OsStr;
use std::io::{self, BufWriter, ErrorKind, StdoutLock, Write};

use pentad_client::security::redact;

use crate::error::{Failure, Result};
use crate::text::escape::escape;

const BUFFER_BYTES: usize = 64 << 10;

/// Buffered standard output. Call [`Output::finish`] after the last write.
#[derive(Debug)]
pub(crate) struct Output {
    stream: BufWriter<StdoutLock<'static>>,
}

impl Output {
    /// Standard output, locked.
    pub(crate) fn new() -> Self {
        Self { stream: BufWriter::with_capacity(BUFFER_BYTES, io::stdout().lock()) }
    }

    /// Writes `text` and a newline.
    pub(crate) fn line(&mut self, text: &str) -> Result<()> {
        writeln!(self.stream, "{text}").map_err(failure)
    }

    /// Writes a JSON object on a line of its own.
    pub(crate) fn json(&mut self, object: &serde_json::Value) -> Result<()> {
        self.line(&object.to_string())
    }

    /// Calls `write` with the stream and converts its error.
    pub(crate) fn with(&mut self, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<()> {
        write(&mut self.stream).map_err(failure)
    }

    /// Flushes the buffer, so that the reader sees it now.
    pub(crate) fn flush(&mut self) -> Result<()> {
        self.stream.flush().map_err(failure)
    }

    /// Flushes the buffer for the last time. Without this call, late errors would be lost.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.flush()
    }
}

/// The failure for an error of standard output.
pub(crate) fn failure(error: io::Error) -> Failure {
    if error.kind() == ErrorKind::BrokenPipe {
        Failure::ClosedPipe
    } else {
        Failure::Io { doing: "cannot write to standard output".to_owned(), error }
    }
}

/// Writes a message to standard error, without any token or private key in it.
pub(crate) fn warn(text: &str) {
    // There is no other place to report the error.
    let _unheard = writeln!(io::stderr(), "pentad: {}", redact(text));
}

/// Quotes `word` for a shell, if necessary.
pub(crate) fn shell_word(word: &str) -> String {
    if is_safe_without_quotes(word) {
        word.to_owned()
    } else if cfg!(windows) {
        quote_for_powershell(word)
    } else {
        // A quote within the word closes the quotes, adds an escaped quote, and opens them again.
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

fn is_safe_without_quotes(word: &str) -> bool {
    let is_special_on_platform = if cfg!(windows) {
        word.contains(['@', ',']) || !word.is_ascii()
    } else {
        // zsh replaces `=name` by the path of that program.
        word.starts_with('=')
    };
    if word.is_empty() || is_special_on_platform {
        return false;
    }
    word.bytes().all(|byte| {
        let is_safe_punctuation = b"-_./:,+@%=".contains(&byte) || std::path::is_separator(byte.into());
        byte.is_ascii_alphanumeric() || is_safe_punctuation || !byte.is_ascii()
    })
}

/// Quotes for PowerShell, and not for `cmd`, which expands variables within any kind of quotes.
fn quote_for_powershell(word: &str) -> String {
    // PowerShell takes each of these for a single quote. Within quotes, such a character is written twice.
    const QUOTES: &str = "'‘’‚‛";
    let mut quoted = "'".to_owned();
    for character in word.chars() {
        if QUOTES.contains(character) {
            quoted.push(character);
        }
        quoted.push(character);
    }
    quoted + "'"
}

/// A key as a shell argument, escaped and quoted.
pub(crate) fn shell_key(key: &[u8]) -> String {
    let text = escape(key);
    // A leading dash would make the key an option, so the dash is escaped too.
    match text.strip_prefix('-') {
        Some(after_dash) => shell_word(&format!("\\x2d{after_dash}")),
        None => shell_word(&text),
    }
}

/// The name of this program in suggested commands: the path by which it was called, or else `pentad`.
pub(crate) fn program() -> String {
    let name = std::env::args_os().next().and_then(|name| name.into_string().ok());
    let Some(path) = name.filter(|name| name.contains(std::path::is_separator)) else {
        return "pentad".to_owned();
    };
    let word = shell_word(&path);
    let is_quoted = word != path;
    // PowerShell runs a quoted name only after the operator `&`.
    if cfg!(windows) && is_quoted { format!("& {word}") } else { word }
}

/// A path or a name as a shell argument. No byte is lost, and none can control the terminal.
pub(crate) fn shell_name(name: &OsStr) -> String {
    let is_printable = name.to_str().is_some_and(|text| !text.contains(char::is_control));
    if cfg!(windows) || is_printable {
        return shell_word(&name.to_string_lossy());
    }
    // Within `$'…'`, a shell turns escapes into bytes. Octal escapes have a fixed length in every shell.
    let mut word = "$'".to_owned();
    for &byte in name.as_encoded_bytes() {
        if byte.is_ascii_alphanumeric() || b"-_./".contains(&byte) {
            word.push(byte.into());
        } else {
            word.push_str(&format!("\\{byte:03o}"));
        }
    }
    word + "'"
}

/// An option with its value, for a shell.
pub(crate) fn shell_option(option: &str, value: &OsStr) -> String {
    // After a space, a value with a leading dash would be taken for another option.
    let separator = if value.as_encoded_bytes().starts_with(b"-") { '=' } else { ' ' };
    format!("{option}{separator}{}", shell_name(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_survive_the_shell() {
        assert_eq!(shell_key(b"docs/format.md"), "docs/format.md");
        assert_eq!(shell_key(b"it's $HOME"), "'it'\\''s $HOME'");
        assert_eq!(shell_key(b"-n"), "'\\x2dn'");
        assert_eq!(shell_key(b"\x00"), "'\\x00'");
        assert_eq!(shell_key(b"=ls"), "'=ls'");
        assert_eq!(shell_key(b""), "''");
    }
}
