//! Finds cells that a spreadsheet would run as formulas, and marks them as text with an apostrophe.
//!
//! Invariant: [`Formulas::unmark`] restores every field that [`Formulas::mark`] has changed. For that, a
//! formula that begins with apostrophes already gets one more.

use std::borrow::Cow;

use crate::formats::Format;

/// The way in which a spreadsheet divides the fields of a format into cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Formulas {
    /// The bytes in a field that begin another cell.
    breaks: &'static [u8],
}

impl Formulas {
    /// `None` for a format that spreadsheets do not open as a table.
    pub(crate) fn of(format: Format, escaped: bool) -> Option<Self> {
        match format {
            Format::Tsv if !escaped => Some(Self { breaks: b"\t\r" }),
            Format::Tsv | Format::Csv => Some(Self { breaks: b"" }),
            _ => None,
        }
    }

    /// Whether a spreadsheet would run a part of `field`.
    pub(crate) fn are_in(self, field: &[u8]) -> bool {
        self.cells(field).any(is_formula)
    }

    /// Puts an apostrophe before each formula.
    pub(crate) fn mark(self, field: &[u8]) -> Cow<'_, [u8]> {
        if !self.cells(field).any(needs_mark) {
            return Cow::Borrowed(field);
        }
        let marked =
            self.cells(field).flat_map(|cell| [if needs_mark(cell) { &b"'"[..] } else { b"" }, cell]);
        Cow::Owned(marked.flatten().copied().collect())
    }

    /// Removes the apostrophe from each formula.
    pub(crate) fn unmark(self, field: &[u8]) -> Vec<u8> {
        let cells = self.cells(field);
        let plain = cells.map(|cell| cell.strip_prefix(b"'").filter(|rest| needs_mark(rest)).unwrap_or(cell));
        plain.flatten().copied().collect()
    }

    fn cells(self, field: &[u8]) -> impl Iterator<Item = &[u8]> {
        field.split_inclusive(move |byte| self.breaks.contains(byte))
    }
}

fn needs_mark(cell: &[u8]) -> bool {
    is_formula(&cell[cell.iter().take_while(|byte| **byte == b'\'').count()..])
}

/// Spreadsheets skip leading spaces and quotes. A lone sign and a signed number are harmless.
fn is_formula(cell: &[u8]) -> bool {
    let start = cell.iter().take_while(|byte| byte.is_ascii_whitespace() || **byte == b'"').count();
    match cell[start..].trim_ascii_end() {
        [b'=' | b'@', _, ..] => true,
        [b'+' | b'-', rest @ ..] => !rest.is_empty() && !is_number(rest),
        _ => false,
    }
}

fn is_number(text: &[u8]) -> bool {
    let has_exponent =
        || text[0].is_ascii_digit() && str::from_utf8(text).is_ok_and(|text| text.parse::<f64>().is_ok());
    text.iter().all(|byte| byte.is_ascii_digit() || b".,".contains(byte)) || has_exponent()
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
