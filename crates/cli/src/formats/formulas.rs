//! Finds cells that a spreadsheet would run as formulas, and marks them as text with an apostrophe.
//!
//! A spreadsheet that opens an exported csv or tsv file runs a cell such as `=1+1`. `export` warns of such
//! cells. With `--formulas-as-text` it marks them, and the same option of `import` removes the marks:
//!
//! ```text
//! stored    exported
//! =1+1      '=1+1
//! '=1+1     ''=1+1     without a second apostrophe, the import would remove the stored one
//! 'tea      'tea       no formula, so neither side changes it
//! ```
//!
//! A *field* is a whole key or value. A spreadsheet may split a field of tsv into several *cells*.
//!
//! Invariant: [`Formulas::unmark`] restores every field that [`Formulas::mark`] has changed.

use std::borrow::Cow;

use crate::formats::Format;

/// The way in which a spreadsheet divides the fields of a format into cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Formulas {
    /// The bytes that end a cell within a field. Another cell begins after each of them.
    breaks: &'static [u8],
}

impl Formulas {
    /// The rules for `format`, with or without `--escaped`; `None` for a format that spreadsheets do not open
    /// as a table.
    pub(crate) fn of(format: Format, escaped: bool) -> Option<Self> {
        match format {
            // Plain tsv writes the tabs and carriage returns of a field as they are.
            Format::Tsv if !escaped => Some(Self { breaks: b"\t\r" }),
            // Escapes or quotes keep each field in one cell.
            Format::Tsv | Format::Csv => Some(Self { breaks: b"" }),
            _ => None,
        }
    }

    /// Whether a spreadsheet would run any cell of `field` as a formula.
    pub(crate) fn are_in(self, field: &[u8]) -> bool {
        self.cells(field).any(is_formula)
    }

    /// Puts an apostrophe before each formula.
    pub(crate) fn mark(self, field: &[u8]) -> Cow<'_, [u8]> {
        if !self.cells(field).any(needs_mark) {
            return Cow::Borrowed(field);
        }
        let mut marked = Vec::with_capacity(field.len() + 1);
        for cell in self.cells(field) {
            if needs_mark(cell) {
                marked.push(b'\'');
            }
            marked.extend_from_slice(cell);
        }
        Cow::Owned(marked)
    }

    /// Removes one apostrophe from each formula.
    pub(crate) fn unmark(self, field: &[u8]) -> Vec<u8> {
        let mut unmarked = Vec::with_capacity(field.len());
        for cell in self.cells(field) {
            match cell.strip_prefix(b"'") {
                Some(original) if needs_mark(original) => unmarked.extend_from_slice(original),
                _ => unmarked.extend_from_slice(cell),
            }
        }
        unmarked
    }

    /// The cells of `field`. Each keeps the byte that ends it, so together they are the whole field.
    fn cells(self, field: &[u8]) -> impl Iterator<Item = &[u8]> {
        field.split_inclusive(move |byte| self.breaks.contains(byte))
    }
}

/// Whether `cell` is a formula after any number of apostrophes.
fn needs_mark(cell: &[u8]) -> bool {
    let apostrophes = cell.iter().take_while(|byte| **byte == b'\'').count();
    is_formula(&cell[apostrophes..])
}

/// Whether a spreadsheet would run `cell`. A lone `=`, `@`, `+` or `-` is harmless, and so is a signed
/// number.
fn is_formula(cell: &[u8]) -> bool {
    // Spreadsheets skip leading spaces and quotes.
    let start = cell.iter().take_while(|byte| byte.is_ascii_whitespace() || **byte == b'"').count();
    match cell[start..].trim_ascii_end() {
        [b'=' | b'@', _, ..] => true,
        [b'+' | b'-', after_sign @ ..] => !after_sign.is_empty() && !is_number(after_sign),
        _ => false,
    }
}

/// Whether `text` is a number without a sign, such as `3,50` or `1e-9`.
fn is_number(text: &[u8]) -> bool {
    let is_decimal = text.iter().all(|byte| byte.is_ascii_digit() || b".,".contains(byte));
    if is_decimal {
        return true;
    }
    // A number with an exponent must begin with a digit, because Rust would also parse `inf` and `nan`.
    text[0].is_ascii_digit() && str::from_utf8(text).is_ok_and(|text| text.parse::<f64>().is_ok())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn formulas_are_found_and_numbers_are_not() {
        let [csv, tsv] = [Format::Csv, Format::Tsv].map(|format| Formulas::of(format, false).unwrap());
        for formula in ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "\t=1", "\"=1\"", "-inf"] {
            assert!(csv.are_in(formula.as_bytes()) && tsv.are_in(formula.as_bytes()), "{formula}");
        }
        for text in ["", "-", "-5", "+3,50", "-1e-9", "a=b", "'=1", "a@b"] {
            assert!(!csv.are_in(text.as_bytes()) && !tsv.are_in(text.as_bytes()), "{text}");
        }

        // A tab or a carriage return begins another cell in tsv, but not in csv.
        assert_eq!(*tsv.mark(b"a\t=1\r@b"), *b"a\t'=1\r'@b");
        assert_eq!(*csv.mark(b"a\t=1"), *b"a\t=1");
    }

    proptest! {
        #[test]
        fn a_marked_field_has_no_formula_and_comes_back(field in "['=+@\t\r \"a1-]{0,8}") {
            for formulas in [Format::Csv, Format::Tsv].map(|format| Formulas::of(format, false).unwrap()) {
                let marked = formulas.mark(field.as_bytes());
                prop_assert!(!formulas.are_in(&marked));
                prop_assert_eq!(formulas.unmark(&marked), field.as_bytes());
            }
        }
    }
}
