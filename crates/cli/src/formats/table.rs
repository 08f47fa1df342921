//! Reads csv and tsv: a table with a column of keys and a column of values.
//!
//! `Records` splits the input. The reader then takes these steps:
//!
//! 1. It skips empty rows, a first line such as `sep=;`, and *titles*: rows with one field above a header that it
//!    recognises by its names.
//! 2. From the first row of the table it derives the `Layout`.
//! 3. It refuses each row that would lose data, or that has a second reading.
//! 4. It decodes the key and the value.
//!
//! With `--exact`, step 1 skips only that first line. A quoted field can contain line breaks, so a row is identified by the line
//! on which it begins.

use std::io::BufRead;

use serde_json::Value;

use crate::formats::columns::{FirstRow, HOW_TO_CHOOSE, Layout, has_key_and_value};
use crate::formats::lines::missing_tab;
use crate::formats::records::{Field, Records};
use crate::formats::rows::{Visit, check_text};
use crate::formats::separator::declared;
use crate::formats::{Dialect, Format, Item, Row, RowError, shown};
use crate::text::escape::{escape, unescape};

const TITLES_MAX: usize = 20;
const QUOTES_IN_TSV: &str =
    "--exact reads quotes as text, and --format csv --separator tab reads quoted fields";

struct Reader<'r, 'i> {
    records: Records<&'i mut dyn BufRead>,
    format: Format,
    dialect: &'r Dialect,
    /// The text of each name in the header, and whether it has quotes. Empty without a header.
    header: Vec<(Vec<u8>, bool)>,
    /// The entries so far.
    rows: u64,
}

pub(super) fn read(
    format: Format,
    dialect: &Dialect,
    input: &mut dyn BufRead,
    visit: Visit<'_>,
) -> Result<(), RowError> {
    let records = match format {
        Format::Tsv if dialect.is_raw() => Records::new(input, b'\t').without_quoting(dialect.exact),
        Format::Tsv => Records::new(input, b'\t').with_quote_advice(QUOTES_IN_TSV),
        _ => Records::new(input, dialect.separator.unwrap_or(b',')),
    };
    let mut reader =
        Reader { records: records.with_limit_of(dialect), format, dialect, header: Vec::new(), rows: 0 };
    let Some(layout) = reader.find_table()? else { return Ok(()) };
    let member_names = layout.member_names();
    let mut has_row = layout.first_row == FirstRow::Entry || reader.advance()?;
    while has_row {
        let row = reader.row(&layout, &member_names).map_err(|what| reader.malformed(what))?;
        visit(Item::Entry(row))?;
        reader.rows += 1;
        has_row = reader.advance()?;
    }
    Ok(())
}

/// Whether the first two rows of `text` begin with fields that differ only in their digits, such as `user1` and `user2`.
pub(crate) fn is_numbered(text: &[u8], separator: u8) -> bool {
    let mut records = Records::new(text, separator);
    // The reader reports a malformed row.
    let mut first_field =
        || records.advance().is_ok_and(|has_row| has_row).then(|| records.field(0).bytes.to_vec());
    let (Some(first), Some(second)) = (first_field(), first_field()) else { return false };
    let stem = |field: &[u8]| Vec::from_iter(field.iter().copied().filter(|byte| !byte.is_ascii_digit()));
    // The header `user` may stand above `user1`.
    first.iter().any(u8::is_ascii_digit) && first != second && stem(&first) == stem(&second)
}

impl Reader<'_, '_> {
    fn malformed(&self, what: String) -> RowError {
        RowError::Malformed { line: self.records.line(), what }
    }

    /// Reads the next record that is not empty. Returns false at the end of the input.
    fn advance(&mut self) -> Result<bool, RowError> {
        while self.records.advance()? {
            if self.declares_separator() {
                continue;
            }
            if self.dialect.exact {
                return Ok(true);
            }
            for field in self.records.fields() {
                check_text(field.bytes, self.records.line())?;
            }
            if self.records.fields().any(|field| !field.is_blank()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn declares_separator(&self) -> bool {
        let first = self.records.field(0).bytes;
        // The declared separator may have split the line into `sep=` and a blank field.
        let is_split = || first.eq_ignore_ascii_case(b"sep=") && self.filled_fields() == 1;
        self.records.line() == 1 && ((self.records.width() == 1 && declared(first).is_some()) || is_split())
    }

    fn filled_fields(&self) -> usize {
        self.records.fields().filter(|field| !field.is_blank()).count()
    }

    /// Moves to the first row of the table, and returns its layout; `None` if the input has no row.
    fn find_table(&mut self) -> Result<Option<Layout>, RowError> {
        let may_have_titles = !self.dialect.exact && self.dialect.header.is_none();
        // The refusal of the first title, in case no header follows.
        let mut stray_title = None;
        for _ in 0..=TITLES_MAX {
            if !self.advance()? {
                break;
            }
            if may_have_titles && self.filled_fields() == 1 {
                stray_title.get_or_insert_with(|| self.malformed(self.stray_title_message()));
                continue;
            }
            let layout = Layout::of(&Vec::from_iter(self.records.fields()), self.dialect);
            let is_named = layout.as_ref().is_ok_and(|layout| layout.first_row == FirstRow::Named);
            if stray_title.is_some() && !is_named {
                break;
            }
            let layout = layout.map_err(|what| self.malformed(what))?;
            if layout.first_row != FirstRow::Entry {
                self.header = self.records.fields().map(|name| (name.bytes.to_vec(), name.quoted)).collect();
            }
            return Ok(Some(layout));
        }
        stray_title.map_or(Ok(None), Err)
    }

    fn stray_title_message(&self) -> String {
        if self.records.width() == 1 {
            return self.too_few_fields(2);
        }
        let text =
            self.records.fields().find(|field| !field.is_blank()).map_or(&b""[..], |field| field.bytes);
        format!(
            "{} stands alone in its row; remove it if it is a title, add --header if it names the first \
             column, or --no-header if it is a key",
            shown(text)
        )
    }

    fn too_few_fields(&self, wanted: usize) -> String {
        let (width, first) = (self.records.width(), self.records.field(0).bytes);
        if self.format == Format::Tsv && width == 1 {
            return missing_tab(first);
        }
        format!("a row needs {wanted} columns, and this one has {width}: {}", shown(first))
    }

    /// The entry of the current record. `member_names` are those of the columns in JSON.
    fn row(&self, layout: &Layout, member_names: &[String]) -> Result<Row, String> {
        self.check_is_no_header()?;
        if self.format == Format::Tsv && !self.dialect.is_raw() {
            self.records.fields().try_for_each(|field| self.check_field_of_tsv(field))?;
        }
        self.check_columns(layout)?;
        let key = self.records.field(layout.key);
        if key.is_blank() && !self.dialect.exact {
            return Err(
                "there is a value without a key; remove the row, or write \"\" for an empty key".to_owned()
            );
        }
        let text = if layout.is_spaced { key.bytes.trim_ascii_start() } else { key.bytes };
        if !self.dialect.is_raw() && !key.quoted && (text.starts_with(b" ") || text.ends_with(b" ")) {
            return Err(format!(
                "the spaces around the key {} may be padding; remove them, or keep them with --exact",
                shown(text)
            ));
        }
        let value = match layout.value {
            Some(column) => self.decode(layout, "value", self.records.field(column))?,
            None => self.record_as_json(layout, member_names)?,
        };
        Ok(Row::new(self.decode(layout, "key", key)?, value, self.records.line()))
    }

    /// Refuses a header below other rows, as in two joined files. Other quotes than the header's make it an entry.
    fn check_is_no_header(&self) -> Result<(), String> {
        let is_header = if self.header.is_empty() {
            self.dialect.header.is_none() && has_key_and_value(self.records.fields())
        } else {
            let names = self.header.iter().map(|(bytes, quoted)| Field { bytes, quoted: *quoted });
            self.records.fields().eq(names)
        };
        if is_header {
            let text = "this row names the columns, but other rows precede it; remove it or them, or import every row \
                        as an entry with --no-header";
            return Err(text.to_owned());
        }
        Ok(())
    }

    /// Spreadsheets write tsv with a header and quotes, whereas `scan` and others write neither.
    fn check_field_of_tsv(&self, field: Field<'_>) -> Result<(), String> {
        let has_header = !self.header.is_empty();
        // Two unrelated quotes would hide the columns or rows between them.
        if field.quoted && (!has_header || field.bytes.iter().any(|byte| b"\t\r\n".contains(byte))) {
            return Err(format!("the quotes around {} may be text; {QUOTES_IN_TSV}", shown(field.bytes)));
        }
        let may_be_escaped = !has_header && field.bytes.contains(&b'\\');
        if may_be_escaped && unescape(field.bytes).is_ok_and(|bytes| escape(&bytes).as_bytes() == field.bytes)
        {
            let text =
                "its backslashes may be the escapes of `scan`; --escaped reads them, and --exact keeps them";
            return Err(text.to_owned());
        }
        Ok(())
    }

    /// Refuses a record that lacks a needed column, or has data that the import would drop unasked.
    fn check_columns(&self, layout: &Layout) -> Result<(), String> {
        let wanted = layout.value.map_or(layout.names.len(), |value| value.max(layout.key) + 1);
        if self.records.width() < wanted {
            return Err(self.too_few_fields(wanted));
        }
        let is_chosen = self.dialect.choice.is_made();
        // A separator within a field moves the later fields into other columns.
        if is_chosen && !self.header.is_empty() && self.records.width() > self.header.len() {
            let (width, names) = (self.records.width(), self.header.len());
            return Err(format!(
                "this row has {width} columns, and the header {names}; does a field lack its quotes?"
            ));
        }
        for (column, field) in self.records.fields().enumerate() {
            let is_row_number =
                column == 0 && layout.has_row_numbers() && is_number_of_row(field.bytes, self.rows);
            let is_empty = field.is_blank() && !(column == 0 && layout.first_row == FirstRow::Frame);
            let is_stored = column == layout.key || Some(column) == layout.value;
            if is_stored || is_row_number || is_empty || (is_chosen && column < layout.names.len()) {
                continue;
            }
            let advice = match self.format {
                _ if is_chosen => "the first row has no such column".to_owned(),
                Format::Tsv => {
                    format!("{HOW_TO_CHOOSE}; with --exact, the value is all that follows the first tab")
                }
                _ => HOW_TO_CHOOSE.to_owned(),
            };
            return Err(format!(
                "{} in column {} would be lost; {advice}",
                shown(field.bytes),
                layout.label(column)
            ));
        }
        Ok(())
    }

    /// The bytes that `field` stands for. An error calls the field `what`.
    fn decode(&self, layout: &Layout, what: &str, field: Field<'_>) -> Result<Vec<u8>, String> {
        let bytes =
            if layout.is_spaced && !field.quoted { field.bytes.trim_ascii_start() } else { field.bytes };
        self.dialect.decode(what, bytes)
    }

    /// The current record as a JSON object, with a string for each column.
    fn record_as_json(&self, layout: &Layout, member_names: &[String]) -> Result<Vec<u8>, String> {
        let mut members = Vec::new();
        for (name, field) in member_names.iter().zip(self.records.fields()) {
            let text = String::from_utf8(self.decode(layout, name, field)?)
                .map_err(|_| format!("{} is not UTF-8, which JSON requires", shown(field.bytes)))?;
            members.push(format!("{}:{}", Value::from(name.as_str()), Value::from(text)));
        }
        Ok(format!("{{{}}}", members.join(",")).into_bytes())
    }
}

/// Whether `text` is the number of the row at `index`. pandas counts from 0, and R from 1.
pub(super) fn is_number_of_row(text: &[u8], index: u64) -> bool {
    let number = str::from_utf8(text.trim_ascii()).ok().and_then(|text| text.parse::<u64>().ok());
    number.is_some_and(|number| number == index || number == index + 1)
}
