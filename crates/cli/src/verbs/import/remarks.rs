//! Notes about imported rows that the user may have meant differently.
//!
//! Invariant: nothing here changes a row. There is one note per kind, with the first line that it applies to.

use crate::formats::{Choice, Dialect, Format, ReadRows, Row, shown};
use crate::text::escape::unescape;
use crate::text::human::{count, counted};
use crate::verbs::import::first_entry::FirstEntry;
use crate::verbs::import::repeats::Repeats;

/// Examines rows during an import.
#[derive(Debug)]
pub(crate) struct Remarks {
    format: Format,
    /// The rows are text without escapes.
    is_plain_text: bool,
    are_columns_chosen: bool,
    is_header_settled: bool,
    rows: u64,
    first: FirstEntry,
    repeats: Repeats,
    /// Keys that begin or end with white space.
    spaced: Occurrences,
    /// Keys of tsv that seem to be quoted.
    quoted_keys: Occurrences,
    /// Values of tsv that seem to be quoted.
    quoted: Occurrences,
    /// Values of tsv that contain a tab.
    with_tabs: Occurrences,
    /// Keys of csv that contain a semicolon.
    with_semicolons: Occurrences,
    /// Fields in which every backslash begins a valid escape.
    escaped: Occurrences,
    /// Whether a field has a backslash that begins no escape, which shows that the input is not escaped.
    has_plain_backslash: bool,
    /// Empty lines at the end of the input.
    empty: u64,
    /// The line of the last row, if its key calls it a total.
    total: Option<u64>,
    /// Rows that name a namespace.
    in_namespaces: u64,
}

/// Rows of one kind: their number, and the first one.
#[derive(Debug, Default)]
pub(super) struct Occurrences {
    count: u64,
    first: Option<(u64, String)>,
}

impl Occurrences {
    pub(super) fn note(&mut self, line: u64, bytes: &[u8]) {
        self.count += 1;
        self.first.get_or_insert_with(|| (line, shown(bytes)));
    }

    /// "2 keys, the first on line 4 (…)", or `None` if there were none.
    pub(super) fn summary(&self, one: &str, many: &str) -> Option<String> {
        let (line, text) = self.first.as_ref()?;
        Some(format!("{}, the first on line {} ({text}),", counted(self.count, one, many), count(*line)))
    }
}

impl Remarks {
    /// Begins without rows. `is_header_settled` says that the user has decided whether there is a header.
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
            quoted: Occurrences::default(),
            with_tabs: Occurrences::default(),
            with_semicolons: Occurrences::default(),
            escaped: Occurrences::default(),
            has_plain_backslash: false,
            empty: 0,
            total: None,
            in_namespaces: 0,
        }
    }

    fn is_table(&self) -> bool {
        matches!(self.format, Format::Tsv | Format::Csv)
    }

    /// Examines a row.
    pub(crate) fn see(&mut self, row: &Row) {
        self.rows += 1;
        self.in_namespaces += u64::from(row.namespace.is_some());
        if self.format != Format::Lines {
            self.repeats.see(row);
        }
        if self.is_table() {
            self.first.see(row);
            let is_total = ["total", "grand total", "sum"]
                .iter()
                .any(|word| row.key.eq_ignore_ascii_case(word.as_bytes()));
            self.total = (is_total && self.rows > 2).then_some(row.line);
        }
        if self.is_plain_text {
            self.see_text(row);
        }
    }

    fn see_text(&mut self, Row { key, value, line, .. }: &Row) {
        match self.format {
            Format::Lines => self.empty = if value.trim_ascii().is_empty() { self.empty + 1 } else { 0 },
            Format::Tsv => self.see_tabs(key, value, *line),
            Format::Csv if key.contains(&b';') => self.with_semicolons.note(*line, key),
            _ => {}
        }
        if self.is_table() && key.trim_ascii().len() < key.len() {
            self.spaced.note(*line, key);
        }
        if !self.format.can_be_escaped() {
            return;
        }
        for field in [key, value] {
            if !self.has_plain_backslash && field.contains(&b'\\') {
                if unescape(field).is_ok() {
                    self.escaped.note(*line, field);
                } else {
                    self.has_plain_backslash = true;
                }
            }
        }
    }

    fn see_tabs(&mut self, key: &[u8], value: &[u8], line: u64) {
        if value.contains(&b'\t') {
            self.with_tabs.note(line, value);
        }
        // A quote that stays open may begin a field of several lines.
        let is_quoted = |field: &[u8]| {
            field.strip_prefix(b"\"").is_some_and(|rest| rest.ends_with(b"\"") || !rest.contains(&b'"'))
        };
        if is_quoted(key) {
            self.quoted_keys.note(line, key);
        }
        if is_quoted(value) {
            self.quoted.note(line, value);
        }
    }

    /// The notes to print after `reader` has returned its last row.
    pub(crate) fn notes(&self, reader: &dyn ReadRows) -> Vec<String> {
        let mut notes = Vec::new();
        if reader.has_header() {
            notes.extend(self.first.below_header());
        } else if !self.is_header_settled {
            notes.extend(self.first.without_header(self.format == Format::Csv));
        }
        notes.extend(self.repeats.notes(self.is_table() && !self.are_columns_chosen));
        if let Some(line) = self.total {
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
        if self.rows > 1 && self.with_semicolons.count == self.rows {
            notes.push(
                "every key contains a semicolon; if semicolons separate the columns, use --separator ';'"
                    .to_owned(),
            );
        }
        if let Some(keys) = self.spaced.summary("key", "keys") {
            notes.push(format!("{keys} began or ended with a space, which was kept"));
        }
        for fields in [self.quoted_keys.summary("key", "keys"), self.quoted.summary("value", "values")]
            .into_iter()
            .flatten()
        {
            notes.push(format!(
                "{fields} kept the quotes around them; --format csv --separator tab removes such quotes"
            ));
        }
        if self.rows > 0 && self.with_tabs.count == self.rows {
            notes.push(
                "every line has more than two columns; all but the first are in the value, with their tabs; --key COLUMN and \
                 --value COLUMN choose two"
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
        if self.empty > 0 && self.rows > self.empty {
            let lines = counted(self.empty, "line", "lines");
            notes.push(format!("the last {lines} had no content and became entries anyway"));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::reader;

    fn notes(format: Format, rows: &[(&str, &str)]) -> String {
        let dialect = Dialect { text: true, ..Dialect::EXACT };
        let choice = Choice::default();
        let mut remarks = Remarks::new(format, dialect, &choice, false);
        for ((key, value), line) in rows.iter().zip(1..) {
            remarks.see(&Row::new(key.as_bytes().into(), value.as_bytes().into(), line));
        }
        remarks.notes(&*reader(format, dialect, &choice, &b""[..]).unwrap()).join("\n")
    }

    #[test]
    fn ordinary_rows_give_no_reason_to_speak() {
        assert_eq!(notes(Format::Tsv, &[("a", "1"), ("b", "C:\\temp"), ("c", "\\\\"), ("d", "x\ty")]), "");
        assert_eq!(notes(Format::Lines, &[("1", "a"), ("2", ""), ("3", "b")]), "");
    }

    #[test]
    fn ambiguous_rows_get_a_note_with_their_line() {
        for (format, rows, said) in [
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
            assert!(notes.contains(said), "{said}: {notes}");
        }
    }
}
