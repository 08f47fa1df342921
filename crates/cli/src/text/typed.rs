//! Decides which bytes a value on the command line stands for, unless `--raw` or `--escaped` says so.
//!
//! A backslash is ambiguous. It may begin one of the escapes `\xNN` and `\\`, or belong to a Windows path or
//! to JSON. [`read`] takes the first rule that applies:
//!
//! | the value | example | is stored | note |
//! | --- | --- | --- | --- |
//! | has no backslash | `tea` | as typed | no |
//! | has a backslash that begins no escape | `C:\temp` | as typed | no |
//! | is not JSON | `a\x09b` | unescaped | yes |
//! | is JSON, and is JSON when unescaped too | `"C:\\temp"` | as typed | yes |
//! | is JSON only as typed | `"C:\\x"` | as typed | no |
//!
//! Invariant: an ambiguous value is never interpreted without a note.

use serde_json::{Deserializer, Value};

use super::escape::{escape, unescape};

/// The bytes of a value, and a note if their interpretation is not obvious.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Typed {
    pub(crate) bytes: Vec<u8>,
    pub(crate) note: Option<String>,
}

/// The bytes for `text`. The note calls the value `what`.
pub(crate) fn read(what: &str, text: &[u8]) -> Typed {
    let as_typed = |note| Typed { bytes: text.to_vec(), note };
    if !text.contains(&b'\\') {
        return as_typed(None);
    }
    let Ok(unescaped) = unescape(text) else {
        return as_typed(None);
    };
    if !is_json(text) {
        let example = describe_first_escape(text);
        let note = format!(
            "{what} was read as escaped text: {example}; --raw stores the backslashes as typed, --escaped \
             suppresses this note"
        );
        return Typed { bytes: unescaped, note: Some(note) };
    }
    if !is_json(&unescaped) {
        // Unescaping would break the JSON, so the user cannot have meant it.
        return as_typed(None);
    }
    as_typed(Some(format!(
        "{what} is JSON and was taken as typed; with --escaped, \\\\ in it is one backslash, as it was in \
         earlier versions"
    )))
}

/// Whether `text` consists of JSON values: one or several.
fn is_json(text: &[u8]) -> bool {
    let mut values = Deserializer::from_slice(text).into_iter::<Value>().peekable();
    values.peek().is_some() && values.all(|value| value.is_ok())
}

/// Says what the first escape in `text` became. Every backslash in `text` must belong to a valid escape.
fn describe_first_escape(text: &[u8]) -> String {
    let backslash = text.iter().position(|&byte| byte == b'\\').unwrap_or_default();
    let Some(hex_escape @ [_, b'x', digits @ ..]) = text.get(backslash..backslash + r"\xNN".len()) else {
        return "\\\\ became one backslash".to_owned();
    };
    let byte = unescape(hex_escape).unwrap_or_default();
    let result = if byte.iter().all(u8::is_ascii_graphic) {
        format!("the character {}", escape(&byte))
    } else {
        format!("the byte {}", String::from_utf8_lossy(digits))
    };
    format!("{} became {result}", String::from_utf8_lossy(hex_escape))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stored text for `text`, and whether there is a note.
    fn stored(text: &str) -> (String, bool) {
        let Typed { bytes, note } = read("the value", text.as_bytes());
        (String::from_utf8(bytes).unwrap(), note.is_some())
    }

    #[test]
    fn json_and_paths_are_stored_as_typed() {
        for text in [
            r#"{"path":"C:\\temp\\x"}"#,
            r#"{"text":"a\nb"}"#,
            r#"{"say":"\"hi\"","é":"\u00e9"}"#,
            r"C:\temp\new",
            r"\\server\share",
            r"^\d+\.\d+$",
            "no backslash",
            "",
        ] {
            assert_eq!(stored(text), (text.to_owned(), false), "{text}");
        }
    }

    #[test]
    fn escaped_text_is_read_as_such_and_said_to_be() {
        for (text, expected) in
            [(r"a\x09b", "a\tb"), (r"C:\x64", "C:d"), (r"C:\\temp", r"C:\temp"), (r"\x2d", "-")]
        {
            assert_eq!(stored(text), (expected.to_owned(), true), "{text}");
        }
        let note = read("the value", br"C:\x64").note.unwrap();
        assert!(note.contains(r"\x64 became the character d") && note.contains("--raw"), "{note}");
        assert!(read("the value", br"\x00").note.unwrap().contains("the byte 00"));
    }

    #[test]
    fn json_that_would_be_json_either_way_is_stored_as_typed_and_said_to_be() {
        let text = r#"{"path":"C:\\temp"}"#;
        assert_eq!(stored(text), (text.to_owned(), true));
    }
}
