//! Finds the separator of a csv file: a comma, or the semicolon, tab or bar that other countries and programs use.
//!
//! The first rule that applies decides:
//!
//! 1. The first line declares the separator, as in `sep=;`.
//! 2. With one candidate, a row names the columns `key` and `value`.
//! 3. One candidate splits each of the first rows. If two do, as in `tea;3,5`, the user must choose.
//!
//! If none does, the reader gets a candidate that splits some row, and refuses the row that does not fit.

use crate::formats::Extent;
use crate::formats::columns::has_key_and_value;
use crate::formats::records::Records;

const CANDIDATES: [u8; 4] = *b",;\t|";
/// At most this many rows are examined.
const ROWS_MAX: usize = 200;

/// What one candidate makes of the first rows.
#[derive(Default)]
struct Split {
    separator: u8,
    has_header: bool,
    /// The rows with several fields, and those with one.
    split_rows: usize,
    whole_rows: usize,
}

/// The separator of a table that begins with `start`. The error asks the user to choose.
pub(crate) fn separator(start: &[u8], extent: Extent) -> Result<u8, String> {
    if let Some(declared) = declared(start) {
        return Ok(declared);
    }
    let whole_lines = match start.iter().rposition(|byte| *byte == b'\n') {
        Some(newline) if extent == Extent::Beginning => &start[..newline],
        _ => start,
    };
    let splits = CANDIDATES.map(|candidate| split(whole_lines, candidate));
    if let Some(split) = splits.iter().find(|split| split.has_header) {
        return Ok(split.separator);
    }
    let mut fitting = splits.iter().filter(|split| split.split_rows > 0 && split.whole_rows == 0);
    match (fitting.next(), fitting.next()) {
        (Some(first), Some(second)) => {
            let [first, second] = [first, second].map(|split| split.separator.escape_ascii());
            Err(format!("the separator may be '{first}' or '{second}'; choose one with --separator"))
        }
        (Some(only), None) => Ok(only.separator),
        (None, _) => {
            Ok(splits.iter().find(|split| split.split_rows > 0).map_or(b',', |split| split.separator))
        }
    }
}

/// The separator in a first line `sep=;`, which some programs write for Excel.
pub(super) fn declared(start: &[u8]) -> Option<u8> {
    let line = start.split(|byte| b"\r\n".contains(byte)).next()?;
    // The whole line may stand in quotes.
    let line = line.strip_circumfix(b"\"", b"\"").unwrap_or(line);
    match line {
        [name @ .., b'=', separator] if name.eq_ignore_ascii_case(b"sep") => Some(*separator),
        _ => None,
    }
}

/// Splits the first rows at `separator`. It stops early at a row that cannot be parsed.
fn split(start: &[u8], separator: u8) -> Split {
    let mut records = Records::new(start, separator);
    let mut split = Split { separator, ..Split::default() };
    while split.split_rows + split.whole_rows < ROWS_MAX && matches!(records.advance(), Ok(true)) {
        split.has_header |= has_key_and_value(records.fields());
        if records.width() > 1 {
            split.split_rows += 1;
        } else if !records.field(0).is_blank() {
            split.whole_rows += 1;
        }
    }
    split
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rows_determine_the_separator() {
        for (start, expected) in [
            ("key;value\ntea;3,5\n", b';'),
            ("tea;3\nsalt;9,5\n", b';'),
            ("a\t1\nb\t2", b'\t'),
            ("a,x;y\nb,z\n", b','),
            ("\"a;b\",\"c\"\n", b','),
            ("sep=;\na;1\n", b';'),
            ("\"SEP=|\"\r\na|1\n", b'|'),
            ("Report\n\nKey;Value\na;1\n", b';'),
            ("a;b;c\n1;2,5;3\n", b';'),
            ("", b','),
        ] {
            assert_eq!(separator(start.as_bytes(), Extent::Whole), Ok(expected), "{start:?}");
        }
        // The beginning of a longer table may end within a row.
        assert_eq!(separator(b"tea;3\nsa", Extent::Beginning), Ok(b';'));
    }

    #[test]
    fn f47_two_fitting_separators_are_for_the_user_to_settle() {
        for start in ["tea;3,5\nsalt;9,1\n", "tea\t3,5\n", "tea|3,5\n", "Smith, Ada;3\nJones, Bob;4\n"] {
            assert!(
                separator(start.as_bytes(), Extent::Whole).unwrap_err().contains("--separator"),
                "{start:?}"
            );
        }
    }
}
