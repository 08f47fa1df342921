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

/// The cells of `field`, each with the byte that ends it. A spreadsheet may split at semicolons or tabs, whatever the
/// separator of the file is.
fn cells(field: &[u8]) -> impl Iterator<Item = &[u8]> {
    field.split_inclusive(|byte| b";\t".contains(byte))
}

/// Whether a spreadsheet would run any cell of `field`.
pub(super) fn has_formula(field: &[u8]) -> bool {
    cells(field).any(is_formula)
}

/// Puts an apostrophe before each formula.
pub(super) fn mark(field: &[u8]) -> Vec<u8> {
    cells(field)
        .flat_map(|cell| [if needs_mark(cell) { &b"'"[..] } else { b"" }, cell])
        .flatten()
        .copied()
        .collect()
}

/// The inverse of [`mark`].
pub(super) fn unmark(field: &[u8]) -> Vec<u8> {
    let original = |cell| <[u8]>::strip_prefix(cell, b"'").filter(|rest| needs_mark(rest)).unwrap_or(cell);
    cells(field).flat_map(original).copied().collect()
}

/// Whether `cell` is a formula after any number of apostrophes.
fn needs_mark(cell: &[u8]) -> bool {
    let apostrophes = cell.iter().take_while(|byte| **byte == b'\'').count();
    is_formula(&cell[apostrophes..])
}

/// Whether a spreadsheet would run `cell`. A lone `=`, `@`, `+` or `-` is harmless, and so is a signed
/// number.
fn is_formula(cell: &[u8]) -> bool {
    let cell = cell.trim_suffix(b";");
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
        for formula in ["=1+1", "+A1", "-2+3", "@SUM(A1)", " =1", "\t=1", "\"=1\"", "-inf", "x;=1;y"] {
            assert!(has_formula(formula.as_bytes()), "{formula}");
        }
        for text in ["", "-", "-5", "+3,50", "-1e-9", "a=b", "'=1", "a@b", "1;-2;3"] {
            assert!(!has_formula(text.as_bytes()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_marked_field_has_no_formula_and_comes_back(field in "['=+@;\t\r \"a1-]{0,8}") {
            let marked = mark(field.as_bytes());
            prop_assert!(!has_formula(&marked));
            prop_assert_eq!(unmark(&marked), field.as_bytes());
        }
    }
}
