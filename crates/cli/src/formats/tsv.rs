//! `tsv`: key, tab, value, newline.
//!
//! The first tab of a line ends the key, and the newline ends the value, so a value can contain tabs. With
//! `--escaped`, keys and values are written with `\xNN`. In text, empty rows and a carriage return before the
//! newline are ignored; otherwise the carriage return is part of the value.

use std::io::{BufRead, Write};

use crate::formats::columns::is_frame_header;
use crate::formats::csv::HEADER_ROWS;
use crate::formats::records::{Field, Records};
use crate::formats::rows::{Lines, shown};
use crate::formats::table::{Table, columns};
use crate::formats::{Dialect, Entry, ReadRows, Row, RowError, WriteError, WriteRows};
use crate::text::escape::escape;

/// Reads lines of a key, a tab and a value.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    lines: Lines<R>,
    dialect: Dialect,
    table: Table,
    has_header: bool,
    /// The line of an entry that csv would take for a header.
    header_as_entry: Option<u64>,
}

impl<R: BufRead> Reader<R> {
    /// Reads the rows of `input`.
    pub(crate) fn new(input: R, dialect: Dialect) -> Self {
        Self {
            lines: Lines::new(input, dialect.text),
            dialect,
            table: Table::default(),
            has_header: false,
            header_as_entry: None,
        }
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        let Dialect { header, text: is_text, .. } = self.dialect;
        while let Some((line, text)) = self.lines.next_line()? {
            let malformed = |what: String| RowError::Malformed { line, what };
            let Some(tab) = text.iter().position(|&byte| byte == b'\t') else {
                if is_text && text.trim_ascii().is_empty() {
                    continue;
                }
                let shown = shown(text);
                let hint = if is_text && text.iter().any(|byte| b",;|".contains(byte)) {
                    "; --format csv reads fields between commas, semicolons or bars"
                } else {
                    ""
                };
                return Err(malformed(format!("there is no tab between a key and a value: {shown}{hint}")));
            };
            let key = &text[..tab];
            let value = &text[tab + 1..];
            if is_text && header.is_none() && line == 1 && is_header(key, value) {
                self.has_header = true;
                continue;
            }
            if is_text && header.is_none() && line <= HEADER_ROWS {
                let fields = text.split(|byte| *byte == b'\t').map(|bytes| Field { bytes, quoted: false });
                if columns(fields).is_some() {
                    self.header_as_entry.get_or_insert(line);
                }
            }
            // An export begins with the empty key, if that exists.
            if is_text && !(line == 1 && key.is_empty()) {
                let [key, value] = [key, value].map(|bytes| Field { bytes, quoted: false });
                if !self.table.takes(key, value, line)? {
                    continue;
                }
            }
            let plain = |what, text| self.dialect.decode(what, text).map_err(malformed);
            let key = plain("key", key)?;
            let value = plain("value", value)?;
            return Ok(Some(Row::new(key, value, line)));
        }
        Ok(None)
    }

    fn left_out(&self) -> Option<String> {
        let header = self.has_header.then(|| "the column names on line 1".to_owned());
        let parts: Vec<_> = header.into_iter().chain(self.lines.left_out()).collect();
        (!parts.is_empty()).then(|| parts.join(" and "))
    }

    fn notes(&self) -> Vec<String> {
        let note = |line| {
            format!(
                "line {line} names the columns and was imported as an entry; --no-header suppresses this note"
            )
        };
        self.header_as_entry.map(note).into_iter().collect()
    }

    fn has_header(&self) -> bool {
        self.has_header
    }
}

/// Whether `start` has a row that csv takes for a header, and further rows. `is_whole` says that no text follows.
pub(crate) fn begins_with_header(start: &[u8], is_whole: bool) -> bool {
    let mut records = Records::new(start, b'\t', false);
    if !matches!(records.advance(), Ok(true)) {
        return false;
    }
    let first: Vec<_> = records.fields().collect();
    // With two fields, a nameless first column is the empty key of an export.
    let is_header = columns(records.fields()).is_some() || first.len() > 2 && is_frame_header(&first);
    is_header && !(is_whole && matches!(records.advance(), Ok(false)))
}

/// Whether a row has quotes that only a spreadsheet writes.
pub(crate) fn is_enclosed(key: &[u8], value: &[u8]) -> bool {
    key.starts_with(b"\"")
        || matches!(value, [b'"', inner @ .., b'"'] if inner.windows(2).any(|pair| pair == b"\"\""))
}

/// Whether the first line is a header from a spreadsheet. In small letters, `key` and `value` may as well be
/// a first test entry.
fn is_header(key: &[u8], value: &[u8]) -> bool {
    let key = key.trim_ascii();
    let value = value.trim_ascii();
    let is_named = key.eq_ignore_ascii_case(b"key") && value.eq_ignore_ascii_case(b"value");
    is_named && (key, value) != (b"key", b"value")
}

/// Writes lines of a key, a tab and a value.
#[derive(Debug)]
pub(crate) struct Writer {
    escaped: bool,
}

impl Writer {
    /// Writes raw bytes or escaped text.
    pub(crate) fn new(escaped: bool) -> Self {
        Self { escaped }
    }
}

impl WriteRows for Writer {
    fn write_row(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> Result<(), WriteError> {
        if self.escaped {
            writeln!(out, "{}\t{}", escape(entry.key), escape(entry.value))?;
            return Ok(());
        }
        let problem = if entry.key.contains(&b'\t') {
            "its key contains a tab"
        } else if entry.key.contains(&b'\n') {
            "its key contains a newline"
        } else if entry.value.contains(&b'\n') {
            "its value contains a newline"
        } else {
            for piece in [entry.key, b"\t", entry.value, b"\n"] {
                out.write_all(piece)?;
            }
            return Ok(());
        };
        Err(WriteError::Refused(format!("{problem}; use --escaped or another format")))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::formats::rows::tests::{malformed, read_all, write_all};
    use crate::formats::{Dialect, Format};

    const ESCAPED: Dialect = Dialect { escaped: true, ..Dialect::EXACT };
    const TEXT: Dialect = Dialect { text: true, ..Dialect::EXACT };

    #[test]
    fn the_first_tab_ends_the_key() {
        let rows = read_all(Format::Tsv, Dialect::EXACT, b"a\tb\tc\\x00\r\n\t\nk\tno newline");
        let expected: [(&[u8], &[u8]); 3] = [(b"a", b"b\tc\\x00\r"), (b"", b""), (b"k", b"no newline")];
        assert!(rows.iter().map(|(key, value)| (&key[..], &value[..])).eq(expected), "{rows:?}");
    }

    #[test]
    fn a_line_without_a_tab_is_named() {
        let (line, what) = malformed(Format::Tsv, Dialect::EXACT, b"a\tb\nno tab\n");
        assert_eq!(line, 2);
        assert!(what.contains("no tab"), "{what}");
        assert_eq!(malformed(Format::Tsv, ESCAPED, b"a\tb\\c\n").0, 1);
    }

    #[test]
    fn text_is_read_however_it_was_saved() {
        let rows = read_all(Format::Tsv, TEXT, b"\t\r\ntea\t3\r\n\t\n  \nsalt\t9\n\n");
        let expected: [(&[u8], &[u8]); 3] = [(b"", b""), (b"tea", b"3"), (b"salt", b"9")];
        assert!(rows.iter().map(|(key, value)| (&key[..], &value[..])).eq(expected), "{rows:?}");
        assert_eq!(read_all(Format::Tsv, TEXT, b"Key\tValue\r\ntea\t3\n").len(), 1);
        assert_eq!(read_all(Format::Tsv, TEXT, b"key\tvalue\n").len(), 1);
        assert!(malformed(Format::Tsv, TEXT, b"a\t1\n\t2\n").1.contains("without a key"));
        assert!(malformed(Format::Tsv, TEXT, b"a\t\xe9\n").1.contains("\"\\xe9\" is not UTF-8"));
        assert!(malformed(Format::Tsv, TEXT, b"ada;1815\n").1.contains("\"ada;1815\""));
    }

    #[test]
    fn entries_that_need_escapes_are_refused_in_raw_lines() {
        for (pair, problem) in [
            (("a\tb", "v"), "key contains a tab"),
            (("a\nb", "v"), "key contains a newline"),
            (("a", "\n"), "value contains"),
        ] {
            let refusal = write_all(Format::Tsv, Dialect::EXACT, &[pair]).unwrap_err();
            assert!(refusal.contains(problem), "{refusal}");
            assert!(write_all(Format::Tsv, ESCAPED, &[pair]).is_ok());
        }
    }

    proptest! {
        #[test]
        fn raw_lines_round_trip(rows: Vec<(Vec<u8>, Vec<u8>)>) {
            let fits = rows.iter().all(|(key, value)| {
                !key.contains(&b'\t') && !key.contains(&b'\n') && !value.contains(&b'\n')
            });
            match write_all(Format::Tsv, Dialect::EXACT, &rows) {
                Ok(text) => prop_assert_eq!(read_all(Format::Tsv, Dialect::EXACT, &text), rows),
                Err(_) => prop_assert!(!fits),
            }
        }

        #[test]
        fn escaped_rows_of_any_bytes_come_back(rows: Vec<(Vec<u8>, Vec<u8>)>) {
            let text = write_all(Format::Tsv, ESCAPED, &rows).unwrap();
            prop_assert_eq!(read_all(Format::Tsv, ESCAPED, &text), rows);
        }
    }
}
