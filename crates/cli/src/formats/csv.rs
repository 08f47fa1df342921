//! `csv`: two columns, quoted as in RFC 4180, with the header `key,value`.
//!
//! A quoted field can contain line breaks, so a row is identified by the line on which it begins. The writer
//! refuses bytes that are not UTF-8, which hardly any other program could read, unless `--escaped` converts
//! them to text.

use std::io::{self, BufRead, Write};

use pentad_engine::Expiry;

use crate::escape::{escape, unescape};
use crate::formats::records::{Field, Records};
use crate::formats::rows::{check_text, shown};
use crate::formats::separator::declared;
use crate::formats::table::{Table, columns};
use crate::formats::{Dialect, Entry, ReadRows, Row, RowError, WriteError, WriteRows};

const HEADER: [&str; 2] = ["key", "value"];
/// A header is looked for in this many rows, because titles can stand above it.
const HEADER_ROWS: u64 = 20;

/// Reads records of a key and a value.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    records: Records<R>,
    dialect: Dialect,
    /// The columns of key and value.
    columns: [usize; 2],
    /// The named columns besides these two.
    others: Vec<(usize, String)>,
    /// The header has a space after its separator, so every row has one too.
    is_spaced: bool,
    has_header: bool,
    rows: u64,
    table: Table,
}

impl<R: BufRead> Reader<R> {
    /// Reads the rows of `input`.
    pub(crate) fn new(input: R, dialect: Dialect) -> Self {
        Self {
            records: Records::new(input, dialect.separator, dialect.escaped),
            dialect,
            columns: [0, 1],
            others: Vec::new(),
            is_spaced: false,
            has_header: false,
            rows: 0,
            table: Table::default(),
        }
    }

    /// Whether the first record is a header. If so, it sets the columns.
    fn take_header(&mut self) -> bool {
        let named = if self.dialect.text {
            columns(self.records.fields())
        } else {
            let names = self.records.fields().map(|field| field.bytes);
            names.eq(HEADER.map(str::as_bytes)).then_some([0, 1])
        };
        self.has_header = self.dialect.header.unwrap_or(named.is_some());
        if let Some(columns) = named.filter(|_| self.has_header) {
            self.columns = columns;
            let others = self.records.fields().enumerate();
            let others = others.filter(|(index, name)| !columns.contains(index) && !name.is_blank());
            self.others = others.map(|(index, name)| (index, shown(name.bytes.trim_ascii()))).collect();
            let is_spaced = |name: Field<'_>| name.bytes.starts_with(b" ");
            self.is_spaced = self.dialect.text && self.records.fields().skip(1).all(is_spaced);
        }
        self.has_header
    }

    /// Refuses a record with too many or too few columns.
    fn check_width(&self) -> Result<(), String> {
        let width = self.records.width();
        let fits = if self.dialect.text {
            let is_known =
                |index| self.columns.contains(&index) || self.others.iter().any(|(other, _)| *other == index);
            let is_fine = |index| is_known(index) || self.records.field(index).is_blank();
            width > 1 && (0..width).all(is_fine) || width == 1 && self.records.field(0).is_blank()
        } else {
            width == HEADER.len()
        };
        if fits {
            return Ok(());
        }
        let mut text = format!("a row has two columns, key and value; this one has {width}");
        if width == 1 {
            text.push_str(&format!(": {}", shown(self.records.field(0).bytes)));
        } else if let [_, _, third, ..] = &self.records.fields().collect::<Vec<_>>()[..] {
            text.push_str(&format!(", the third is {}", shown(third.bytes)));
        }
        Err(text)
    }

    /// Refuses a header below other rows, which cannot belong to its table.
    fn check_no_header(&self) -> Result<(), String> {
        let is_open = self.dialect.text && self.dialect.header.is_none() && !self.has_header;
        if is_open && self.rows <= HEADER_ROWS && columns(self.records.fields()).is_some() {
            return Err("this row names the columns, so what is above it is no part of the table; take that away, or use \
                        --no-header to make an entry of each row"
                .to_owned());
        }
        Ok(())
    }

    fn plain(&self, what: &str, field: Field<'_>) -> Result<Vec<u8>, String> {
        let spaced = self.is_spaced && !field.quoted;
        let bytes = if spaced { field.bytes.trim_ascii_start() } else { field.bytes };
        if !self.dialect.escaped {
            return Ok(bytes.to_vec());
        }
        unescape(bytes).map_err(|problem| format!("{what}: {problem}"))
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        loop {
            if !self.records.advance()? {
                return Ok(None);
            }
            let line = self.records.line();
            let malformed = |what| RowError::Malformed { line, what };
            if self.dialect.text {
                self.records.fields().try_for_each(|field| check_text(field.bytes, line))?;
                if line == 1 && self.records.width() <= 2 && is_declaration(&self.records) {
                    continue;
                }
            }
            self.rows += 1;
            if self.rows == 1 && self.take_header() {
                continue;
            }
            self.check_no_header().and_then(|()| self.check_width()).map_err(malformed)?;
            let [key, value] = self.columns.map(|column| self.records.field(column));
            if self.dialect.text && !self.table.takes(key, value, line)? {
                continue;
            }
            let key = self.plain("key", key).map_err(malformed)?;
            let value = self.plain("value", value).map_err(malformed)?;
            return Ok(Some(Row { key, value, expiry: Expiry::Never, line }));
        }
    }

    fn left_out(&self) -> Option<String> {
        let names: Vec<_> = self.others.iter().map(|(_, name)| &**name).collect();
        let columns = if names.len() == 1 { "the column" } else { "the columns" };
        (!names.is_empty()).then(|| format!("{columns} {}", names.join(", ")))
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
    fn a_header_is_recognized_unless_told_otherwise() {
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
    fn what_a_table_holds_beside_entries_is_refused_by_line() {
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
