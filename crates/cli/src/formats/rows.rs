//! The common part of the formats that store entries as rows: `lines`, `tsv`, `csv`, `jsonl` and `json`.
//!
//! `import` gets a [`ReadRows`] from [`reader`], and takes one [`Row`] after the other from it. `export` gets
//! a [`WriteRows`] from [`writer`], and gives it one [`Entry`] after the other. A [`Dialect`] holds the
//! options of a format. The end of this file has the tools that the readers share: a reader of lines, the
//! limits on memory, and the parts of error messages.
//!
//! | limit | applies to |
//! | --- | --- |
//! | `ROW_VALUE_BYTES_MAX` | a decoded value; messages name this limit |
//! | `row_bytes_max` | the fields of a record of csv, after its quotes are removed |
//! | `ROW_BYTES_MAX` | the raw text of a row, in which escapes may have made the value six times as long |
//!
//! Invariant: a reader returns rows in the order of the input, with the line on which each begins. A writer
//! either writes an entry so that its reader restores the same bytes, or refuses it. This holds for a reader
//! that takes bytes unchanged ([`Dialect::text`] is off); a reader of text is more tolerant.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read as _, Write};

use pentad_engine::Timestamp;
use pentad_keyspace::Expiry;

use crate::formats::decode::Undecodable;
use crate::formats::{Choice, Format, Formulas, csv, jsonl, lines, members, tsv};
use crate::text::escape::{escape_into, unescape};
use crate::text::human::counted;

/// The longest value in a row, in bytes. A row must fit into memory; a file of `dir` need not.
pub(crate) const ROW_VALUE_BYTES_MAX: u64 = 256 << 20;

/// The room in a row for the key, in bytes.
const ROW_KEY_BYTES: u64 = 64 << 10;

/// The room in a row for punctuation and further fields, in bytes.
const ROW_OVERHEAD_BYTES: u64 = 4 << 10;

/// The longest row that a reader accepts, in bytes. It suffices for the longest key and value in every
/// format, because no format needs more than the six bytes of `\u0000` for one byte.
pub(crate) const ROW_BYTES_MAX: u64 = 6 * (ROW_VALUE_BYTES_MAX + ROW_KEY_BYTES) + ROW_OVERHEAD_BYTES;

/// A long line is read in pieces of this length.
const PIECE_BYTES: usize = 64 << 10;

/// One entry of the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
    pub(crate) expiry: Expiry,
    /// The line on which the row begins, counted from 1.
    pub(crate) line: u64,
    /// The namespace that the row names.
    pub(crate) namespace: Option<String>,
}

impl Row {
    /// A row without a deadline and a namespace.
    pub(crate) fn new(key: Vec<u8>, value: Vec<u8>, line: u64) -> Self {
        Self { key, value, expiry: Expiry::Never, line, namespace: None }
    }
}

/// Why a row could not be read.
#[derive(Debug)]
pub(crate) enum RowError {
    /// The input cannot be read.
    Io(io::Error),
    /// The row that begins on this line does not have the form of the format.
    Malformed { line: u64, what: String },
    /// The row on this line should be text, but is not UTF-8.
    NotText { line: u64, what: String },
}

impl From<io::Error> for RowError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

pub(crate) trait ReadRows {
    /// The next row; `None` after the last one.
    fn next_row(&mut self) -> Result<Option<Row>, RowError>;

    /// Describes the data that was skipped so far, for a note.
    fn left_out(&self) -> Option<String> {
        None
    }

    /// Notes on the decisions that the reader has made so far.
    fn notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether the reader has skipped a header.
    fn has_header(&self) -> bool {
        false
    }

    /// The namespaces that the input has named so far without an entry.
    fn empty_namespaces(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }
}

/// An entry to be written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) deadline: Option<Timestamp>,
    /// The namespace of the entry. Only `jsonl` and `json` write it.
    pub(crate) namespace: Option<&'a str>,
}

/// Why an entry was not written.
#[derive(Debug)]
pub(crate) enum WriteError {
    /// The output cannot be written.
    Io(io::Error),
    /// The format cannot hold the entry. The text gives the reason and an alternative.
    Refused(String),
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

pub(crate) trait WriteRows {
    /// Writes the text in front of the first entry.
    fn begin(&mut self, _out: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    /// Writes the text after the last entry.
    fn end(&mut self, _out: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    /// Writes a namespace that has no entries.
    fn write_namespace(&mut self, _name: &str, _out: &mut dyn Write) -> io::Result<()> {
        Err(io::Error::other("only jsonl and json hold namespaces"))
    }

    /// Writes one entry completely, or nothing if it is refused.
    fn write_row(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> Result<(), WriteError>;
}

/// The meaning of quotes in a table of tsv. Spreadsheets enclose fields in quotes, and other programs write
/// quotes as text. An import tries the meanings in this order, until one of them fits all rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quoting {
    /// Quotes enclose fields. A tab between them is refused, because two unrelated quotes would hide columns
    /// or rows.
    WithoutTabs,
    /// Quotes are text. All rows must have the same width.
    Literal,
    /// Quotes enclose any fields. All rows must have the same width.
    WithTabs,
}

/// The variations of a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dialect {
    /// Unprintable bytes are written as `\xNN`.
    pub(crate) escaped: bool,
    /// Whether csv has a header. `None`: a reader accepts one if it finds one, and a writer writes one.
    pub(crate) header: Option<bool>,
    /// Whether an export to `lines`, which writes only values, accepts any key and drops it.
    pub(crate) drop_keys: bool,
    pub(crate) separator: u8,
    /// The meaning of quotes, if tsv is read as a table of any width.
    pub(crate) quoting: Quoting,
    /// Whether rows are text from people, spreadsheets and other programs. A reader then ignores carriage
    /// returns before newlines, empty rows and empty columns, and refuses bytes that are not UTF-8. Otherwise
    /// (`--exact`) it takes all bytes unchanged.
    pub(crate) text: bool,
    /// `Some` with `--formulas-as-text`. An export then puts an apostrophe before each cell that a
    /// spreadsheet would run as a formula, and a reader removes the apostrophe.
    pub(crate) marked_formulas: Option<Formulas>,
    /// The JSON text is one object, whose members are the entries, as in `{"tea": 3}`. The import sets this
    /// after a look at the start of the input.
    pub(crate) members: bool,
    /// Whether a reader accepts rows that name a namespace.
    pub(crate) namespaces: bool,
}

impl Dialect {
    /// Takes bytes unchanged, with the defaults of each format.
    pub(crate) const EXACT: Self = Self {
        escaped: false,
        header: None,
        drop_keys: false,
        separator: b',',
        quoting: Quoting::WithoutTabs,
        text: false,
        marked_formulas: None,
        members: false,
        namespaces: true,
    };

    /// The bytes that a field of tsv or csv stands for. The error calls the field `what`.
    pub(crate) fn decode(self, what: &str, field: &[u8]) -> Result<Vec<u8>, String> {
        let bytes = if self.escaped {
            unescape(field).map_err(|problem| format!("{what}: {problem}"))?
        } else {
            field.to_vec()
        };
        Ok(match self.marked_formulas {
            Some(formulas) => formulas.unmark(&bytes),
            None => bytes,
        })
    }
}

/// A reader of `format`; `None` for a format that has no rows. `choice` names the columns or fields that the
/// user has chosen as key and value.
pub(crate) fn reader<'r, R: BufRead + 'r>(
    format: Format,
    dialect: Dialect,
    choice: &Choice,
    input: R,
) -> Option<Box<dyn ReadRows + 'r>> {
    match format {
        Format::Dir | Format::SimdRDrive => None,
        Format::Lines => Some(Box::new(lines::Reader::new(input, dialect))),
        // Chosen columns or a header make tsv a table of any width, which the reader of csv handles.
        Format::Tsv if choice.is_made() || dialect.header == Some(true) => {
            Some(Box::new(csv::Reader::of_tabs(input, dialect, choice.clone())))
        }
        Format::Tsv => Some(Box::new(tsv::Reader::new(input, dialect))),
        Format::Csv => Some(Box::new(csv::Reader::new(input, dialect, choice.clone()))),
        Format::Json if dialect.members => Some(Box::new(members::Reader::new(input))),
        Format::Jsonl | Format::Json => Some(Box::new(jsonl::Reader::new(input, dialect, choice.clone()))),
    }
}

/// A writer of `format`; `None` for a format that has no rows.
pub(crate) fn writer(format: Format, dialect: Dialect) -> Option<Box<dyn WriteRows>> {
    match format {
        Format::Dir | Format::SimdRDrive => None,
        Format::Lines => Some(Box::new(lines::Writer::new(dialect.escaped, dialect.drop_keys))),
        Format::Tsv => Some(Box::new(tsv::Writer::new(dialect.escaped))),
        Format::Csv => {
            let has_header = dialect.header != Some(false);
            Some(Box::new(csv::Writer::new(dialect.escaped, has_header)))
        }
        Format::Jsonl => Some(Box::new(jsonl::Writer::lines())),
        Format::Json => Some(Box::new(jsonl::Writer::array())),
    }
}

#[derive(Debug)]
pub(crate) struct Lines<R> {
    input: R,
    /// The bytes of the current line.
    buffer: Vec<u8>,
    lines_read: u64,
    is_text: bool,
    /// The number of lines whose final carriage return was removed.
    trimmed_lines: u64,
}

impl<R: BufRead> Lines<R> {
    /// Reads the lines of `input` from its first byte. With `is_text`, refuses lines that are not UTF-8, and
    /// removes the carriage returns at the end of each line.
    pub(crate) fn new(input: R, is_text: bool) -> Self {
        Self { input, buffer: Vec::new(), lines_read: 0, is_text, trimmed_lines: 0 }
    }

    /// The number of the next line, and its bytes without the newline. The last line may lack a newline.
    pub(crate) fn next_line(&mut self) -> Result<Option<(u64, &[u8])>, RowError> {
        let line = self.lines_read + 1;
        self.read_through_newline(line)?;
        if self.buffer.is_empty() {
            return Ok(None);
        }
        self.lines_read = line;
        self.buffer.pop_if(|last| *last == b'\n');
        if self.is_text {
            check_text(&self.buffer, line)?;
            self.trim_carriage_returns();
        }
        Ok(Some((line, &self.buffer)))
    }

    /// Fills the buffer with the next line. It reads in pieces, to check length and memory between them.
    fn read_through_newline(&mut self, line: u64) -> Result<(), RowError> {
        self.buffer.clear();
        while self.buffer.last() != Some(&b'\n') {
            if self.buffer.len() as u64 > ROW_BYTES_MAX {
                return Err(RowError::Malformed { line, what: too_long() });
            }
            reserve(&mut self.buffer, PIECE_BYTES, line)?;
            let mut piece = (&mut self.input).take(PIECE_BYTES as u64);
            let length =
                piece.read_until(b'\n', &mut self.buffer).map_err(|error| undecodable(error, line))?;
            if length < PIECE_BYTES {
                // The line or the input has ended.
                break;
            }
        }
        Ok(())
    }

    fn trim_carriage_returns(&mut self) {
        if self.buffer.last() == Some(&b'\r') {
            self.trimmed_lines += 1;
            let end = self.buffer.iter().rposition(|&byte| byte != b'\r').map_or(0, |last| last + 1);
            self.buffer.truncate(end);
        }
    }

    /// Says how many lines lost a carriage return, for [`ReadRows::left_out`]; `None` if no line did.
    pub(crate) fn left_out(&self) -> Option<String> {
        let lines = counted(self.trimmed_lines, "line", "lines");
        (self.trimmed_lines > 0).then(|| format!("the carriage return at the end of {lines}"))
    }
}

/// Makes room for `more` items of the row on `line`. If the memory runs out, this refuses the row, where a
/// plain `push` would abort the process.
pub(crate) fn reserve<T>(row: &mut Vec<T>, more: usize, line: u64) -> Result<(), RowError> {
    if row.capacity() - row.len() >= more {
        return Ok(());
    }
    // The row grows by an eighth. The usual doubling could ask for twice the limit of a row.
    let mut reserved = row.try_reserve_exact(more + row.len() / 8);
    let bytes = size_of_val(&row[..]);
    if reserved.is_ok() && bytes as u64 > ROW_VALUE_BYTES_MAX {
        // Only the parser can tell whether the value in such a row is too long, and it makes up to two copies
        // of the row. A trial allocation shows whether they would fit. `black_box` keeps the compiler from
        // removing the trial.
        reserved = std::hint::black_box(&mut Vec::<u8>::new()).try_reserve_exact(2 * row.capacity());
    }
    reserved.map_err(|_| {
        let what = format!(
            "the row does not fit into memory after {bytes} bytes, and the limit for a value in a row is \
             {ROW_VALUE_BYTES_MAX}; import larger values as files, with the format dir"
        );
        RowError::Malformed { line, what }
    })
}

/// Refuses bytes that are not UTF-8 where text is expected.
pub(crate) fn check_text(bytes: &[u8], line: u64) -> Result<(), RowError> {
    let Err(error) = str::from_utf8(bytes) else { return Ok(()) };
    // The message shows the input from the last separator or quote before the invalid byte.
    let delimiter = bytes[..error.valid_up_to()].iter().rposition(|byte| b"\t,;|\"".contains(byte));
    let field_start = delimiter.map_or(0, |index| index + 1);
    let what = format!(
        "{} is not UTF-8; name the code page of the input, as in --encoding windows-1252, save it as \
         UTF-8, or import the raw bytes with --exact",
        shown(&bytes[field_start..])
    );
    Err(RowError::NotText { line, what })
}

/// The error for a failed read on this line. Bytes that are invalid in the encoding of the input make the
/// row malformed. Any other error is an I/O error.
pub(crate) fn undecodable(error: io::Error, line: u64) -> RowError {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<Undecodable>()) {
        Some(cause) => RowError::Malformed { line, what: cause.to_string() },
        None => RowError::Io(error),
    }
}

/// The beginning of a text, escaped and in quotes, for a message. It ends after about 40 bytes, or with the
/// first line.
pub(crate) fn shown(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 40;
    // In UTF-8, all bytes of a character but the first have the bits 10xxxxxx.
    let continues_character = |byte: u8| byte & 0xc0 == 0x80;
    let line_end = bytes.iter().position(|&byte| byte == b'\n').unwrap_or(bytes.len());
    let mut cut = line_end.min(SHOWN_MAX);
    while cut < line_end && continues_character(bytes[cut]) {
        cut += 1;
    }
    let mut text = "\"".to_owned();
    escape_into(&bytes[..cut], &mut text);
    text.push_str(if cut < bytes.len() { "…\"" } else { "\"" });
    text
}

/// The longest row of separated fields without quotes, in bytes.
pub(crate) fn row_bytes_max(dialect: &Dialect) -> u64 {
    let bytes = ROW_VALUE_BYTES_MAX + ROW_KEY_BYTES;
    // The escape `\xNN` takes four bytes for one.
    if dialect.escaped { 4 * bytes } else { bytes }
}

/// The message for a row that is longer than any valid one.
pub(crate) fn too_long() -> String {
    format!(
        "it exceeds the limit of {ROW_VALUE_BYTES_MAX} bytes for a value in a row; import larger values as \
         files, with dir"
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// All rows of `bytes` as pairs.
    pub(crate) fn read_all(format: Format, dialect: Dialect, bytes: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = reader(format, dialect, &Choice::default(), io::Cursor::new(bytes.to_vec())).unwrap();
        let mut pairs = Vec::new();
        while let Some(row) = rows.next_row().unwrap() {
            pairs.push((row.key, row.value));
        }
        pairs
    }

    /// The line and the message of the first error in `bytes`. Panics if there is none.
    pub(crate) fn malformed(format: Format, dialect: Dialect, bytes: &[u8]) -> (u64, String) {
        let mut rows = reader(format, dialect, &Choice::default(), io::Cursor::new(bytes.to_vec())).unwrap();
        loop {
            match rows.next_row() {
                Ok(Some(_)) => {}
                Ok(None) => panic!("every row was accepted"),
                Err(RowError::Malformed { line, what } | RowError::NotText { line, what }) => {
                    return (line, what);
                }
                Err(RowError::Io(error)) => panic!("{error}"),
            }
        }
    }

    /// Formats `pairs`, or returns why one of them was refused.
    pub(crate) fn write_all<B: AsRef<[u8]>>(
        format: Format,
        dialect: Dialect,
        pairs: &[(B, B)],
    ) -> Result<Vec<u8>, String> {
        let mut rows = writer(format, dialect).unwrap();
        let mut out = Vec::new();
        rows.begin(&mut out).unwrap();
        for (key, value) in pairs {
            let entry = Entry { key: key.as_ref(), value: value.as_ref(), deadline: None, namespace: None };
            match rows.write_row(entry, &mut out) {
                Ok(()) => {}
                Err(WriteError::Refused(why)) => return Err(why),
                Err(WriteError::Io(error)) => panic!("{error}"),
            }
        }
        rows.end(&mut out).unwrap();
        Ok(out)
    }
}
