//! Converts bytes to printable text and back: `\xNN` for an unprintable byte, `\\` for a backslash.
//!
//! The command prints keys and values in this form, and reads it in arguments and with `--escaped`. For
//! example, the bytes `a`, tab, `é` and 0xff become `a\x09é\xff`.
//!
//! Invariant: unescaping restores the same bytes. Escaped text has no control characters, so a row stays on
//! one line and a value cannot control the terminal.

use std::fmt::Write as _;
use std::io;

use hex::FromHex as _;

/// The length of `\\`.
const BACKSLASH_ESCAPE_BYTES: usize = 2;
/// The length of `\xNN`.
const HEX_ESCAPE_BYTES: usize = 4;

/// Appends `bytes` to `text` in escaped form.
///
/// Printable characters of valid UTF-8 stay as they are. Control characters, line separators and invisible
/// formatting characters, which could reorder or hide terminal output, are escaped byte by byte; so are bytes
/// that are not UTF-8.
pub(crate) fn escape_into(bytes: &[u8], text: &mut String) {
    escape_except(&[], bytes, text);
}

/// `bytes` for a person to read: escaped, except for newlines, tabs and backslashes. This cannot be reversed.
pub(crate) fn readable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    escape_except(&['\n', '\t', '\\'], bytes, &mut text);
    text
}

fn escape_except(kept: &[char], bytes: &[u8], text: &mut String) {
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if kept.contains(&character) {
                text.push(character);
            } else if character == '\\' {
                text.push_str("\\\\");
            } else if is_printable(character) {
                text.push(character);
            } else {
                push_hex_escapes(character.encode_utf8(&mut [0; 4]).as_bytes(), text);
            }
        }
        push_hex_escapes(chunk.invalid(), text);
    }
}

/// Writes `bytes` in escaped form, piece by piece, because a value may exceed the memory.
pub(crate) fn write_escaped(out: &mut dyn io::Write, mut bytes: &[u8]) -> io::Result<()> {
    const PIECE_BYTES: usize = 16 << 10;
    while !bytes.is_empty() {
        // A piece must not end within a character. So it also takes the continuation bytes that follow it:
        // UTF-8 has up to three in a character, each with the bits 10xxxxxx.
        let following = bytes.iter().skip(PIECE_BYTES).take(3);
        let continuation_bytes = following.take_while(|byte| *byte & 0xc0 == 0x80).count();
        let (piece, rest) = bytes.split_at(bytes.len().min(PIECE_BYTES + continuation_bytes));
        out.write_all(escape(piece).as_bytes())?;
        bytes = rest;
    }
    Ok(())
}

pub(crate) fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    escape_into(bytes, &mut text);
    text
}

/// Converts escaped text back to bytes. All bytes but the backslash stand for themselves.
///
/// # Errors
///
/// A description of the first backslash that begins neither `\\` nor `\xNN`.
pub(crate) fn unescape(text: &[u8]) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.iter().position(|&byte| byte == b'\\') {
        bytes.extend_from_slice(&rest[..at]);
        let (byte, escape_length) = match &rest[at + 1..] {
            [b'\\', ..] => (b'\\', BACKSLASH_ESCAPE_BYTES),
            [b'x', high, low, ..] if let Ok([byte]) = <[u8; 1]>::from_hex([*high, *low]) => {
                (byte, HEX_ESCAPE_BYTES)
            }
            _ => {
                // The message counts bytes from 1.
                let position = text.len() - rest.len() + at + 1;
                return Err(format!(
                    "the backslash at byte {position} begins neither \\\\ (a backslash) nor \\xNN (a byte in \
                     hexadecimal)"
                ));
            }
        };
        bytes.push(byte);
        rest = &rest[at + escape_length..];
    }
    bytes.extend_from_slice(rest);
    Ok(bytes)
}

fn push_hex_escapes(bytes: &[u8], text: &mut String) {
    for byte in bytes {
        write!(text, "\\x{byte:02x}").expect("writing to a string");
    }
}

fn is_printable(character: char) -> bool {
    !character.is_control() && !is_invisible(character)
}

/// Whether a character has no shape of its own, but can break, reorder or hide text.
fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{ad}' // soft hyphen
        | '\u{61c}' // Arabic letter mark
        | '\u{180e}' // Mongolian vowel separator
        | '\u{200b}'..='\u{200f}' // zero-width space and joiners, direction marks
        | '\u{2028}'..='\u{202e}' // line and paragraph separators, direction embeddings and overrides
        | '\u{2060}'..='\u{206f}' // word joiner, invisible operators, direction isolates
        | '\u{feff}' // byte order mark
        | '\u{fff9}'..='\u{fffb}' // interlinear annotations
        | '\u{e0000}'..='\u{e0fff}' // tags and variation selectors
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_stands_for_itself_and_the_rest_is_hexadecimal() {
        assert_eq!(escape("naïve 日本 🦀".as_bytes()), "naïve 日本 🦀");
        assert_eq!(escape(b"a\tb\nc\\d\x00\xff"), "a\\x09b\\x0ac\\\\d\\x00\\xff");
        // A control character beyond ASCII, and the right-to-left override.
        assert_eq!(escape("\u{85}\u{202e}".as_bytes()), "\\xc2\\x85\\xe2\\x80\\xae");
    }

    #[test]
    fn both_cases_of_a_digit_are_read() {
        assert_eq!(unescape(b"\\xfF\\x0a").unwrap(), b"\xff\n");
    }

    #[test]
    fn a_stray_backslash_is_refused_with_its_place() {
        for text in ["ab\\", "ab\\n", "ab\\x4", "ab\\x+1"] {
            let refusal = unescape(text.as_bytes()).unwrap_err();
            assert!(refusal.contains("at byte 3"), "{text}: {refusal}");
        }
    }

    proptest! {
        #[test]
        fn escaping_loses_nothing(bytes: Vec<u8>) {
            let text = escape(&bytes);
            prop_assert!(!text.chars().any(char::is_control));
            prop_assert_eq!(unescape(text.as_bytes()).unwrap(), bytes);
        }

        #[test]
        fn escaping_text_loses_nothing(text: String) {
            prop_assert_eq!(unescape(escape(text.as_bytes()).as_bytes()).unwrap(), text.as_bytes());
        }
    }
}
