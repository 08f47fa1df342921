//! Standard output and standard error.
//!
//! Invariant: a closed pipe on standard output always becomes [`Failure::ClosedPipe`], wherever it is
//! noticed. Errors of standard error are ignored, because there is no other place to report them.

use std::ffi::OsStr;
use std::io::{self, BufWriter, ErrorKind, StdoutLock, Write};

use pentad_client::security::redact;

use crate::error::{Failure, Result};
use crate::text::escape::escape;

/// Buffered standard output. Call [`Output::finish`] after the last write.
#[derive(Debug)]
pub(crate) struct Output {
    stream: BufWriter<StdoutLock<'static>>,
}

impl Output {
    /// Standard output, locked.
    pub(crate) fn new() -> Self {
        Self { stream: BufWriter::with_capacity(64 << 10, io::stdout().lock()) }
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
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:,+@%=".contains(&byte) || !byte.is_ascii();
    // zsh replaces `=name` by the path of that program.
    let is_special =
        if cfg!(windows) { word.contains(['@', ',']) || !word.is_ascii() } else { word.starts_with('=') };
    if !word.is_empty()
        && !is_special
        && word.bytes().all(|byte| plain(byte) || std::path::is_separator(byte.into()))
    {
        word.to_owned()
    } else if cfg!(windows) {
        // For PowerShell. No quotes keep `cmd` from expanding variables.
        let doubled = |char| std::iter::repeat_n(char, 1 + usize::from("'‘’‚‛".contains(char)));
        format!("'{}'", String::from_iter(word.chars().flat_map(doubled)))
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

/// A key as a shell argument, escaped and quoted.
pub(crate) fn shell_key(key: &[u8]) -> String {
    let text = escape(key);
    // A leading dash would make it an option.
    let text = text.strip_prefix('-').map(|rest| format!("\\x2d{rest}")).unwrap_or(text);
    shell_word(&text)
}

/// The name by which the command was called, so that the examples can be typed as shown.
pub(crate) fn program() -> String {
    match std::env::args_os().next().and_then(|name| name.into_string().ok()) {
        Some(name) if name.contains(std::path::is_separator) => match shell_word(&name) {
            // PowerShell runs a quoted name only after this operator.
            quoted if cfg!(windows) && quoted != name => format!("& {quoted}"),
            word => word,
        },
        _ => "pentad".to_owned(),
    }
}

/// A path or a name as a shell argument. No byte is lost, and none can control the terminal.
pub(crate) fn shell_name(name: &OsStr) -> String {
    if cfg!(windows) || name.to_str().is_some_and(|text| !text.contains(char::is_control)) {
        return shell_word(&name.to_string_lossy());
    }
    // Octal escapes have a fixed length in every shell.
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
