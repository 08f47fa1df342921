//! Notices that the first imported row of a csv or tsv table may have been a header.
//!
//! The import shows every row to `FirstEntry::see`, and asks for a note after the last row. The first row
//! looks like a header if both its fields are common column names, or if it has text above a column of
//! numbers:
//!
//! ```text
//! name,city      fruit,kilos
//! Ada,London     apple,3
//!                pear,5
//! ```
//!
//! Invariant: the row stays an entry; the result is only a note.

use crate::formats::{Row, shown};
use crate::text::human::count;

/// A longer field is not the name of a column.
const NAME_BYTES_MAX: usize = 64;

/// Common last words of column names. Some are types, because a second header may give each column's type.
const NAMES: [&str; 32] = [
    "amount",
    "category",
    "city",
    "code",
    "color",
    "colour",
    "content",
    "count",
    "country",
    "data",
    "date",
    "description",
    "email",
    "field",
    "id",
    "int",
    "integer",
    "item",
    "key",
    "label",
    "name",
    "number",
    "price",
    "product",
    "setting",
    "str",
    "string",
    "text",
    "title",
    "type",
    "val",
    "value",
];

/// The first entry, and how the later ones differ from it.
#[derive(Debug, Default)]
pub(crate) struct FirstEntry {
    rows: u64,
    /// The first entry, if its key and value are short enough to be the names of columns.
    first: Option<Candidate>,
    /// The contents of the later rows, for the key and for the value.
    columns: [Column; 2],
}

/// A row that may be a header.
#[derive(Debug)]
struct Candidate {
    line: u64,
    fields: [String; 2],
}

/// The contents of one column below the first entry.
#[derive(Debug, Default)]
struct Column {
    /// How many rows have a number in the column.
    numbers: u64,
    /// Whether a row has other text in the column.
    has_text: bool,
}

impl FirstEntry {
    /// Examines the next row. It keeps the first row, and counts the numbers and the text in the later rows.
    pub(crate) fn see(&mut self, row: &Row) {
        self.rows += 1;
        // In tsv, further columns are part of the value.
        let value = row.value.split(|byte| *byte == b'\t').next().unwrap_or_default();
        let fields = [row.key.trim_ascii(), value.trim_ascii()];
        if self.rows == 1 {
            let are_short = fields.iter().all(|field| field.len() <= NAME_BYTES_MAX);
            if are_short {
                let fields = fields.map(|field| String::from_utf8_lossy(field).into());
                self.first = Some(Candidate { line: row.line, fields });
            }
            return;
        }
        for (column, field) in self.columns.iter_mut().zip(fields) {
            column.numbers += u64::from(is_number(field));
            column.has_text |= !field.is_empty() && !is_number(field);
        }
    }

    /// The note for a table whose header the reader has skipped, if the first entry looks like a header too.
    pub(crate) fn below_header(&self) -> Option<String> {
        if !self.looks_like_header() {
            return None;
        }
        let row = self.describe()?;
        Some(format!(
            "{row} looks like a second header and was imported as an entry; if it is one, remove that line"
        ))
    }

    /// The note for a table in which the reader has found no header, if the first entry may be a header.
    ///
    /// If the format usually has a header (`is_header_usual`), a weak sign is enough for a note.
    pub(crate) fn without_header(&self, is_header_usual: bool) -> Option<String> {
        let [key, value] = &self.first.as_ref()?.fields;
        let row = self.describe()?;
        let advice = "--header skips it, and --no-header suppresses this note";
        let has_later_rows = self.rows > 1;
        let names_swapped_columns = key.eq_ignore_ascii_case("value") && value.eq_ignore_ascii_case("key");
        if has_later_rows && names_swapped_columns {
            return Some(format!(
                "{row} names the columns and was imported as an entry, so keys and values are swapped; \
                 --header reads them by name"
            ));
        }
        if has_later_rows && self.looks_like_header() {
            return Some(format!("{row} looks like a header and was imported as an entry; {advice}"));
        }
        let are_two_words = is_word(key) && is_word(value);
        let has_weak_sign = are_two_words || (has_later_rows && is_column_name(key));
        if is_header_usual && has_weak_sign {
            return Some(format!("{row} was imported as an entry; if it is a header, {advice}"));
        }
        None
    }

    /// Names the first entry in a note: `line 1 ("name", "city")`.
    fn describe(&self) -> Option<String> {
        let Candidate { line, fields: [key, value] } = self.first.as_ref()?;
        Some(format!("line {} ({}, {})", count(*line), shown(key.as_bytes()), shown(value.as_bytes())))
    }

    /// Whether the first entry has no number, and either two common names or text above a column of numbers.
    fn looks_like_header(&self) -> bool {
        let Some(Candidate { fields, .. }) = &self.first else { return false };
        if fields.iter().any(|field| is_number(field.as_bytes())) {
            return false;
        }
        if fields.iter().all(|field| is_column_name(field)) {
            return true;
        }
        // A common name is a sign in itself, so the row needs fewer numbers below it.
        let numbers_min = if fields.iter().any(|field| is_column_name(field)) { 1 } else { 2 };
        fields.iter().zip(&self.columns).any(|(field, column)| {
            let is_column_of_numbers = column.numbers >= numbers_min && !column.has_text;
            !field.is_empty() && is_column_of_numbers
        })
    }
}

/// Whether the last word of the field is in `NAMES`, as in `user_id` or `First Name`.
fn is_column_name(field: &str) -> bool {
    let last_word = field.rsplit([' ', '_', '-', '.']).next().unwrap_or_default();
    NAMES.iter().any(|name| last_word.eq_ignore_ascii_case(name))
}

/// Whether the field is text that could name a column, unlike `user:1` or an email address.
fn is_word(field: &str) -> bool {
    !field.is_empty() && !is_number(field.as_bytes()) && !field.contains([':', '@'])
}

/// Whether the field is a number, a date or a time, such as `-1.5e3`, `$5` or `2025-01-31T12:00Z`.
fn is_number(field: &[u8]) -> bool {
    field.iter().all(|byte| byte.is_ascii_digit() || b"+-.,:/%$ eETZ".contains(byte))
        && field.iter().any(u8::is_ascii_digit)
}
