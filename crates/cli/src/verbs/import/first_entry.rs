//! Notices that the first entry of a table may be a header.
//!
//! Invariant: the row stays an entry; the result is only a note.

use crate::formats::{Row, shown};
use crate::text::human::count;

/// A longer field is not the name of a column.
const NAME_BYTES_MAX: usize = 64;

/// Common last words of column names and of type rows.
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
    /// The key and the value.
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
    /// Examines a row.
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

    /// The note for a table whose header the reader has skipped.
    pub(crate) fn below_header(&self) -> Option<String> {
        if !self.looks_like_names() {
            return None;
        }
        let row = self.describe()?;
        Some(format!(
            "{row} looks like a second header and was imported as an entry; if it is one, remove that line"
        ))
    }

    /// The note for a table without a header. If the format usually has one (`is_usual`), any two words count.
    pub(crate) fn without_header(&self, is_usual: bool) -> Option<String> {
        let [key, value] = &self.first.as_ref()?.fields;
        let row = self.describe()?;
        let advice = "--header skips it, and --no-header suppresses this note";
        if self.rows > 1 && key.eq_ignore_ascii_case("value") && value.eq_ignore_ascii_case("key") {
            return Some(format!(
                "{row} names the columns and was imported as an entry, so keys and values are swapped; \
                 --header reads them by name"
            ));
        }
        if self.rows > 1 && self.looks_like_names() {
            return Some(format!("{row} looks like a header and was imported as an entry; {advice}"));
        }
        let is_word =
            |field: &str| !field.is_empty() && !is_number(field.as_bytes()) && !field.contains([':', '@']);
        (is_usual && (is_word(key) && is_word(value) || is_name(key) && self.rows > 1))
            .then(|| format!("{row} was imported as an entry; if it is a header, {advice}"))
    }

    fn describe(&self) -> Option<String> {
        let Candidate { line, fields: [key, value] } = self.first.as_ref()?;
        Some(format!("line {} ({}, {})", count(*line), shown(key.as_bytes()), shown(value.as_bytes())))
    }

    /// Whether the first entry has two common names, or text above a column of numbers.
    fn looks_like_names(&self) -> bool {
        let Some(Candidate { fields, .. }) = &self.first else { return false };
        let heads_numbers = |column: usize| {
            let numbers_min = if fields.iter().any(|field| is_name(field)) { 1 } else { 2 };
            let Column { numbers, has_text } = self.columns[column];
            !fields[column].is_empty() && numbers >= numbers_min && !has_text
        };
        !fields.iter().any(|field| is_number(field.as_bytes()))
            && (fields.iter().all(|field| is_name(field)) || heads_numbers(0) || heads_numbers(1))
    }
}

fn is_name(field: &str) -> bool {
    let last = field.rsplit([' ', '_', '-', '.']).next().unwrap_or_default();
    NAMES.iter().any(|name| last.eq_ignore_ascii_case(name))
}

/// Whether the field is a number, a date or a time.
fn is_number(field: &[u8]) -> bool {
    field.iter().all(|byte| byte.is_ascii_digit() || b"+-.,:/%$ eETZ".contains(byte))
        && field.iter().any(u8::is_ascii_digit)
}
