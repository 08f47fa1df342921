//! The format `lines` of `import` and `export`: each line is a value, and its line number is the key.
//!
//! The key has 12 digits with leading zeros, so that keys sort like lines: line 3 has the key `000000000003`.
//! The reader refuses a line whose number has more digits.
//!
//! The file holds no keys, so an import numbers the lines anew. The writer therefore refuses an entry whose
//! key is not the number of the next line, unless the user has asked to drop the keys.

use std::io::{BufRead, Write};

use crate::formats::rows::Lines;
use crate::formats::{Dialect, Entry, ReadRows, Row, RowError, WriteError, WriteRows};
use crate::text::escape::{escape, unescape};

const KEY_DIGITS: usize = 12;

fn key_of(line: u64) -> Vec<u8> {
    format!("{line:0KEY_DIGITS$}").into_bytes()
}

/// Reads each line as an entry.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    lines: Lines<R>,
    /// Whether the lines hold escapes such as `\x0a` (`--escaped`).
    escaped: bool,
}

impl<R: BufRead> Reader<R> {
    pub(crate) fn new(input: R, dialect: Dialect) -> Self {
        Self { lines: Lines::new(input, dialect.text), escaped: dialect.escaped }
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        let Some((line, text)) = self.lines.next_line()? else {
            return Ok(None);
        };
        let value = if self.escaped {
            unescape(text).map_err(|what| RowError::Malformed { line, what })?
        } else {
            text.to_vec()
        };
        let key = key_of(line);
        if key.len() > KEY_DIGITS {
            let what = format!("the line number exceeds {KEY_DIGITS} digits");
            return Err(RowError::Malformed { line, what });
        }
        Ok(Some(Row::new(key, value, line)))
    }

    fn left_out(&self) -> Option<String> {
        self.lines.left_out()
    }
}

/// Writes values as lines.
#[derive(Debug)]
pub(crate) struct Writer {
    /// Whether unprintable bytes are written as `\xNN` (`--escaped`).
    escaped: bool,
    drop_keys: bool,
    lines_written: u64,
}

impl Writer {
    /// Begins with line 1. With `drop_keys` the writer accepts any key and drops it.
    pub(crate) fn new(escaped: bool, drop_keys: bool) -> Self {
        Self { escaped, drop_keys, lines_written: 0 }
    }
}

impl WriteRows for Writer {
    fn write_row(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> Result<(), WriteError> {
        let line = self.lines_written + 1;
        if !self.drop_keys && entry.key != key_of(line) {
            return Err(WriteError::Refused(format!(
                "line {line} can only hold the key {line:0KEY_DIGITS$}; use another format, or --drop-keys \
                 to write only the values"
            )));
        }
        if self.escaped {
            writeln!(out, "{}", escape(entry.value))?;
        } else if entry.value.contains(&b'\n') {
            return Err(WriteError::Refused(
                "its value contains a newline; use --escaped or another format".to_owned(),
            ));
        } else {
            out.write_all(entry.value)?;
            out.write_all(b"\n")?;
        }
        self.lines_written = line;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::formats::rows::tests::{malformed, read_all, write_all};
    use crate::formats::{Dialect, Format};

    const ESCAPED: Dialect = Dialect { escaped: true, ..Dialect::EXACT };

    #[test]
    fn numbers_begin_at_one_and_empty_lines_count() {
        let rows = read_all(Format::Lines, Dialect::EXACT, b"a\n\nb\r\nlast");
        let expected: Vec<(Vec<u8>, Vec<u8>)> = [("1", "a"), ("2", ""), ("3", "b\r"), ("4", "last")]
            .map(|(number, value)| (format!("00000000000{number}").into(), value.into()))
            .into();
        assert_eq!(rows, expected);
        assert!(read_all(Format::Lines, Dialect::EXACT, b"").is_empty());
    }

    #[test]
    fn keys_that_would_be_lost_are_refused() {
        // The entry with the key 3 would stand on line 2.
        let with_gap = [("000000000001", "a"), ("000000000003", "c")];
        let refusal = write_all(Format::Lines, Dialect::EXACT, &with_gap).unwrap_err();
        assert!(refusal.contains("line 2"), "{refusal}");

        let dropping_keys = Dialect { drop_keys: true, ..Dialect::EXACT };
        assert_eq!(write_all(Format::Lines, dropping_keys, &[("x", "a"), ("y", "c")]).unwrap(), b"a\nc\n");
    }

    #[test]
    fn a_newline_needs_escapes() {
        let pairs = [("000000000001", "a\nb")];
        assert!(write_all(Format::Lines, Dialect::EXACT, &pairs).unwrap_err().contains("newline"));
        assert_eq!(write_all(Format::Lines, ESCAPED, &pairs).unwrap(), b"a\\x0ab\n");

        // The reader knows no escape `\n`.
        let (line, _) = malformed(Format::Lines, ESCAPED, b"fine\n\\n\n");
        assert_eq!(line, 2);
    }

    proptest! {
        #[test]
        fn input_that_ends_in_a_newline_round_trips(mut text: Vec<u8>) {
            if !text.is_empty() {
                text.push(b'\n');
            }
            let rows = read_all(Format::Lines, Dialect::EXACT, &text);
            prop_assert_eq!(write_all(Format::Lines, Dialect::EXACT, &rows).unwrap(), text);
        }

        #[test]
        fn escaped_values_of_any_bytes_come_back(values: Vec<Vec<u8>>) {
            let rows: Vec<_> = (1..).map(super::key_of).zip(values).collect();
            let text = write_all(Format::Lines, ESCAPED, &rows).unwrap();
            prop_assert_eq!(read_all(Format::Lines, ESCAPED, &text), rows);
        }
    }
}
