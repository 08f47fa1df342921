//! Separates the entries of a spreadsheet's table from its titles and empty rows.
//!
//! Invariant: an empty row is skipped. Any other row that is not an entry is refused: a value without a key,
//! or a title above the table.

use crate::formats::RowError;
use crate::formats::records::Field;

/// The refusal of a row whose key is blank.
pub(crate) const NO_KEY: &str =
    "there is a value without a key; remove the row, or write \"\" for an intentionally empty key";

/// The rows seen so far.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The line of the first row, as long as no row had a value.
    title: Option<u64>,
    has_values: bool,
    /// An empty row has followed rows without values.
    is_apart: bool,
}

impl Table {
    /// Whether the row on `line` is an entry; an empty row is not.
    pub(crate) fn takes(&mut self, key: Field<'_>, value: Field<'_>, line: u64) -> Result<bool, RowError> {
        let malformed = |what: String| Err(RowError::Malformed { line, what });
        match (key.is_blank(), value.is_blank()) {
            (true, true) => {
                self.is_apart |= self.title.is_some() && !self.has_values;
                Ok(false)
            }
            (true, false) => malformed(NO_KEY.to_owned()),
            (false, true) => {
                self.title.get_or_insert(line);
                Ok(true)
            }
            (false, false) => {
                if self.is_apart && !self.has_values {
                    let first = self.title.unwrap_or(1);
                    return malformed(format!(
                        "the table seems to begin here, below a title on line {first}; remove the lines \
                         above, or use --exact to import them as entries"
                    ));
                }
                self.has_values = true;
                Ok(true)
            }
        }
    }
}

/// The columns of key and value in a row that names them, in any letter case and order.
pub(crate) fn columns<'r>(fields: impl Iterator<Item = Field<'r>>) -> Option<[usize; 2]> {
    let mut found = [None; 2];
    for (index, field) in fields.enumerate() {
        let name = field.bytes.trim_ascii();
        for (column, expected) in found.iter_mut().zip([&b"key"[..], b"value"]) {
            if name.eq_ignore_ascii_case(expected) {
                if column.is_some() {
                    return None;
                }
                *column = Some(index);
            }
        }
    }
    let [key, value] = found;
    Some([key?, value?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(text: &str) -> Field<'_> {
        Field { bytes: text.as_bytes(), quoted: false }
    }

    fn take(rows: &[(&str, &str)]) -> Result<Vec<bool>, (u64, String)> {
        let mut table = Table::default();
        let rows =
            rows.iter().zip(1..).map(|((key, value), line)| table.takes(field(key), field(value), line));
        rows.collect::<Result<_, _>>().map_err(|error| match error {
            RowError::Malformed { line, what } => (line, what),
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn empty_rows_are_passed_over() {
        assert_eq!(take(&[("a", "1"), ("", " "), ("b", ""), ("", "")]).unwrap(), [true, false, true, false]);
        let empty = Field { bytes: b"", quoted: true };
        assert!(Table::default().takes(empty, empty, 1).unwrap());
    }

    #[test]
    fn a_row_that_is_not_an_entry_is_refused() {
        assert!(take(&[("a", "1"), ("", "2")]).unwrap_err().1.contains("without a key"));
        let (line, what) = take(&[("Report", ""), ("", ""), ("a", "1")]).unwrap_err();
        assert!(line == 3 && what.contains("title on line 1"), "{what}");
    }

    #[test]
    fn columns_are_found_by_their_names() {
        let of = |names: &[&'static str]| columns(names.iter().map(|name| field(name)));
        assert_eq!(of(&["key", "value"]), Some([0, 1]));
        assert_eq!(of(&["VALUE", "Remarks", " Key "]), Some([2, 0]));
        assert_eq!(of(&["key", "value", "key"]), None);
        assert_eq!(of(&["id", "name"]), None);
    }
}
