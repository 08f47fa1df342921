//! Finds the separator between the fields of a table: a comma, or the semicolon, tab or bar that other
//! countries and programs use.
//!
//! Invariant: the separator is a comma unless the first rows are invalid with commas and valid with another
//! separator. If both are possible, the user must decide.

use crate::formats::records::Records;
use crate::formats::table::columns;

/// In the order in which they are tried.
const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];
const ROWS_MAX: usize = 200;

/// The shape of the first rows with one separator.
#[derive(Clone, Copy, Debug, Default)]
struct Shape {
    /// Every row has two columns.
    has_two_columns: bool,
    /// Every row has the same number of columns, at least two.
    is_even: bool,
    /// The number of the row that names the columns, if there is one.
    header_row: Option<usize>,
}

/// The number of fields in a row that is not blank.
struct RowWidth {
    /// Without the blank fields at its end.
    filled: usize,
    total: usize,
}

/// The separator of a table that begins with `start`. `is_whole` says whether `start` is the whole table.
/// `is_wide` says that the user chose columns, so that two columns are no better than more.
///
/// # Errors
///
/// Why the separator cannot be determined.
pub(crate) fn separator(start: &[u8], is_whole: bool, is_wide: bool) -> Result<u8, String> {
    if let Some(declared) = declared(start) {
        return Ok(declared);
    }
    let shapes = SEPARATORS.map(|separator| (separator, shape(start, separator, is_whole)));
    if let Some((separator, _)) = shapes.iter().find(|(_, shape)| shape.header_row == Some(0)) {
        return Ok(*separator);
    }
    let even: Vec<_> =
        shapes.iter().filter(|(_, shape)| shape.is_even).map(|(separator, _)| *separator).collect();
    match even[..] {
        [only] if is_wide => return Ok(only),
        [one, other, ..] if is_wide => {
            let [one, other] = [one, other].map(|byte| byte.escape_ascii());
            return Err(format!("the separator may be '{one}' or '{other}'; choose one with --separator"));
        }
        _ => {}
    }
    let has_two_columns =
        |wanted: u8| shapes.iter().any(|(separator, shape)| *separator == wanted && shape.has_two_columns);
    if has_two_columns(b',') && has_two_columns(b';') && has_decimal_commas(start) {
        return Err(
            "the separator may be a comma or a semicolon; choose with --separator ',' or --separator ';'"
                .to_owned(),
        );
    }
    let with_two_columns = shapes.iter().find(|(_, shape)| shape.has_two_columns);
    let with_header = shapes.iter().find(|(_, shape)| shape.header_row.is_some());
    match with_two_columns.or(with_header) {
        Some((separator, _)) => Ok(*separator),
        None => Ok(even.first().copied().unwrap_or(b',')),
    }
}

/// The separator in a first line `sep=;`, which some programs write for Excel.
pub(crate) fn declared(start: &[u8]) -> Option<u8> {
    let line = start.split(|byte| b"\r\n".contains(byte)).next()?;
    let line = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    match line {
        [name @ .., b'=', separator] if name.eq_ignore_ascii_case(b"sep") => Some(*separator),
        _ => None,
    }
}

fn shape(start: &[u8], separator: u8, is_whole: bool) -> Shape {
    let mut records = Records::new(start, separator, false);
    let mut widths = Vec::new();
    let mut header_row = None;
    while widths.len() < ROWS_MAX && matches!(records.advance(), Ok(true)) {
        if columns(records.fields()).is_some() {
            header_row = header_row.or(Some(widths.len()));
        }
        let last = (0..records.width()).rfind(|&index| !records.field(index).is_blank());
        // A row with an empty value still has two columns.
        let filled = last.map(|last| if records.width() > 1 { last.max(1) + 1 } else { 1 });
        widths.push(filled.map(|filled| RowWidth { filled, total: records.width() }));
    }
    if !is_whole && widths.len() < ROWS_MAX {
        // The last row may be cut off.
        widths.pop();
    }
    let rows = || widths.iter().flatten();
    let Some(first) = rows().next() else { return Shape { header_row, ..Shape::default() } };
    let is_even = first.total > 1 && rows().all(|row| row.total == first.total);
    Shape { has_two_columns: rows().all(|row| row.filled == 2), is_even, header_row }
}

/// Whether every comma is between digits, as in decimal numbers.
fn has_decimal_commas(start: &[u8]) -> bool {
    let mut commas = start.iter().enumerate().filter(|(_, byte)| **byte == b',');
    commas.all(|(at, _)| {
        let digit = |at: Option<usize>| at.and_then(|at| start.get(at)).is_some_and(u8::is_ascii_digit);
        digit(at.checked_sub(1)) && digit(Some(at + 1))
    })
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
            ("x|y,1\nz|w,2\n", b','),
            ("x;y,1\n", b','),
            ("sep=;\na;1\n", b';'),
            ("\"SEP=|\"\r\na|1\n", b'|'),
            ("Report\n\nKey;Value\na;1\n", b';'),
            ("a,1,x\n", b','),
            ("a;b;c\n1;2,5;3\n", b';'),
            ("", b','),
        ] {
            assert_eq!(separator(start.as_bytes(), true, false), Ok(expected), "{start:?}");
        }
        assert_eq!(separator(b"tea;3\nsalt;", false, false), Ok(b';'));
    }

    #[test]
    fn decimal_commas_beside_semicolons_are_for_the_user_to_settle() {
        assert!(separator(b"tea;3,5\nsalt;9,1\n", true, false).unwrap_err().contains("--separator"));
    }
}
