//! Separates the entries of a spreadsheet's table from its titles and empty rows, for the readers of `csv`
//! and `tsv`. [`columns`] also recognizes the row that names the columns.
//!
//! A title looks like an entry with an empty value. It is recognized only if an empty row separates it from
//! the first row that has a value:
//!
//! ```text
//! Report,      accepted, because it may be an entry with an empty value
//! ,            skipped
//! tea,3        refused: the table seems to begin here
//! ```
//!
//! Invariant: an empty row is skipped. A value without a key is refused, and so is a table below a title.

use crate::formats::RowError;
use crate::formats::records::Field;

/// The refusal of a row whose key is blank.
pub(crate) const NO_KEY: &str =
    "there is a value without a key; remove the row, or write \"\" for an intentionally empty key";

/// Remembers enough of the rows so far to recognize a title.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The line of the first row with a key and no value. It matters only until a row has a value.
    title_line: Option<u64>,
    /// Whether some row has had both a key and a value.
    has_values: bool,
    /// Whether an empty row has followed `title_line`, before any row had a value.
    has_empty_row_below_title: bool,
}

impl Table {
    /// Examines the next row, which is on `line`. Returns true for an entry, and false for an empty row.
    ///
    /// # Errors
    ///
    /// [`RowError::Malformed`] for a value without a key, and for the first value below a title.
    pub(crate) fn takes(&mut self, key: Field<'_>, value: Field<'_>, line: u64) -> Result<bool, RowError> {
        let malformed = |what: String| Err(RowError::Malformed { line, what });
        let has_key = !key.is_blank();
        let has_value = !value.is_blank();
        if !has_key && !has_value {
            if self.title_line.is_some() && !self.has_values {
                self.has_empty_row_below_title = true;
            }
            return Ok(false);
        }
        if !has_key {
            return malformed(NO_KEY.to_owned());
        }
        if !has_value {
            self.title_line.get_or_insert(line);
            return Ok(true);
        }
        if self.has_empty_row_below_title && !self.has_values {
            let title_line = self.title_line.unwrap_or(1);
            return malformed(format!(
                "the table seems to begin here, below a title on line {title_line}; remove the lines \
                 above, or use --exact to import them as entries"
            ));
        }
        self.has_values = true;
        Ok(true)
    }
}

/// The indexes of the fields `key` and `value`, in this order. The names may have any letter case. `None`
/// unless the row has each of the two names exactly once.
pub(crate) fn columns<'r>(fields: impl Iterator<Item = Field<'r>>) -> Option<[usize; 2]> {
    let mut key_column = None;
    let mut value_column = None;
    for (index, field) in fields.enumerate() {
        let name = field.bytes.trim_ascii();
        let column = if name.eq_ignore_ascii_case(b"key") {
            &mut key_column
        } else if name.eq_ignore_ascii_case(b"value") {
            &mut value_column
        } else {
            continue;
        };
        if column.is_some() {
            return None;
        }
        *column = Some(index);
    }
    Some([key_column?, value_column?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(text: &str) -> Field<'_> {
        Field { bytes: text.as_bytes(), quoted: false }
    }

    /// For each row of a key and a value, whether it is an entry; or the line and the message of a refusal.
    fn classify(rows: &[(&str, &str)]) -> Result<Vec<bool>, (u64, String)> {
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
        assert_eq!(
            classify(&[("a", "1"), ("", " "), ("b", ""), ("", "")]).unwrap(),
            [true, false, true, false]
        );

        // In quotes, an empty key and an empty value make an entry.
        let empty = Field { bytes: b"", quoted: true };
        assert!(Table::default().takes(empty, empty, 1).unwrap());
    }

    #[test]
    fn a_row_that_is_not_an_entry_is_refused() {
        let (_, what) = classify(&[("a", "1"), ("", "2")]).unwrap_err();
        assert!(what.contains("without a key"));

        let (line, what) = classify(&[("Report", ""), ("", ""), ("a", "1")]).unwrap_err();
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
