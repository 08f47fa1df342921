//! Guesses the separator of a csv file for `import`: a comma, or the semicolon, tab or bar that other
//! countries and programs use.
//!
//! [`separator`] parses the first rows once with each candidate. The first rule that applies decides:
//!
//! 1. The first line declares the separator, as in `sep=;`.
//! 2. With some candidate, the first row is a header, which names the columns `key` and `value`.
//! 3. The user has chosen columns, and some candidate gives all rows the same number of columns, at least
//!    two.
//! 4. A candidate gives every row two columns.
//! 5. With some candidate, a later row is a header.
//! 6. A candidate gives all rows the same number of columns, at least two.
//! 7. Otherwise the separator is a comma.
//!
//! If several candidates fit a rule, the first in `SEPARATORS` wins, so a comma is preferred. In two cases
//! the user must decide: if several candidates fit rule 3, and if rule 4 meets rows such as `tea;3,5`, whose
//! commas may be decimal commas.

use crate::formats::Extent;
use crate::formats::records::Records;
use crate::formats::table::columns;

/// The candidates, in the order of preference.
const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// At most this many rows are examined.
const ROWS_MAX: usize = 200;

/// The shape that the first rows have if they are split at one separator.
#[derive(Clone, Copy, Debug)]
struct Shape {
    separator: u8,
    /// Every row has two columns, apart from blank columns after them.
    has_two_columns: bool,
    /// Every row has the same number of columns, at least two.
    is_even: bool,
    /// The index of the first row that names the columns, if there is one.
    header_row: Option<usize>,
}

/// The number of fields in a row that is not blank.
struct RowWidth {
    /// The fields without the blank fields at the end of the row. A blank second field counts, as a value.
    filled: usize,
    /// All fields.
    total: usize,
}

/// The separator of a table that begins with `start`. With `has_chosen_columns`, the user has picked columns,
/// so two columns are no more likely than many.
///
/// # Errors
///
/// A message that asks the user to choose between two separators.
pub(crate) fn separator(start: &[u8], extent: Extent, has_chosen_columns: bool) -> Result<u8, String> {
    if let Some(declared) = declared(start) {
        return Ok(declared);
    }
    let shapes = SEPARATORS.map(|separator| shape(start, separator, extent));
    if let Some(shape) = shapes.iter().find(|shape| shape.header_row == Some(0)) {
        return Ok(shape.separator);
    }

    let even_separators: Vec<u8> =
        shapes.iter().filter(|shape| shape.is_even).map(|shape| shape.separator).collect();
    if has_chosen_columns {
        match even_separators[..] {
            [] => {}
            [only] => return Ok(only),
            [first, second, ..] => {
                let first = first.escape_ascii();
                let second = second.escape_ascii();
                return Err(format!(
                    "the separator may be '{first}' or '{second}'; choose one with --separator"
                ));
            }
        }
    }

    let gives_two_columns =
        |separator: u8| shapes.iter().any(|shape| shape.separator == separator && shape.has_two_columns);
    if gives_two_columns(b',') && gives_two_columns(b';') && has_decimal_commas(start) {
        return Err(
            "the separator may be a comma or a semicolon; choose with --separator ',' or --separator ';'"
                .to_owned(),
        );
    }
    let with_two_columns = shapes.iter().find(|shape| shape.has_two_columns);
    let with_header = shapes.iter().find(|shape| shape.header_row.is_some());
    match with_two_columns.or(with_header) {
        Some(shape) => Ok(shape.separator),
        None => Ok(even_separators.first().copied().unwrap_or(b',')),
    }
}

/// The separator in a first line `sep=;`, which some programs write for Excel.
pub(crate) fn declared(start: &[u8]) -> Option<u8> {
    let line = start.split(|byte| b"\r\n".contains(byte)).next()?;
    // The whole line may stand in quotes.
    let line = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    match line {
        [name @ .., b'=', separator] if name.eq_ignore_ascii_case(b"sep") => Some(*separator),
        _ => None,
    }
}

/// Splits the first rows at `separator`. It stops early at a row that cannot be parsed.
fn shape(start: &[u8], separator: u8, extent: Extent) -> Shape {
    let mut records = Records::new(start, separator);
    let mut widths = Vec::new();
    let mut header_row = None;
    while widths.len() < ROWS_MAX && matches!(records.advance(), Ok(true)) {
        let is_header = columns(records.fields()).is_some();
        if is_header && header_row.is_none() {
            header_row = Some(widths.len());
        }
        widths.push(row_width(&records));
    }
    if extent == Extent::Beginning && widths.len() < ROWS_MAX {
        // The last row may be cut off.
        widths.pop();
    }

    let filled_rows = || widths.iter().flatten();
    let Some(first) = filled_rows().next() else {
        return Shape { separator, has_two_columns: false, is_even: false, header_row };
    };
    let has_two_columns = filled_rows().all(|row| row.filled == 2);
    let is_even = first.total > 1 && filled_rows().all(|row| row.total == first.total);
    Shape { separator, has_two_columns, is_even, header_row }
}

/// The width of the current record; `None` if all its fields are blank.
fn row_width(records: &Records<&[u8]>) -> Option<RowWidth> {
    let total = records.width();
    let last_filled = (0..total).rfind(|&index| !records.field(index).is_blank())?;
    // A row with an empty value still has two columns.
    let filled = if total > 1 { (last_filled + 1).max(2) } else { 1 };
    Some(RowWidth { filled, total })
}

/// Whether every comma is between digits, as in decimal numbers.
fn has_decimal_commas(start: &[u8]) -> bool {
    let is_digit_at = |index: usize| start.get(index).is_some_and(u8::is_ascii_digit);
    let mut commas = (0..start.len()).filter(|&index| start[index] == b',');
    commas.all(|index| index > 0 && is_digit_at(index - 1) && is_digit_at(index + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The separator of a whole table, of which the user has chosen no columns.
    fn separator_of_whole(table: &str) -> Result<u8, String> {
        separator(table.as_bytes(), Extent::Whole, false)
    }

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
            assert_eq!(separator_of_whole(start), Ok(expected), "{start:?}");
        }

        // The beginning of a longer table may end within a row.
        let has_chosen_columns = false;
        assert_eq!(separator(b"tea;3\nsalt;", Extent::Beginning, has_chosen_columns), Ok(b';'));
    }

    #[test]
    fn decimal_commas_beside_semicolons_are_for_the_user_to_settle() {
        assert!(separator_of_whole("tea;3,5\nsalt;9,1\n").unwrap_err().contains("--separator"));
    }
}
