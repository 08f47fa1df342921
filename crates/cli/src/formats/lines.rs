//! Reads the formats that have one entry on each line: `lines`, and raw tsv.
//!
//! In `lines`, each line is a value, and its number is the key. That key has 12 digits, so that keys sort like
//! lines: line 3 has the key `000000000003`. In raw tsv, the first tab ends the key, so a value can contain tabs.

use std::io::{BufRead, Read as _};

use crate::formats::rows::{ROW_BYTES_MAX, Visit, check_text, reserve, too_long};
use crate::formats::{Dialect, Item, Row, RowError, shown, undecodable};

const KEY_DIGITS: usize = 12;
/// A long line is read in pieces of this length.
const PIECE_BYTES: usize = 64 << 10;

/// The key of a line in the format `lines`.
pub(crate) fn key_of_line(line: u64) -> String {
    format!("{line:0KEY_DIGITS$}")
}

/// Reads each line as a value.
pub(super) fn read_values(
    dialect: &Dialect,
    input: &mut dyn BufRead,
    visit: Visit<'_>,
) -> Result<(), RowError> {
    read_lines(dialect, input, visit, |line, text| {
        let key = key_of_line(line);
        if key.len() > KEY_DIGITS {
            return Err(format!("the line number exceeds {KEY_DIGITS} digits"));
        }
        Ok(Some(Row::new(key.into_bytes(), dialect.decode("value", text)?, line)))
    })
}

/// Reads each line as a key, a tab and a value.
pub(super) fn read_pairs(
    dialect: &Dialect,
    input: &mut dyn BufRead,
    visit: Visit<'_>,
) -> Result<(), RowError> {
    read_lines(dialect, input, visit, |line, text| match text.iter().position(|byte| *byte == b'\t') {
        Some(_)
            if line == 1
                && dialect.header.is_none()
                && text.trim_ascii().eq_ignore_ascii_case(b"key\tvalue") =>
        {
            Err("this row may be a header or an entry; add --header or --no-header".to_owned())
        }
        Some(tab) => {
            let key = dialect.decode("key", &text[..tab])?;
            Ok(Some(Row::new(key, dialect.decode("value", &text[tab + 1..])?, line)))
        }
        None if !dialect.exact && text.trim_ascii().is_empty() => Ok(None),
        None => Err(missing_tab(text)),
    })
}

pub(super) fn missing_tab(line: &[u8]) -> String {
    let may_be_csv = line.iter().any(|byte| b",;|".contains(byte));
    let hint = if may_be_csv { "; --format csv reads fields between commas, semicolons or bars" } else { "" };
    format!("there is no tab between a key and a value: {}{hint}", shown(line))
}

/// Gives `row_of` the number of each line, and its bytes without the line end. The last line may lack that.
fn read_lines(
    dialect: &Dialect,
    input: &mut dyn BufRead,
    visit: Visit<'_>,
    row_of: impl Fn(u64, &[u8]) -> Result<Option<Row>, String>,
) -> Result<(), RowError> {
    let mut text = Vec::new();
    for line in 1.. {
        read_through_newline(input, &mut text, line)?;
        if text.is_empty() {
            break;
        }
        text.pop_if(|last| *last == b'\n');
        if !dialect.exact {
            check_text(&text, line)?;
            while text.pop_if(|last| *last == b'\r').is_some() {}
        }
        if let Some(row) = row_of(line, &text).map_err(|what| RowError::Malformed { line, what })? {
            visit(Item::Entry(row))?;
        }
    }
    Ok(())
}

/// Fills `text` with the next line. It reads in pieces, to check length and memory between them.
fn read_through_newline(input: &mut dyn BufRead, text: &mut Vec<u8>, line: u64) -> Result<(), RowError> {
    text.clear();
    while text.last() != Some(&b'\n') {
        if text.len() as u64 > ROW_BYTES_MAX {
            return Err(RowError::Malformed { line, what: too_long() });
        }
        reserve(text, PIECE_BYTES, line)?;
        let mut piece = input.take(PIECE_BYTES as u64);
        let length = piece.read_until(b'\n', text).map_err(|error| undecodable(error, line))?;
        if length < PIECE_BYTES {
            // The line or the input has ended.
            break;
        }
    }
    Ok(())
}
