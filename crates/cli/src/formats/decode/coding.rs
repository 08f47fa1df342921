//! Detects the encoding and the line ends of an input from its first bytes, for `import` and `txn`.
//!
//! `Coding::find` takes these steps:
//!
//! 1. It refuses a known kind of file that is not text, such as a ZIP archive.
//! 2. It takes the encoding from a byte-order mark, or else from the user's `--encoding`. Without either, the
//!    input is UTF-8, unless it has NULs and reads as plausible UTF-16.
//! 3. It notes whether lines end in a carriage return alone.
//!
//! Invariant: only unambiguous cases are detected: a byte-order mark, UTF-16, and lines that end in carriage
//! returns. A code page is never guessed; the user names it.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::formats::Extent;

/// How many bytes are examined for UTF-16 without a byte-order mark.
const SAMPLE_BYTES: usize = 4 << 10;

/// The encoding and the line ends of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Coding {
    pub(super) encoding: &'static Encoding,
    /// The length of the byte-order mark, or 0 without one.
    pub(super) mark_bytes: usize,
    /// Lines end in a carriage return alone, as on old Macs.
    pub(super) ends_in_returns: bool,
}

/// The first bytes of files that are not text, and advice for each.
const UNSUPPORTED_FILES: [(&[u8], &str); 10] = [
    (b"PK\x03\x04", "a workbook or a ZIP archive; save the table as CSV"),
    (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "an Excel workbook; save the table as CSV"),
    (b"\x1f\x8b", "compressed with gzip; unpack it first"),
    (b"\xfd7zXZ\0", "compressed with xz; unpack it first"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd; unpack it first"),
    (b"BZh91AY&SY", "compressed with bzip2; unpack it first"),
    (b"\x04\x22\x4d\x18", "compressed with LZ4; unpack it first"),
    (b"%PDF-", "a PDF document"),
    (b"SQLite format 3\0", "an SQLite database; `sqlite3 -json` writes a table that can be imported"),
    (b"\xff\xfe\0\0", "UTF-32; save it as UTF-8"),
];

impl Coding {
    /// Takes all bytes unchanged, as `--exact` does.
    pub(crate) const EXACT: Self = Self { encoding: UTF_8, mark_bytes: 0, ends_in_returns: false };

    /// The encoding of an input that begins with `start`. `user_encoding` is the encoding that the user
    /// named.
    ///
    /// # Errors
    ///
    /// A message that names the kind of file, if the input is not text.
    pub(crate) fn find(
        start: &[u8],
        extent: Extent,
        user_encoding: Option<&'static Encoding>,
    ) -> Result<Self, String> {
        if let Some((_, what)) = UNSUPPORTED_FILES.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(format!("this is {what}, or import its raw bytes with --exact"));
        }
        let (encoding, mark_bytes) = match (Encoding::for_bom(start), user_encoding) {
            (Some((encoding, mark_bytes)), _) => (encoding, mark_bytes),
            (None, Some(encoding)) => (encoding, 0),
            (None, None) => (guess_encoding(start, extent), 0),
        };

        // Lines end in carriage returns if the text has one, and no newline at all.
        let (text, _has_errors) = encoding.decode_without_bom_handling(&start[mark_bytes..]);
        let has_inner_return = text.trim_end_matches('\r').contains('\r');
        // A return at the end of a partial input may be the first half of `\r\n`.
        let has_final_return = extent == Extent::Whole && text.ends_with('\r');
        let ends_in_returns = (has_inner_return || has_final_return) && !text.contains('\n');
        Ok(Self { encoding, mark_bytes, ends_in_returns })
    }

    /// Whether all bytes but a byte-order mark pass unchanged.
    pub(super) fn is_plain(self) -> bool {
        self.encoding == UTF_8 && !self.ends_in_returns
    }
}

/// The encoding with this name. This is the parser of `--encoding`.
pub(crate) fn named(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.as_bytes())
        .ok_or_else(|| "unknown encoding; use utf-8, utf-16le, windows-1252, shift_jis, gbk, …".to_owned())
}

/// The encoding of an input without a byte-order mark: UTF-16 if it decodes to plausible text, else UTF-8.
fn guess_encoding(start: &[u8], extent: Extent) -> &'static Encoding {
    // In UTF-16, every ASCII character has a NUL, including the separators and the line ends.
    if !start.contains(&0) {
        return UTF_8;
    }
    // A sample is cut if more input follows it. A complete text in UTF-16 has an even length.
    let is_cut = start.len() > SAMPLE_BYTES || extent == Extent::Beginning;
    if !is_cut && start.len() % 2 == 1 {
        return UTF_8;
    }
    let length = start.len().min(SAMPLE_BYTES);
    let even_length = length - length % 2;
    let sample = &start[..even_length];
    let mut byte_orders = [UTF_16LE, UTF_16BE].into_iter();
    byte_orders.find(|encoding| is_plausible_text(encoding, sample, is_cut)).unwrap_or(UTF_8)
}

/// Whether `sample` decodes to plausible text in `encoding`, which is one of the byte orders of UTF-16.
fn is_plausible_text(encoding: &'static Encoding, sample: &[u8], is_cut: bool) -> bool {
    let (text, _has_errors) = encoding.decode_without_bom_handling(sample);
    // The cut may have split the last character, which then decodes to the replacement character U+FFFD.
    let text = if is_cut { text.strip_suffix('\u{fffd}').unwrap_or(&text) } else { &text };
    if text.contains(is_unlikely_in_text) {
        return false;
    }
    let is_mostly_ascii = text.chars().filter(char::is_ascii).count() * 2 > text.chars().count();
    if is_mostly_ascii {
        return true;
    }
    // Almost any two bytes decode to some character of another script. So such a text needs more evidence: it
    // has a line end, and its bytes are not UTF-8. An error without a length is only a cut character.
    let has_line_end = text.contains(['\r', '\n']);
    has_line_end && str::from_utf8(sample).is_err_and(|error| error.error_len().is_some())
}

fn is_unlikely_in_text(character: char) -> bool {
    let is_unusual_control = character.is_control() && !"\t\r\n".contains(character);
    let is_private_use = matches!(character, '\u{e000}'..='\u{f8ff}');
    // The block "Specials" includes U+FFFD, which stands for invalid bytes.
    let is_special = matches!(character, '\u{fff0}'..='\u{ffff}');
    is_unusual_control || is_private_use || is_special
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    /// The coding of a complete input, without `--encoding`.
    fn coding_of(input: &[u8]) -> Coding {
        Coding::find(input, Extent::Whole, None).unwrap()
    }

    /// The coding of a text whose lines end in newlines.
    fn with_newlines(encoding: &'static Encoding, mark_bytes: usize) -> Coding {
        Coding { encoding, mark_bytes, ends_in_returns: false }
    }

    #[test]
    fn utf16_is_found_in_both_orders_with_and_without_a_mark() {
        for text in ["ada,1815\n", "ada", "鍵\t値と値\r\n", "é;1\r\nü;2\r\n"] {
            let little = utf16(text, u16::to_le_bytes);
            let big = utf16(text, u16::to_be_bytes);
            assert_eq!(coding_of(&little), with_newlines(UTF_16LE, 0), "{text}");
            assert_eq!(coding_of(&big), with_newlines(UTF_16BE, 0), "{text}");
            // The same texts after the byte-order mark of each order.
            assert_eq!(coding_of(&[b"\xff\xfe", &*little].concat()).encoding, UTF_16LE, "{text}");
            assert_eq!(coding_of(&[b"\xfe\xff", &*big].concat()), with_newlines(UTF_16BE, 2), "{text}");
        }
        // The byte-order mark of UTF-8 has three bytes.
        assert_eq!(coding_of(b"\xef\xbb\xbfa\n"), with_newlines(UTF_8, 3));
    }

    #[test]
    fn bytes_with_nuls_are_not_taken_for_utf16() {
        for bytes in [
            &b"one\n\n\xff\x00\ttwo\r\n"[..],
            b"\t\na\tb\tc\nk\xff\t\x00\r\n",
            b"ada\x00,1815\n",
            "first line\ncafé\n\x00\nlast\n".as_bytes(),
            b"\x01\x00\x00\x00\tv\n",
            b"\x00\x00\x00\x01\tvalue\n",
            b"",
        ] {
            assert_eq!(coding_of(bytes).encoding, UTF_8, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn line_ends_of_old_macs_are_found() {
        for input in ["a\rb\r", "a\r"] {
            assert!(coding_of(input.as_bytes()).ends_in_returns, "{input:?}");
        }
        for input in ["a\rb\n", "a\r\n", "a"] {
            assert!(!coding_of(input.as_bytes()).ends_in_returns, "{input:?}");
        }
        assert!(
            !Coding::find(b"a\r", Extent::Beginning, None).unwrap().ends_in_returns,
            "a newline may follow"
        );
    }

    #[test]
    fn files_that_are_not_text_are_named() {
        for (start, name) in [
            (&b"PK\x03\x04..."[..], "workbook"),
            (b"\x1f\x8b\x08", "gzip"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            assert!(Coding::find(start, Extent::Whole, None).unwrap_err().contains(name), "{name}");
        }
    }
}
