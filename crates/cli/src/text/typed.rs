//! Values that were typed on a command line.
//!
//! Invariant: a value is stored as typed, unless every backslash in it begins a valid escape and it is not
//! JSON. Then it is unescaped like a key, and the returned note says so. An ambiguous value is never
//! interpreted without a note.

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
    let Ok(bytes) = unescape(text) else {
        return as_typed(None);
    };
    if !is_json(text) {
        let first = first_escape(text);
        let note = format!(
            "{what} was read as escaped text: {first}; --raw stores the backslashes as typed, --escaped \
             suppresses this note"
        );
        return Typed { bytes, note: Some(note) };
    }
    // If the unescaped text is not JSON, the user cannot have meant it.
    let note = is_json(&bytes).then(|| {
        format!("{what} is JSON and was taken as typed; with --escaped, \\\\ in it is one backslash, as it was in earlier versions")
    });
    as_typed(note)
}

/// Whether `text` consists of JSON values: one or several.
fn is_json(text: &[u8]) -> bool {
    let mut values = Deserializer::from_slice(text).into_iter::<Value>().peekable();
    values.peek().is_some() && values.all(|value| value.is_ok())
}

/// The first escape in `text`, and the byte that it became.
fn first_escape(text: &[u8]) -> String {
    let at = text.iter().position(|&byte| byte == b'\\').unwrap_or_default();
    match text.get(at + 1..at + 4) {
        Some([b'x', digits @ ..]) => {
            let escaped = &text[at..at + 4];
            let byte = unescape(escaped).unwrap_or_default();
            let shown = if byte.iter().all(u8::is_ascii_graphic) {
                format!("the character {}", escape(&byte))
            } else {
                format!("the byte {}", String::from_utf8_lossy(digits))
            };
            format!("{} became {shown}", String::from_utf8_lossy(escaped))
        }
        _ => "\\\\ became one backslash".to_owned(),
    }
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
