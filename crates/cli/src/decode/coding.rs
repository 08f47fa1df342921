//! Detects the encoding of an input from its first bytes.
//!
//! Invariant: only unambiguous cases are detected: a byte-order mark, UTF-16, and lines that end in carriage
//! returns. A code page is never guessed; the user names it.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// How many bytes are examined for UTF-16 without a byte-order mark.
const SAMPLE_BYTES: usize = 4 << 10;

/// The encoding and the line ends of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Coding {
    pub(super) encoding: &'static Encoding,
    /// The length of the byte-order mark.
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
    /// Bytes that are taken unchanged.
    pub(crate) const EXACT: Self = Self { encoding: UTF_8, mark_bytes: 0, ends_in_returns: false };

    /// The encoding of an input that begins with `start`. `is_whole` says whether `start` is the whole input,
    /// and `named` is the encoding that the user named.
    ///
    /// # Errors
    ///
    /// The kind of file, if it is not text.
    pub(crate) fn find(
        start: &[u8],
        is_whole: bool,
        named: Option<&'static Encoding>,
    ) -> Result<Self, String> {
        if let Some((_, what)) = UNSUPPORTED_FILES.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(format!("this is {what}, or import its raw bytes with --exact"));
        }
        let (encoding, mark_bytes) = match (Encoding::for_bom(start), named) {
            (Some((encoding, mark_bytes)), _) => (encoding, mark_bytes),
            (None, Some(named)) => (named, 0),
            (None, None) => (unmarked(start, is_whole), 0),
        };
        let (text, _) = encoding.decode_without_bom_handling(&start[mark_bytes..]);
        let has_inner_return = text.trim_end_matches('\r').contains('\r');
        // A return at the end of a partial input may be the first half of `\r\n`.
        let has_final_return = is_whole && text.ends_with('\r');
        let ends_in_returns = (has_inner_return || has_final_return) && !text.contains('\n');
        Ok(Self { encoding, mark_bytes, ends_in_returns })
    }

    /// Whether all bytes but a byte-order mark pass unchanged.
    pub(super) fn is_plain(self) -> bool {
        self.encoding == UTF_8 && !self.ends_in_returns
    }
}

/// The encoding with this name.
pub(crate) fn named(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.as_bytes())
        .ok_or_else(|| "unknown encoding; use utf-8, utf-16le, windows-1252, shift_jis, gbk, …".to_owned())
}

/// UTF-16 if only that decodes to plausible text, else UTF-8.
fn unmarked(start: &[u8], is_whole: bool) -> &'static Encoding {
    let is_cut = start.len() > SAMPLE_BYTES || !is_whole;
    if !start.contains(&0) || !is_cut && start.len() % 2 == 1 {
        return UTF_8;
    }
    let start = &start[..start.len().min(SAMPLE_BYTES) & !1];
    [UTF_16LE, UTF_16BE].into_iter().find(|encoding| is_text(encoding, start, is_cut)).unwrap_or(UTF_8)
}

/// Whether the bytes decode to plausible text in this byte order: only characters that occur in text, and
/// some that occur in every text.
fn is_text(encoding: &'static Encoding, start: &[u8], is_cut: bool) -> bool {
    let (text, _) = encoding.decode_without_bom_handling(start);
    // The end of `start` may have cut the last character in half.
    let text = if is_cut { text.strip_suffix('\u{fffd}').unwrap_or(&text) } else { &text };
    let is_odd = |character: char| {
        character.is_control() && !"\t\r\n".contains(character)
            || matches!(character, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..='\u{ffff}')
    };
    // If most characters are not ASCII, the bytes must also be invalid as UTF-8.
    let is_ascii = text.chars().filter(char::is_ascii).count() * 2 > text.chars().count();
    let is_foreign =
        text.contains(['\r', '\n']) && str::from_utf8(start).is_err_and(|error| error.error_len().is_some());
    !text.contains(is_odd) && (is_ascii || is_foreign)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    fn found(start: &[u8]) -> (&'static Encoding, usize, bool) {
        let Coding { encoding, mark_bytes, ends_in_returns } = Coding::find(start, true, None).unwrap();
        (encoding, mark_bytes, ends_in_returns)
    }

    #[test]
    fn utf16_is_found_in_both_orders_with_and_without_a_mark() {
        for text in ["ada,1815\n", "ada", "鍵\t値と値\r\n", "é;1\r\nü;2\r\n"] {
            let little = utf16(text, u16::to_le_bytes);
            let big = utf16(text, u16::to_be_bytes);
            assert_eq!(found(&little), (UTF_16LE, 0, false), "{text}");
            assert_eq!(found(&big), (UTF_16BE, 0, false), "{text}");
            assert_eq!(found(&[b"\xff\xfe", &*little].concat()).0, UTF_16LE, "{text}");
            assert_eq!(found(&[b"\xfe\xff", &*big].concat()), (UTF_16BE, 2, false), "{text}");
        }
        assert_eq!(found(b"\xef\xbb\xbfa\n"), (UTF_8, 3, false));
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
            assert_eq!(found(bytes).0, UTF_8, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn line_ends_of_old_macs_are_found() {
        assert!(found(b"a\rb\r").2 && found(b"a\r").2);
        assert!(!found(b"a\rb\n").2 && !found(b"a\r\n").2 && !found(b"a").2);
        assert!(!Coding::find(b"a\r", false, None).unwrap().ends_in_returns, "a newline may follow");
    }

    #[test]
    fn files_that_are_not_text_are_named() {
        for (start, name) in [
            (&b"PK\x03\x04..."[..], "workbook"),
            (b"\x1f\x8b\x08", "gzip"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            assert!(Coding::find(start, true, None).unwrap_err().contains(name), "{name}");
        }
    }
}
