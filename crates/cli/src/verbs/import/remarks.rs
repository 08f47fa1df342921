//! Notes about imported rows that the user may have meant differently.
//!
//! An import can succeed and still store the wrong thing: a header as an entry, or a key with its quotes. So
//! the import shows every row to `Remarks::see`, which counts the suspicious rows by kind. After the last
//! row, `Remarks::notes` turns the counts into messages.
//!
//! Invariant: nothing here changes a row. There is at most one note per kind, however many rows it covers.

use crate::formats::{Choice, Dialect, Format, ReadRows, Row, shown};
use crate::text::escape::unescape;
use crate::text::human::{count, counted};
use crate::verbs::import::first_entry::FirstEntry;
use crate::verbs::import::repeats::Repeats;

/// The keys with which a spreadsheet labels the row of its sums.
const TOTAL_KEYS: [&str; 3] = ["total", "grand total", "sum"];

/// The suspicious rows of an import so far.
#[derive(Debug)]
pub(crate) struct Remarks {
    format: Format,
    /// Whether the rows are read as text without escapes, unlike with `--exact` or `--escaped`.
    is_plain_text: bool,
    /// Whether the user has chosen the columns of the key or the value.
    are_columns_chosen: bool,
    /// Whether the user has said that there is a header, or that there is none.
    is_header_settled: bool,
    rows: u64,
    /// Judges whether the first row was a header.
    first: FirstEntry,
    repeats: Repeats,
    /// Keys that begin or end with white space.
    spaced: Occurrences,
    /// Keys of tsv that seem to be quoted.
    quoted_keys: Occurrences,
    /// Values of tsv that seem to be quoted.
    quoted_values: Occurrences,
    /// Values of tsv that contain a tab.
    with_tabs: Occurrences,
    /// Keys of csv that contain a semicolon.
    with_semicolons: Occurrences,
    /// Fields in which every backslash begins a valid escape.
    escaped: Occurrences,
    /// Whether a field has a backslash that begins no escape, which shows that the input is not escaped.
    has_plain_backslash: bool,
    /// For the format `lines`: how many empty lines have followed the last line with content.
    trailing_empty_lines: u64,
    /// The line of the latest row, if its key calls it a total.
    total_line: Option<u64>,
    /// Rows that name a namespace.
    in_namespaces: u64,
}

/// Rows of one kind: their number, and the first one.
#[derive(Debug, Default)]
pub(super) struct Occurrences {
    count: u64,
    /// The line of the first row, and the beginning of its suspicious field in quotes.
    first: Option<(u64, String)>,
}

impl Occurrences {
    /// Counts the row on `line`, whose `field` is suspicious.
    pub(super) fn note(&mut self, line: u64, field: &[u8]) {
        self.count += 1;
        self.first.get_or_insert_with(|| (line, shown(field)));
    }

    /// The subject of a note, such as `2 keys, the first on line 4 ("a"),`. `None` if there was no such row.
    pub(super) fn summary(&self, singular: &str, plural: &str) -> Option<String> {
        let (line, field) = self.first.as_ref()?;
        let how_many = counted(self.count, singular, plural);
        Some(format!("{how_many}, the first on line {} ({field}),", count(*line)))
    }
}

impl Remarks {
    /// Begins without rows. `choice` has the columns that the user has chosen.
    pub(crate) fn new(format: Format, dialect: Dialect, choice: &Choice, is_header_settled: bool) -> Self {
        Self {
            format,
            is_plain_text: dialect.text && !dialect.escaped,
            are_columns_chosen: choice.is_made(),
            is_header_settled,
            rows: 0,
            first: FirstEntry::default(),
            repeats: Repeats::new(),
            spaced: Occurrences::default(),
            quoted_keys: Occurrences::default(),
            quoted_values: Occurrences::default(),
            with_tabs: Occurrences::default(),
            with_semicolons: Occurrences::default(),
            escaped: Occurrences::default(),
            has_plain_backslash: false,
            trailing_empty_lines: 0,
            total_line: None,
            in_namespaces: 0,
        }
    }

    fn is_table(&self) -> bool {
        matches!(self.format, Format::Tsv | Format::Csv)
    }

    pub(crate) fn see(&mut self, row: &Row) {
        self.rows += 1;
        self.in_namespaces += u64::from(row.namespace.is_some());
        // The keys of `lines` are line numbers, which never repeat.
        if self.format != Format::Lines {
            self.repeats.see(row);
        }
        if self.is_table() {
            self.first.see(row);
            let has_total_key = TOTAL_KEYS.iter().any(|word| row.key.eq_ignore_ascii_case(word.as_bytes()));
            // A total needs at least two rows above it. Each row resets the field, so only the last counts.
            self.total_line = if has_total_key && self.rows > 2 { Some(row.line) } else { None };
        }
        if self.is_plain_text {
            self.see_plain_text(row);
        }
    }

    /// Looks for stray white space, separators, quotes and escapes.
    fn see_plain_text(&mut self, row: &Row) {
        let Row { key, value, line, .. } = row;
        match self.format {
            Format::Lines if value.trim_ascii().is_empty() => self.trailing_empty_lines += 1,
            Format::Lines => self.trailing_empty_lines = 0,
            Format::Tsv => self.see_tsv(key, value, *line),
            Format::Csv if key.contains(&b';') => self.with_semicolons.note(*line, key),
            _ => {}
        }
        if self.is_table() && key.trim_ascii().len() < key.len() {
            self.spaced.note(*line, key);
        }
        if self.format.can_be_escaped() {
            self.see_backslashes(key, *line);
            self.see_backslashes(value, *line);
        }
    }

    /// Looks for further columns in the value, and for quotes that the reader has kept as text.
    fn see_tsv(&mut self, key: &[u8], value: &[u8], line: u64) {
        if value.contains(&b'\t') {
            self.with_tabs.note(line, value);
        }
        if looks_quoted(key) {
            self.quoted_keys.note(line, key);
        }
        if looks_quoted(value) {
            self.quoted_values.note(line, value);
        }
    }

    /// Looks for signs that the input was written with escapes. One backslash that begins no escape disproves
    /// that for the whole input.
    fn see_backslashes(&mut self, field: &[u8], line: u64) {
        if self.has_plain_backslash || !field.contains(&b'\\') {
            return;
        }
        if unescape(field).is_ok() {
            self.escaped.note(line, field);
        } else {
            self.has_plain_backslash = true;
        }
    }

    /// The notes to print after `reader` has returned its last row.
    pub(crate) fn notes(&self, reader: &dyn ReadRows) -> Vec<String> {
        let mut notes = Vec::new();
        self.add_notes_on_rows(reader, &mut notes);
        self.add_notes_on_plain_text(&mut notes);
        notes
    }

    /// Adds the notes on whole rows: a header, repeated keys, a total, and rows that went into namespaces.
    fn add_notes_on_rows(&self, reader: &dyn ReadRows, notes: &mut Vec<String>) {
        if reader.has_header() {
            notes.extend(self.first.below_header());
        } else if !self.is_header_settled {
            let is_header_usual = self.format == Format::Csv;
            notes.extend(self.first.without_header(is_header_usual));
        }
        let may_be_swapped = self.is_table() && !self.are_columns_chosen;
        notes.extend(self.repeats.notes(may_be_swapped));
        if let Some(line) = self.total_line {
            notes.push(format!(
                "line {} looks like the total of the table and was imported as an entry",
                count(line)
            ));
        }
        if self.in_namespaces > 0 {
            let rows = counted(self.in_namespaces, "row", "rows");
            notes.push(format!(
                "{rows} went into the namespace in the field \"namespace\"; `pentad namespaces` lists them"
            ));
        }
    }

    /// Adds the notes on the findings of `Self::see_plain_text`.
    fn add_notes_on_plain_text(&self, notes: &mut Vec<String>) {
        if self.rows > 1 && self.with_semicolons.count == self.rows {
            notes.push(
                "every key contains a semicolon; if semicolons separate the columns, use --separator ';'"
                    .to_owned(),
            );
        }
        if let Some(keys) = self.spaced.summary("key", "keys") {
            notes.push(format!("{keys} began or ended with a space, which was kept"));
        }
        let quoted_keys = self.quoted_keys.summary("key", "keys");
        let quoted_values = self.quoted_values.summary("value", "values");
        for fields in [quoted_keys, quoted_values].into_iter().flatten() {
            notes.push(format!(
                "{fields} kept the quotes around them; --format csv --separator tab removes such quotes"
            ));
        }
        if self.rows > 0 && self.with_tabs.count == self.rows {
            notes.push(
                "every line has more than two columns; all but the first are in the value, with their tabs; \
                 --key COLUMN and --value COLUMN choose two"
                    .to_owned(),
            );
        }
        if !self.has_plain_backslash
            && let Some(fields) = self.escaped.summary("field", "fields")
        {
            notes.push(format!(
                "{fields} contain \\xNN or \\\\ and were imported unchanged; if `pentad scan` or `export \
                 --escaped` wrote them, import them with --escaped"
            ));
        }
        if self.trailing_empty_lines > 0 && self.rows > self.trailing_empty_lines {
            let lines = counted(self.trailing_empty_lines, "line", "lines");
            notes.push(format!("the last {lines} had no content and became entries anyway"));
        }
    }
}

/// Whether the field begins with a quote, and either ends with a quote or has no other. A quote that stays
/// open may begin a field of several lines.
fn looks_quoted(field: &[u8]) -> bool {
    let Some(after_quote) = field.strip_prefix(b"\"") else { return false };
    after_quote.ends_with(b"\"") || !after_quote.contains(&b'"')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::reader;

    /// The notes on `rows`, which are pairs of a key and a value, for a user who has given no options.
    fn notes(format: Format, rows: &[(&str, &str)]) -> String {
        let dialect = Dialect { text: true, ..Dialect::EXACT };
        let choice = Choice::default();
        let is_header_settled = false;
        let mut remarks = Remarks::new(format, dialect, &choice, is_header_settled);
        for ((key, value), line) in rows.iter().zip(1..) {
            remarks.see(&Row::new(key.as_bytes().into(), value.as_bytes().into(), line));
        }
        let reader_without_header = reader(format, dialect, &choice, &b""[..]).unwrap();
        remarks.notes(&*reader_without_header).join("\n")
    }

    #[test]
    fn ordinary_rows_give_no_reason_to_speak() {
        // The backslash in the path shows that the input is not escaped, and only one value has a tab.
        assert_eq!(notes(Format::Tsv, &[("a", "1"), ("b", "C:\\temp"), ("c", "\\\\"), ("d", "x\ty")]), "");
        // The empty line is not at the end.
        assert_eq!(notes(Format::Lines, &[("1", "a"), ("2", ""), ("3", "b")]), "");
    }

    #[test]
    fn ambiguous_rows_get_a_note_with_their_line() {
        for (format, rows, expected) in [
            (
                Format::Csv,
                &[("a", "1"), (" b ", "2")][..],
                "1 key, the first on line 2 (\" b \"), began or ended",
            ),
            (Format::Tsv, &[("a", "\"b,c\"")], "kept the quotes"),
            (Format::Tsv, &[("a", "1\t"), ("b", "2\t")], "more than two columns"),
            (Format::Tsv, &[("Key", "Value"), ("b", "2")], "looks like a header"),
            (Format::Tsv, &[("a", "b\\x09c")], "import them with --escaped"),
            (Format::Lines, &[("1", "a"), ("2", "")], "the last 1 line"),
        ] {
            let notes = notes(format, rows);
            assert!(notes.contains(expected), "{expected}: {notes}");
        }
    }
}
