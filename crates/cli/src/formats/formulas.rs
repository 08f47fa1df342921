//! Finds cells that a spreadsheet would run as formulas, and marks them as text with an apostrophe.
//!
//! A spreadsheet that opens an exported csv or tsv file runs a cell such as `=1+1`, so `export` refuses such
//! cells. With `--formulas-as-text` it marks them, and the same option of `import` removes the marks:
//!
//! ```text
//! stored    exported
//! =1+1      '=1+1
//! '=1+1     ''=1+1     without a second apostrophe, the import would remove the stored one
//! 'tea      'tea       no formula, so neither side changes it
//! ```

use std::borrow::Cow;

/// Puts an apostrophe before a formula.
pub(super) fn mark(cell: Cow<'_, [u8]>) -> Cow<'_, [u8]> {
    if needs_mark(&cell) { [b"'", &*cell].concat().into() } else { cell }
}

/// The inverse of [`mark`].
pub(super) fn unmark(cell: &[u8]) -> &[u8] {
    cell.strip_prefix(b"'").filter(|original| needs_mark(original)).unwrap_or(cell)
}

/// Whether `cell` is a formula after any number of apostrophes.
fn needs_mark(cell: &[u8]) -> bool {
    let apostrophes = cell.iter().take_while(|byte| **byte == b'\'').count();
    is_formula(&cell[apostrophes..])
}

/// Whether a spreadsheet would run `cell`. A lone `=`, `@`, `+` or `-` is harmless, and so is a signed
/// number.
pub(super) fn is_formula(cell: &[u8]) -> bool {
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
        for formula in ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "\t=1", "\"=1\"", "-inf"] {
            assert!(is_formula(formula.as_bytes()), "{formula}");
        }
        for text in ["", "-", "-5", "+3,50", "-1e-9", "a=b", "'=1", "a@b"] {
            assert!(!is_formula(text.as_bytes()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_marked_field_has_no_formula_and_comes_back(field in "['=+@\t\r \"a1-]{0,8}") {
            let marked = mark(field.as_bytes().into());
            prop_assert!(!is_formula(&marked));
            prop_assert_eq!(unmark(&marked), field.as_bytes());
        }
    }
}
