//! The format `tsv` of `import` and `export`: key, tab, value, newline.
//!
//! The first tab of a line ends the key, and the newline ends the value, so a value can contain tabs. With
//! `--escaped`, keys and values are written with `\xNN`.
//!
//! With `--exact`, the reader takes every line as an entry, byte for byte. Otherwise it reads *text*
//! (`Dialect::text`), which a spreadsheet may have saved. It then skips empty rows, carriage returns before
//! the newline, and a first line such as `Key`, `Value`.
//!
//! The reader of `csv` takes over if the input is a table with named columns, or has quoted fields. An import
//! finds that out with [`begins_with_header`] and [`is_enclosed`].

use std::io::{BufRead, Write};

use crate::formats::Extent;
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
    /// Finds empty rows, and refuses titles and values without keys.
    table: Table,
    /// Whether line 1 was skipped as a header.
    has_header: bool,
    /// The first line that names the columns `key` and `value`, and was imported as an entry nevertheless.
    header_as_entry: Option<u64>,
}

impl<R: BufRead> Reader<R> {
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
        let is_text = self.dialect.text;
        // `header` is `None` unless the user has said whether there is one.
        let guesses_header = is_text && self.dialect.header.is_none();
        while let Some((line, bytes)) = self.lines.next_line()? {
            let malformed = |what: String| RowError::Malformed { line, what };
            let Some(tab) = bytes.iter().position(|&byte| byte == b'\t') else {
                if is_text && bytes.trim_ascii().is_empty() {
                    continue;
                }
                return Err(malformed(missing_tab_message(bytes, is_text)));
            };
            let key = &bytes[..tab];
            let value = &bytes[tab + 1..];

            if guesses_header {
                if line == 1 && is_spreadsheet_header(key, value) {
                    self.has_header = true;
                    continue;
                }
                if line <= HEADER_ROWS && names_columns(bytes) {
                    self.header_as_entry.get_or_insert(line);
                }
            }

            // An export begins with the empty key, if that exists. So on line 1 an empty key is an entry.
            let is_exported_empty_key = line == 1 && key.is_empty();
            if is_text && !is_exported_empty_key {
                let is_entry = self.table.takes(unquoted(key), unquoted(value), line)?;
                if !is_entry {
                    continue;
                }
            }

            let key = self.dialect.decode("key", key).map_err(malformed)?;
            let value = self.dialect.decode("value", value).map_err(malformed)?;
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

fn unquoted(bytes: &[u8]) -> Field<'_> {
    Field { bytes, quoted: false }
}

/// Whether the fields of `line` include the names `key` and `value`.
fn names_columns(line: &[u8]) -> bool {
    columns(line.split(|byte| *byte == b'\t').map(unquoted)).is_some()
}

/// Whether the first line is a header from a spreadsheet, such as `Key`, `Value`. A line with both words in
/// small letters does not count, because it may as well be an entry that somebody stored as a first test.
fn is_spreadsheet_header(key: &[u8], value: &[u8]) -> bool {
    let key = key.trim_ascii();
    let value = value.trim_ascii();
    let has_both_names = key.eq_ignore_ascii_case(b"key") && value.eq_ignore_ascii_case(b"value");
    let is_lowercase = key == b"key" && value == b"value";
    has_both_names && !is_lowercase
}

fn missing_tab_message(line: &[u8], is_text: bool) -> String {
    let excerpt = shown(line);
    let may_be_csv = is_text && line.iter().any(|byte| b",;|".contains(byte));
    let hint = if may_be_csv { "; --format csv reads fields between commas, semicolons or bars" } else { "" };
    format!("there is no tab between a key and a value: {excerpt}{hint}")
}

/// Whether an input that begins with `start` has a header, and further rows below it.
pub(crate) fn begins_with_header(start: &[u8], extent: Extent) -> bool {
    let mut records = Records::new(start, b'\t');
    if !matches!(records.advance(), Ok(true)) {
        return false;
    }
    let first_row: Vec<_> = records.fields().collect();
    let names_key_and_value = columns(records.fields()).is_some();
    // The header of a data frame begins with a nameless column. A row of only two such fields is the empty
    // key of an export instead.
    let is_data_frame = first_row.len() > 2 && is_frame_header(&first_row);
    if !names_key_and_value && !is_data_frame {
        return false;
    }
    if extent == Extent::Beginning {
        return true;
    }
    let is_only_row = matches!(records.advance(), Ok(false));
    !is_only_row
}

/// Whether a row has quotes that only a spreadsheet writes: a quote at the start of the key, or a value in
/// quotes with a doubled quote in it.
pub(crate) fn is_enclosed(key: &[u8], value: &[u8]) -> bool {
    if key.starts_with(b"\"") {
        return true;
    }
    let [b'"', inner @ .., b'"'] = value else { return false };
    inner.windows(2).any(|pair| pair == b"\"\"")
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
        if let Some(problem) = why_escapes_are_needed(entry) {
            return Err(WriteError::Refused(format!("{problem}; use --escaped or another format")));
        }
        for piece in [entry.key, b"\t", entry.value, b"\n"] {
            out.write_all(piece)?;
        }
        Ok(())
    }
}

/// Why a reader would split the raw bytes of `entry` in the wrong place; `None` if it would not.
fn why_escapes_are_needed(entry: Entry<'_>) -> Option<&'static str> {
    if entry.key.contains(&b'\t') {
        Some("its key contains a tab")
    } else if entry.key.contains(&b'\n') {
        Some("its key contains a newline")
    } else if entry.value.contains(&b'\n') {
        Some("its value contains a newline")
    } else {
        None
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

        // An invalid escape is reported with its line too.
        let (line, _) = malformed(Format::Tsv, ESCAPED, b"a\tb\\c\n");
        assert_eq!(line, 1);
    }

    #[test]
    fn text_is_read_however_it_was_saved() {
        // A lone tab is the empty key on line 1, and an empty row on line 3.
        let rows = read_all(Format::Tsv, TEXT, b"\t\r\ntea\t3\r\n\t\n  \nsalt\t9\n\n");
        let expected: [(&[u8], &[u8]); 3] = [(b"", b""), (b"tea", b"3"), (b"salt", b"9")];
        assert!(rows.iter().map(|(key, value)| (&key[..], &value[..])).eq(expected), "{rows:?}");

        // The names of the columns are a header with capitals, and an entry in small letters.
        assert_eq!(read_all(Format::Tsv, TEXT, b"Key\tValue\r\ntea\t3\n").len(), 1);
        assert_eq!(read_all(Format::Tsv, TEXT, b"key\tvalue\n").len(), 1);

        let refusal = |input: &[u8]| {
            let (_, what) = malformed(Format::Tsv, TEXT, input);
            what
        };
        assert!(refusal(b"a\t1\n\t2\n").contains("without a key"));
        assert!(refusal(b"a\t\xe9\n").contains("\"\\xe9\" is not UTF-8"));
        assert!(refusal(b"ada;1815\n").contains("\"ada;1815\""));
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
