//! `csv`: columns, quoted as in RFC 4180. The writer writes two, with the header `key,value`.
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
const TO_KEEP_QUOTES: &str = "--exact reads quotes as text";
const TO_REMOVE_QUOTES: &str = "--format csv --separator tab reads quoted fields";

/// Reads a key and a value from each record.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    records: Records<R>,
    dialect: Dialect,
    choice: Choice,
    /// Known from the first row on.
    layout: Option<Layout>,
    /// The names of the fields, if rows become JSON.
    field_names: Vec<String>,
    rows: u64,
    table: Table,
    /// The first line that repeats the header.
    second_header: Option<u64>,
    /// `None` unless the meaning of quotes is a guess.
    quoting: Option<Quoting>,
    /// The width of the first row, if the guess in `quoting` requires rows of one width.
    first_width: Option<usize>,
    /// The first line on which a field begins with a quote, if `quoting` is a guess.
    first_quote: Option<u64>,
}

impl<R: BufRead> Reader<R> {
    /// Reads the rows of `input`.
    pub(crate) fn new(input: R, dialect: Dialect, choice: Choice) -> Self {
        Self {
            records: Records::new(input, dialect.separator, dialect.escaped),
            dialect,
            choice,
            layout: None,
            field_names: Vec::new(),
            rows: 0,
            table: Table::default(),
            second_header: None,
            quoting: None,
            first_width: None,
            first_quote: None,
        }
    }

    /// Reads tsv as a table of any width. Only text without escapes can have quotes around its fields.
    pub(crate) fn of_tabs(input: R, dialect: Dialect, choice: Choice) -> Self {
        let reader = Self::new(input, Dialect { separator: b'\t', ..dialect }, choice);
        let quoting = (dialect.text && !dialect.escaped).then_some(dialect.quoting);
        let records = match quoting {
            None | Some(Quoting::Literal) => reader.records.without_quoting(!dialect.text),
            Some(Quoting::WithoutTabs | Quoting::WithTabs) => {
                reader.records.with_quote_advice(TO_KEEP_QUOTES)
            }
        };
        Self { records, quoting, ..reader }
    }

    /// Reads the next record, and refuses one that contradicts the guess about quotes.
    fn advance(&mut self) -> Result<bool, RowError> {
        let Some(quoting) = self.quoting else { return self.records.advance() };
        let has_record = self.records.advance()?;
        if !has_record || self.is_empty_row() {
            return Ok(has_record);
        }
        let line = self.records.line();
        let width = self.records.width();
        let begins_with_quote =
            |field: Field<'_>| field.quoted || field.bytes.trim_ascii_start().starts_with(b"\"");
        if self.records.fields().any(begins_with_quote) {
            self.first_quote.get_or_insert(line);
        }
        let fits = match quoting {
            Quoting::WithoutTabs => {
                !self.records.fields().any(|field| field.quoted && field.bytes.contains(&b'\t'))
            }
            Quoting::Literal | Quoting::WithTabs => *self.first_width.get_or_insert(width) == width,
        };
        if !fits {
            let what = format!(
                "the text between two quotes may be one field, or several columns or rows; {TO_KEEP_QUOTES}, and \
                 {TO_REMOVE_QUOTES}"
            );
            return Err(RowError::Malformed { line, what });
        }
        Ok(true)
    }

    /// Refuses a record with too many or too few columns.
    fn check_width(&self, layout: &Layout) -> Result<(), String> {
        let width = self.records.width();
        let extra =
            (layout.width..width).find(|&index| !self.dialect.text || !self.records.field(index).is_blank());
        let needed = match (self.choice.is_made(), layout.value) {
            (false, _) => HEADER.len(),
            (true, Some(value)) => layout.key.max(value) + 1,
            (true, None) => layout.width,
        };
        if extra.is_none() && (width >= needed || self.is_empty_row()) {
            return Ok(());
        }
        let mut text = match layout.width {
            2 => format!("a row needs two columns, key and value; this one has {width}"),
            columns => format!("the table has {columns} columns, but this row has {width}"),
        };
        match extra.map(|index| (index, shown(self.records.field(index).bytes))) {
            None => text.push_str(&format!(": {}", shown(self.records.field(0).bytes))),
            Some((2, field)) => text.push_str(&format!(", the third is {field}")),
            Some((index, field)) => text.push_str(&format!(", column {} is {field}", index + 1)),
        }
        if extra.is_some() && layout.names.is_none() && !self.choice.is_made() {
            text.push_str(&format!("; {HOW_TO_CHOOSE}"));
        }
        Err(text)
    }

    /// Refuses a header below other rows, which cannot belong to its table.
    fn check_no_header(&self, layout: &Layout) -> Result<(), String> {
        let is_open = self.dialect.text && self.dialect.header.is_none() && layout.names.is_none();
        if is_open && self.rows <= HEADER_ROWS && columns(self.records.fields()).is_some() {
            return Err(
                "this row names the columns, so the lines above it are not part of the table; remove them, \
                 or use --no-header to import every row as an entry"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Refuses a first column that was taken for row numbers and holds something else.
    fn check_number(&self, layout: &Layout) -> Result<(), String> {
        let first = self.records.field(0).bytes.trim_ascii();
        let is_number = || !first.is_empty() && first.iter().all(u8::is_ascii_digit);
        if layout.is_numbered && !is_number() && !self.is_empty_row() {
            let first = shown(first);
            return Err(format!(
                "the table has three columns, and {first} in the first is not a row number; {HOW_TO_CHOOSE}"
            ));
        }
        Ok(())
    }

    fn is_empty_row(&self) -> bool {
        self.dialect.text && self.records.fields().all(|field| field.is_blank())
    }

    fn repeats_header(&self, layout: &Layout) -> bool {
        let is_name =
            |(index, name): (usize, &String)| self.records.field(index).bytes.trim_ascii() == name.as_bytes();
        layout.names.as_ref().is_some_and(|names| names.iter().enumerate().all(is_name))
    }

    /// The entry of the current record.
    fn row(&self, layout: &Layout) -> Result<Row, String> {
        let plain = |what: &str, field: Field<'_>| {
            let is_spaced = layout.is_spaced && !field.quoted;
            self.dialect.decode(what, if is_spaced { field.bytes.trim_ascii_start() } else { field.bytes })
        };
        let member = |(name, field): (&String, Field<'_>)| {
            let text = String::from_utf8(plain(name, field)?);
            let text =
                text.map_err(|_| format!("{} is not UTF-8, which JSON requires", shown(field.bytes)))?;
            Ok(format!("{}:{}", Value::from(&**name), Value::from(text)))
        };
        let value = match layout.value {
            Some(column) => plain("value", self.records.field(column))?,
            None => {
                let members = self.field_names.iter().zip(self.records.fields()).map(member);
                format!("{{{}}}", members.collect::<Result<Vec<_>, String>>()?.join(",")).into_bytes()
            }
        };
        Ok(Row::new(plain("key", self.records.field(layout.key))?, value, self.records.line()))
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        while self.advance()? {
            let line = self.records.line();
            let malformed = |what| RowError::Malformed { line, what };
            if self.dialect.text {
                self.records.fields().try_for_each(|field| check_text(field.bytes, line))?;
                let is_declaration = line == 1 && self.records.width() <= 2 && is_declaration(&self.records);
                if is_declaration || self.choice.is_made() && self.is_empty_row() {
                    continue;
                }
            }
            self.rows += 1;
            if self.layout.is_none() {
                let first: Vec<_> = self.records.fields().collect();
                let layout = Layout::of(&first, self.dialect, &self.choice).map_err(malformed)?;
                self.field_names = if self.choice.row_as_json { layout.field_names() } else { Vec::new() };
                self.layout = Some(layout);
            }
            let Some(layout) = &self.layout else { continue };
            let is_header = self.rows == 1 && layout.names.is_some();
            if is_header {
                continue;
            }
            self.check_no_header(layout).map_err(malformed)?;
            self.check_width(layout).map_err(malformed)?;
            self.check_number(layout).map_err(malformed)?;
            let key = self.records.field(layout.key);
            if self.dialect.text && self.choice.is_made() && key.is_blank() {
                return Err(malformed(NO_KEY.to_owned()));
            }
            if self.dialect.text
                && !self.choice.is_made()
                && let Some(value) = layout.value
            {
                let is_entry = self.table.takes(key, self.records.field(value), line)?;
                if !is_entry {
                    continue;
                }
            }
            if self.second_header.is_none() && self.repeats_header(layout) {
                self.second_header = Some(line);
            }
            return self.row(layout).map(Some).map_err(malformed);
        }
        Ok(None)
    }

    fn left_out(&self) -> Option<String> {
        self.layout.as_ref()?.left_out()
    }

    fn notes(&self) -> Vec<String> {
        let second = |line| format!("line {} repeats the header and was imported as an entry", count(line));
        let choice = self.layout.as_ref().and_then(|layout| layout.note(&self.choice));
        let quotes = self.first_quote.map(count).map(|line| match self.quoting {
            Some(Quoting::Literal) => format!(
                "quotes were kept as text, first on line {line}, because all lines have the same number of tabs; \
                 {TO_REMOVE_QUOTES}"
            ),
            _ => format!("quotes around fields were removed, first on line {line}; {TO_KEEP_QUOTES}"),
        });
        choice.into_iter().chain(self.second_header.map(second)).chain(quotes).collect()
    }

    fn has_header(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.names.is_some())
    }
}

/// Whether a record is a line such as `sep=;`, which was used to find the separator.
fn is_declaration<R: BufRead>(records: &Records<R>) -> bool {
    let first = records.field(0).bytes;
    declared(first).is_some()
        || records.width() == 2 && first.eq_ignore_ascii_case(b"sep=") && records.field(1).is_blank()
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

fn write_record(out: &mut dyn Write, fields: [&str; 2]) -> io::Result<()> {
    for (field, end) in fields.into_iter().zip([b",", b"\n"]) {
        // Quotes a field of spaces: it would look empty, and a row of two such fields would look like an
        // empty row.
        let is_blank = field.trim_ascii().is_empty();
        if is_blank || field.contains([',', '"', '\n', '\r']) || field.starts_with([' ', '\u{feff}']) {
            write!(out, "\"{}\"", field.replace('"', "\"\""))?;
        } else {
            out.write_all(field.as_bytes())?;
        }
        out.write_all(end)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::formats::rows::tests::{malformed, read_all, write_all};
    use crate::formats::{Dialect, Format};

    const ESCAPED: Dialect = Dialect { escaped: true, ..Dialect::EXACT };
    const PLAIN: Dialect = Dialect { header: Some(false), ..Dialect::EXACT };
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
        assert_eq!(texts(&read_all(Format::Csv, PLAIN, text)), [("key", "value"), ("a", "b")]);
        let always = Dialect { header: Some(true), ..PLAIN };
        assert_eq!(texts(&read_all(Format::Csv, always, b"id,name\na,b\n")), [("a", "b")]);
        assert_eq!(texts(&read_all(Format::Csv, Dialect::EXACT, b"id,name\n")), [("id", "name")]);
    }

    #[test]
    fn quoted_fields_hold_anything_and_lines_are_counted_through_them() {
        let text = b"\"a \"\"x\"\", y\",\"1\n2\r\n3\"\r\nb,c\nonly one\n";
        let (line, what) = malformed(Format::Csv, PLAIN, text);
        assert_eq!(line, 5, "{what}");
        assert!(what.contains("has 1"), "{what}");
        let rows = read_all(Format::Csv, PLAIN, &text[..text.len() - 9]);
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
        for (text, line, problem) in [
            ("# Exported: today\nkey,value\n", 1, "this one has 1: \"# Exported: today\""),
            ("Report,\n,\nkey,value\na,1\n", 3, "names the columns"),
            ("key,value\na,1,000\n", 2, "the third is \"000\""),
            ("key,value,\na,1,2\n", 2, "has 3"),
            ("key,value\n,1\n", 2, "without a key"),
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
        assert!(write_all(Format::Csv, PLAIN, &pairs).unwrap_err().contains("value is not UTF-8"));
        assert_eq!(write_all(Format::Csv, ESCAPED, &pairs).unwrap(), b"key,value\nk,\\xff\n");
    }

    proptest! {
        #[test]
        fn text_comes_back(rows in prop::collection::vec(any::<(String, String)>(), 0..12)) {
            for dialect in [PLAIN, Dialect::EXACT, ESCAPED, TEXT] {
                let text = write_all(Format::Csv, dialect, &rows).unwrap();
                let read = read_all(Format::Csv, dialect, &text);
                let expected: Vec<_> = rows.iter().map(|(key, value)| (&key[..], &value[..])).collect();
                prop_assert_eq!(texts(&read), expected);
            }
        }

        #[test]
        fn fields_made_of_the_special_characters_come_back(rows in prop::collection::vec(("[,\"\r\n a\u{feff}]{0,4}", "[,\"\r\n a]{0,4}"), 0..8)) {
            let text = write_all(Format::Csv, PLAIN, &rows).unwrap();
            let read = read_all(Format::Csv, PLAIN, &text);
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
