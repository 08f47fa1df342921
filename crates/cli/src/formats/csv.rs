//! `csv`: columns, quoted as in RFC 4180. `import` uses the `Reader`, also for tsv with a header or with
//! chosen columns. `export` uses the `Writer`, which writes two columns under the header `key,value`.
//!
//! `Records` splits the input into records. The reader turns each record into a row:
//!
//! 1. It skips a first line such as `sep=;`.
//! 2. From the first record it derives the `Layout`: the columns of the key and the value, and whether that
//!    record is a header.
//! 3. It refuses a record that does not fit the table, and skips an empty one.
//! 4. It decodes the key and the value.
//!
//! `dialect.text` is set unless the user has given `--exact`. It means that people or spreadsheets wrote the
//! input, so fields must be UTF-8, and empty rows and columns are ignored.
//!
//! In text, the user's `choice` of columns decides who handles blank fields. With a choice,
//! `is_outside_table` drops empty rows, and a blank key is refused. Without a choice, `Table` sees every row,
//! so that it can also refuse a table below a title.
//!
//! In tsv, quotes may enclose fields or be text. A reader tests only one guess, its `Quoting`, and fails on
//! the first record that contradicts it. If a dry run fails, the importer tries the next guess with a new
//! reader.
//!
//! A quoted field can contain line breaks, so a row is identified by the line on which it begins. The writer
//! refuses bytes that are not UTF-8, which hardly any other program could read, unless `--escaped` converts
//! them to text.

use std::io::{self, BufRead, Write};

use serde_json::Value;

use crate::formats::columns::{HOW_TO_CHOOSE, Layout};
use crate::formats::records::{Field, Records};
use crate::formats::rows::{check_text, shown};
use crate::formats::separator::declared;
use crate::formats::table::{NO_KEY, Table, columns};
use crate::formats::{Choice, Dialect, Entry, Quoting, ReadRows, Row, RowError, WriteError, WriteRows};
use crate::text::escape::escape;
use crate::text::human::count;

const HEADER: [&str; 2] = ["key", "value"];
/// The search for a header covers this many rows, because titles can precede it.
pub(crate) const HEADER_ROWS: u64 = 20;
// Advice for the messages about quotes in tsv.
const TO_KEEP_QUOTES: &str = "--exact reads quotes as text";
const TO_REMOVE_QUOTES: &str = "--format csv --separator tab reads quoted fields";

/// Reads a key and a value from each record.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    records: Records<R>,
    dialect: Dialect,
    /// The columns that the user chose with `--key`, `--value` or `--row-as-json`.
    choice: Choice,
    /// `None` until the first row is read.
    layout: Option<Layout>,
    /// The names of the fields, if rows become JSON.
    field_names: Vec<String>,
    /// The number of rows so far, including the header.
    rows_read: u64,
    /// Recognizes empty rows, and a title above the table.
    table: Table,
    /// The first line that repeats the header.
    repeated_header_line: Option<u64>,
    /// In tsv, quotes may enclose fields or be text. This is the importer's guess, which each record must
    /// confirm. It is `None` if the meaning of quotes is certain.
    quoting: Option<Quoting>,
    /// The width of the first row, if the guess in `quoting` requires rows of one width.
    first_width: Option<usize>,
    /// The first line on which a field begins with a quote, if `quoting` is a guess.
    first_quote_line: Option<u64>,
}

impl<R: BufRead> Reader<R> {
    pub(crate) fn new(input: R, dialect: Dialect, choice: Choice) -> Self {
        Self {
            records: Records::new(input, dialect.separator).with_limit_of(&dialect),
            dialect,
            choice,
            layout: None,
            field_names: Vec::new(),
            rows_read: 0,
            table: Table::default(),
            repeated_header_line: None,
            quoting: None,
            first_width: None,
            first_quote_line: None,
        }
    }

    /// Reads tsv as a table of any width. Only text without escapes can have quotes around its fields. With
    /// `--exact` or `--escaped`, quotes are always ordinary bytes, so there is no guess to test.
    pub(crate) fn of_tabs(input: R, dialect: Dialect, choice: Choice) -> Self {
        let reader = Self::new(input, Dialect { separator: b'\t', ..dialect }, choice);
        let quoting = (dialect.text && !dialect.escaped).then_some(dialect.quoting);
        let records = match quoting {
            None | Some(Quoting::Literal) => {
                let keeps_returns = !dialect.text;
                reader.records.without_quoting(keeps_returns)
            }
            Some(Quoting::WithoutTabs | Quoting::WithTabs) => {
                reader.records.with_quote_advice(TO_KEEP_QUOTES)
            }
        };
        Self { records, quoting, ..reader }
    }

    /// Reads the next record. Returns false at the end of the input.
    fn advance(&mut self) -> Result<bool, RowError> {
        if !self.records.advance()? {
            return Ok(false);
        }
        if let Some(quoting) = self.quoting
            && !self.is_empty_row()
        {
            self.check_quoting(quoting)?;
        }
        Ok(true)
    }

    /// Refuses a record that contradicts the guess about quotes. Also notes the first line with a quote.
    fn check_quoting(&mut self, quoting: Quoting) -> Result<(), RowError> {
        let line = self.records.line();
        let width = self.records.width();
        let begins_with_quote =
            |field: Field<'_>| field.quoted || field.bytes.trim_ascii_start().starts_with(b"\"");
        if self.records.fields().any(begins_with_quote) {
            self.first_quote_line.get_or_insert(line);
        }
        let fits = match quoting {
            // A tab between quotes may mean that two unrelated quotes have swallowed a column.
            Quoting::WithoutTabs => {
                !self.records.fields().any(|field| field.quoted && field.bytes.contains(&b'\t'))
            }
            // These guesses hold only if all rows are as wide as the first.
            Quoting::Literal | Quoting::WithTabs => {
                let first_width = *self.first_width.get_or_insert(width);
                width == first_width
            }
        };
        if !fits {
            let what = format!(
                "the text between two quotes may be one field, or several columns or rows; {TO_KEEP_QUOTES}, and \
                 {TO_REMOVE_QUOTES}"
            );
            return Err(RowError::Malformed { line, what });
        }
        Ok(())
    }

    /// Whether the current record of a text input is skipped without counting as a row.
    fn is_outside_table(&self) -> bool {
        if self.records.line() == 1 && is_separator_declaration(&self.records) {
            return true;
        }
        // Without chosen columns, `self.table` must see the empty rows, to recognize a title above them.
        self.choice.is_made() && self.is_empty_row()
    }

    /// Derives the layout from the current record, which is the first row.
    fn set_layout(&mut self) -> Result<(), String> {
        let first_row: Vec<_> = self.records.fields().collect();
        let layout = Layout::of(&first_row, self.dialect, &self.choice)?;
        if self.choice.row_as_json {
            self.field_names = layout.field_names();
        }
        self.layout = Some(layout);
        Ok(())
    }

    /// Checks the current record, and returns its entry; `None` for the header and for an empty row.
    fn checked_row(&mut self) -> Result<Option<Row>, RowError> {
        let line = self.records.line();
        let malformed = |what| RowError::Malformed { line, what };
        self.rows_read += 1;
        if self.layout.is_none() {
            self.set_layout().map_err(malformed)?;
        }
        // The layout is always set here. It has `names` exactly if the first row is a header.
        let Some(layout) = &self.layout else { return Ok(None) };
        let is_header = self.rows_read == 1 && layout.names.is_some();
        if is_header {
            return Ok(None);
        }

        self.check_no_late_header(layout).map_err(malformed)?;
        self.check_width(layout).map_err(malformed)?;
        self.check_row_number(layout).map_err(malformed)?;
        let key = self.records.field(layout.key);
        if self.dialect.text {
            if self.choice.is_made() {
                if key.is_blank() {
                    return Err(malformed(NO_KEY.to_owned()));
                }
            } else if let Some(value_column) = layout.value {
                // `takes` is false for an empty row. It refuses a value without a key, or below a title.
                let is_entry = self.table.takes(key, self.records.field(value_column), line)?;
                if !is_entry {
                    return Ok(None);
                }
            }
        }

        if self.repeated_header_line.is_none() && self.repeats_header(layout) {
            self.repeated_header_line = Some(line);
        }
        self.decode_row(layout).map(Some).map_err(malformed)
    }

    /// Refuses a record with too many or too few columns.
    fn check_width(&self, layout: &Layout) -> Result<(), String> {
        let width = self.records.width();
        // Text may have blank fields after the last column of the table.
        let extra_column =
            (layout.width..width).find(|&index| !self.dialect.text || !self.records.field(index).is_blank());
        // A row may be narrower than the table. Without a choice it needs two fields, and a selected column
        // beyond them reads as blank. With a choice it must reach the chosen columns.
        let width_min = if !self.choice.is_made() {
            HEADER.len()
        } else if let Some(value_column) = layout.value {
            layout.key.max(value_column) + 1
        } else {
            // The value is the whole row.
            layout.width
        };
        let is_wide_enough = width >= width_min || self.is_empty_row();
        if extra_column.is_none() && is_wide_enough {
            return Ok(());
        }
        Err(self.wrong_width_message(layout, extra_column))
    }

    /// The message for a record that has `extra_column` beyond the table, or else too few columns.
    fn wrong_width_message(&self, layout: &Layout, extra_column: Option<usize>) -> String {
        let width = self.records.width();
        let mut text = match layout.width {
            2 => format!("a row needs two columns, key and value; this one has {width}"),
            columns => format!("the table has {columns} columns, but this row has {width}"),
        };
        let Some(index) = extra_column else {
            return format!("{text}: {}", shown(self.records.field(0).bytes));
        };
        let field = shown(self.records.field(index).bytes);
        match index + 1 {
            3 => text.push_str(&format!(", the third is {field}")),
            number => text.push_str(&format!(", column {number} is {field}")),
        }
        if layout.names.is_none() && !self.choice.is_made() {
            text.push_str(&format!("; {HOW_TO_CHOOSE}"));
        }
        text
    }

    /// Refuses a header below other rows, because those rows cannot belong to its table.
    fn check_no_late_header(&self, layout: &Layout) -> Result<(), String> {
        // Neither an option nor the first row has settled whether the table has a header.
        let may_find_header = self.dialect.text && self.dialect.header.is_none() && layout.names.is_none();
        // `columns` finds the fields `key` and `value`.
        if may_find_header && self.rows_read <= HEADER_ROWS && columns(self.records.fields()).is_some() {
            return Err(
                "this row names the columns, so the lines above it are not part of the table; remove them, \
                 or use --no-header to import every row as an entry"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Refuses a first column that was taken for row numbers and holds something else.
    fn check_row_number(&self, layout: &Layout) -> Result<(), String> {
        if !layout.is_numbered || self.is_empty_row() {
            return Ok(());
        }
        let first_field = self.records.field(0).bytes.trim_ascii();
        let is_number = !first_field.is_empty() && first_field.iter().all(u8::is_ascii_digit);
        if !is_number {
            let first = shown(first_field);
            return Err(format!(
                "the table has three columns, and {first} in the first is not a row number; {HOW_TO_CHOOSE}"
            ));
        }
        Ok(())
    }

    /// Whether all fields of the current record are blank. With `--exact`, no row counts as empty.
    fn is_empty_row(&self) -> bool {
        self.dialect.text && self.records.fields().all(|field| field.is_blank())
    }

    fn repeats_header(&self, layout: &Layout) -> bool {
        let is_name =
            |(index, name): (usize, &String)| self.records.field(index).bytes.trim_ascii() == name.as_bytes();
        layout.names.as_ref().is_some_and(|names| names.iter().enumerate().all(is_name))
    }

    /// The entry of the current record.
    fn decode_row(&self, layout: &Layout) -> Result<Row, String> {
        let value = match layout.value {
            Some(column) => self.decode_field(layout, "value", self.records.field(column))?,
            None => self.record_as_json(layout)?,
        };
        let key = self.decode_field(layout, "key", self.records.field(layout.key))?;
        Ok(Row::new(key, value, self.records.line()))
    }

    /// The bytes that `field` stands for. An error calls the field `what`.
    fn decode_field(&self, layout: &Layout, what: &str, field: Field<'_>) -> Result<Vec<u8>, String> {
        // In a table with a space after each separator, that space is not part of the field.
        let bytes =
            if layout.is_spaced && !field.quoted { field.bytes.trim_ascii_start() } else { field.bytes };
        self.dialect.decode(what, bytes)
    }

    /// The current record as a JSON object, with a string for each column.
    fn record_as_json(&self, layout: &Layout) -> Result<Vec<u8>, String> {
        let mut members = Vec::new();
        for (name, field) in self.field_names.iter().zip(self.records.fields()) {
            let bytes = self.decode_field(layout, name, field)?;
            let text = String::from_utf8(bytes)
                .map_err(|_| format!("{} is not UTF-8, which JSON requires", shown(field.bytes)))?;
            members.push(format!("{}:{}", Value::from(name.as_str()), Value::from(text)));
        }
        Ok(format!("{{{}}}", members.join(",")).into_bytes())
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        while self.advance()? {
            if self.dialect.text {
                let line = self.records.line();
                for field in self.records.fields() {
                    check_text(field.bytes, line)?;
                }
                if self.is_outside_table() {
                    continue;
                }
            }
            if let Some(row) = self.checked_row()? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn left_out(&self) -> Option<String> {
        self.layout.as_ref()?.left_out()
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(layout) = &self.layout {
            notes.extend(layout.note(&self.choice));
        }
        if let Some(line) = self.repeated_header_line {
            notes.push(format!("line {} repeats the header and was imported as an entry", count(line)));
        }
        if let Some(line) = self.first_quote_line {
            let line = count(line);
            notes.push(match self.quoting {
                Some(Quoting::Literal) => format!(
                    "quotes were kept as text, first on line {line}, because all lines have the same number \
                     of tabs; {TO_REMOVE_QUOTES}"
                ),
                _ => format!("quotes around fields were removed, first on line {line}; {TO_KEEP_QUOTES}"),
            });
        }
        notes
    }

    fn has_header(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.names.is_some())
    }
}

/// Whether the current record is a line such as `sep=;`, with which some programs tell Excel the separator.
fn is_separator_declaration<R: BufRead>(records: &Records<R>) -> bool {
    if records.width() > 2 {
        return false;
    }
    let first_field = records.field(0).bytes;
    if declared(first_field).is_some() {
        return true;
    }
    // The separator that the line declares has split it into `sep=` and a blank field.
    records.width() == 2 && first_field.eq_ignore_ascii_case(b"sep=") && records.field(1).is_blank()
}

/// Writes records of two fields.
#[derive(Debug)]
pub(crate) struct Writer {
    escaped: bool,
    header: bool,
}

impl Writer {
    /// Writes text or escaped bytes, with or without a header.
    pub(crate) fn new(escaped: bool, header: bool) -> Self {
        Self { escaped, header }
    }
}

impl WriteRows for Writer {
    fn begin(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.header { write_record(out, HEADER) } else { Ok(()) }
    }

    fn write_row(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> Result<(), WriteError> {
        if self.escaped {
            write_record(out, [&escape(entry.key), &escape(entry.value)])?;
            return Ok(());
        }
        let text = |what, bytes| {
            std::str::from_utf8(bytes).map_err(|_| {
                WriteError::Refused(format!("its {what} is not UTF-8 text; use --escaped, or jsonl"))
            })
        };
        write_record(out, [text("key", entry.key)?, text("value", entry.value)?])?;
        Ok(())
    }
}

/// Writes a key and a value as one line, with quotes where a reader needs them.
fn write_record(out: &mut dyn Write, fields: [&str; 2]) -> io::Result<()> {
    for (field, terminator) in fields.into_iter().zip([b",", b"\n"]) {
        // Without quotes, a row of two blank fields would look like an empty row.
        let is_blank = field.trim_ascii().is_empty();
        // A reader may remove a leading space, or take U+FEFF for a byte-order mark.
        let has_fragile_start = field.starts_with([' ', '\u{feff}']);
        if is_blank || has_fragile_start || field.contains([',', '"', '\n', '\r']) {
            write!(out, "\"{}\"", field.replace('"', "\"\""))?;
        } else {
            out.write_all(field.as_bytes())?;
        }
        out.write_all(terminator)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::formats::rows::tests::{malformed, read_all, write_all};
    use crate::formats::{Dialect, Format};

    const ESCAPED: Dialect = Dialect { escaped: true, ..Dialect::EXACT };
    const NO_HEADER: Dialect = Dialect { header: Some(false), ..Dialect::EXACT };
    const TEXT: Dialect = Dialect { text: true, ..Dialect::EXACT };

    fn texts(rows: &[(Vec<u8>, Vec<u8>)]) -> Vec<(&str, &str)> {
        rows.iter()
            .map(|(key, value)| (str::from_utf8(key).unwrap(), str::from_utf8(value).unwrap()))
            .collect()
    }

    #[test]
    fn a_header_is_recognized_by_default() {
        let text = b"key,value\na,b\n";
        assert_eq!(texts(&read_all(Format::Csv, Dialect::EXACT, text)), [("a", "b")]);
        assert_eq!(texts(&read_all(Format::Csv, NO_HEADER, text)), [("key", "value"), ("a", "b")]);
        // Other names count as a header only with `--header`.
        let always = Dialect { header: Some(true), ..NO_HEADER };
        assert_eq!(texts(&read_all(Format::Csv, always, b"id,name\na,b\n")), [("a", "b")]);
        assert_eq!(texts(&read_all(Format::Csv, Dialect::EXACT, b"id,name\n")), [("id", "name")]);
    }

    #[test]
    fn quoted_fields_hold_anything_and_lines_are_counted_through_them() {
        let text = b"\"a \"\"x\"\", y\",\"1\n2\r\n3\"\r\nb,c\nonly one\n";

        // The first row spans lines 1 to 3, so the row with only one field is on line 5.
        let (line, what) = malformed(Format::Csv, NO_HEADER, text);
        assert_eq!(line, 5, "{what}");
        assert!(what.contains("has 1"), "{what}");

        let valid_text = text.strip_suffix(b"only one\n").unwrap();
        let rows = read_all(Format::Csv, NO_HEADER, valid_text);
        assert_eq!(texts(&rows), [("a \"x\", y", "1\n2\r\n3"), ("b", "c")]);
    }

    #[test]
    fn a_table_is_read_by_its_header_however_it_was_saved() {
        let expected = [("ada", "1815"), ("grace, h", "1906"), ("tea", "")];
        for text in [
            "Key,Value\r\nada,1815\r\n\"grace, h\",1906\r\ntea,\r\n",
            "value , key ,Remarks\n1815,ada,x\n1906,\"grace, h\",\n,tea,\n",
            "key, value\nada, 1815\n\"grace, h\", \"1906\"\ntea, \n",
            "key,value,\nada,1815,\n,,\n  \n\"grace, h\",1906,,\ntea,,\n,\n",
            "sep=,\rkey,value\rada,1815\r\"grace, h\",1906\rtea,",
        ] {
            assert_eq!(texts(&read_all(Format::Csv, TEXT, text.as_bytes())), expected, "{text}");
        }
        let semicolons = Dialect { separator: b';', ..TEXT };
        assert_eq!(texts(&read_all(Format::Csv, semicolons, b"sep=;\nkey;value\na;1,5\n")), [("a", "1,5")]);
    }

    #[test]
    fn rows_that_are_not_entries_are_refused_by_line() {
        // Each case has an input, the line that is refused, and a part of the message.
        for (text, line, problem) in [
            ("# Exported: today\nkey,value\n", 1, "this one has 1: \"# Exported: today\""),
            ("Report,\n,\nkey,value\na,1\n", 3, "names the columns"),
            ("key,value\na,1,000\n", 2, "the third is \"000\""),
            ("key,value,\na,1,2\n", 2, "has 3"),
            ("key,value\n,1\n", 2, "without a key"),
            ("key,value\nk,\"a\" \"b\"\n", 2, "close before the field ends"),
            ("```csv\nkey,value\n", 1, "```csv"),
        ] {
            let (found, what) = malformed(Format::Csv, TEXT, text.as_bytes());
            assert!(found == line && what.contains(problem), "{text:?}: line {found}: {what}");
        }
        let (line, what) = malformed(Format::Csv, TEXT, b"a,1\ncaf\xe9,2\n");
        assert!(
            line == 2 && what.contains("\"caf\\xe9\" is not UTF-8") && what.contains("--encoding"),
            "{what}"
        );
    }

    #[test]
    fn bytes_that_are_not_text_need_escapes() {
        let pairs = [(&b"k"[..], &b"\xff"[..])];
        assert!(write_all(Format::Csv, NO_HEADER, &pairs).unwrap_err().contains("value is not UTF-8"));
        assert_eq!(write_all(Format::Csv, ESCAPED, &pairs).unwrap(), b"key,value\nk,\\xff\n");
    }

    proptest! {
        #[test]
        fn text_comes_back(rows in prop::collection::vec(any::<(String, String)>(), 0..12)) {
            for dialect in [NO_HEADER, Dialect::EXACT, ESCAPED, TEXT] {
                let text = write_all(Format::Csv, dialect, &rows).unwrap();
                let read = read_all(Format::Csv, dialect, &text);
                let expected: Vec<_> = rows.iter().map(|(key, value)| (&key[..], &value[..])).collect();
                prop_assert_eq!(texts(&read), expected);
            }
        }

        #[test]
        fn fields_made_of_the_special_characters_come_back(rows in prop::collection::vec(("[,\"\r\n a\u{feff}]{0,4}", "[,\"\r\n a]{0,4}"), 0..8)) {
            let text = write_all(Format::Csv, NO_HEADER, &rows).unwrap();
            let read = read_all(Format::Csv, NO_HEADER, &text);
            let expected: Vec<_> = rows.iter().map(|(key, value)| (&key[..], &value[..])).collect();
            prop_assert_eq!(texts(&read), expected);
        }

        #[test]
        fn escaped_rows_of_any_bytes_come_back(rows: Vec<(Vec<u8>, Vec<u8>)>) {
            let text = write_all(Format::Csv, ESCAPED, &rows).unwrap();
            prop_assert_eq!(read_all(Format::Csv, ESCAPED, &text), rows);
        }
    }
}
