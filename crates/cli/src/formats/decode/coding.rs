//! Detects the encoding and the line ends of an input from its first bytes, for `import` and `txn`.
//!
//! The encoding comes from a byte-order mark, or else from the user's `--encoding`, or else it is UTF-8. Lines end
//! in a carriage return alone if the input has no newline.
//!
//! Invariant: no encoding is guessed.

use encoding_rs::{Encoding, UTF_8};

use crate::formats::Extent;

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
const UNSUPPORTED_FILES: [(&[u8], &str); 8] = [
    (b"PK\x03\x04", "a workbook or a ZIP archive; save the table as CSV"),
    (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "an Excel workbook; save the table as CSV"),
    (b"\x1f\x8b", "compressed with gzip; unpack it first"),
    (b"\xfd7zXZ\0", "compressed with xz; unpack it first"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd; unpack it first"),
    (b"\x04\x22\x4d\x18", "compressed with LZ4; unpack it first"),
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
        // Text may begin like one of these files, but has no NUL.
        let has_nul = start.contains(&0);
        if has_nul
            && let Some((_, what)) = UNSUPPORTED_FILES.iter().find(|(magic, _)| start.starts_with(magic))
        {
            return Err(format!("this is {what}"));
        }
        let (encoding, mark_bytes) = match (Encoding::for_bom(start), user_encoding) {
            (Some((encoding, mark_bytes)), _) => (encoding, mark_bytes),
            (None, Some(encoding)) => (encoding, 0),
            (None, None) if has_nul => return Err("it has a NUL, so it is not UTF-8 text".to_owned()),
            (None, None) => (UTF_8, 0),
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The coding of a complete input, without `--encoding`.
    fn coding_of(input: &[u8]) -> Coding {
        Coding::find(input, Extent::Whole, None).unwrap()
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
            (&b"PK\x03\x04\x14\0"[..], "workbook"),
            (b"\x1f\x8b\x08\0", "gzip"),
            (b"a\0,\x001\0", "NUL"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            assert!(Coding::find(start, Extent::Whole, None).unwrap_err().contains(name), "{name}");
        }
    }
}
