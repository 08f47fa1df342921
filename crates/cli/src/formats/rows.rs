//! The common part of the formats that store entries as rows.
//!
//! [`read`] passes the items of an input to its caller, one after the other. A [`Dialect`] holds the options of a
//! format. The end of this file has the tools that the readers share: the limits on memory, and the parts of error
//! messages.
//!
//! | limit | applies to |
//! | --- | --- |
//! | `ROW_VALUE_BYTES_MAX` | a decoded value; messages name this limit |
//! | `row_bytes_max` | the fields of a record of csv, after its quotes are removed |
//! | `ROW_BYTES_MAX` | the raw text of a row, in which escapes may have made the value six times as long |
//!
//! Invariant: a reader drops no data that its dialect does not tell it to drop. Where two readings fit, it fails, and
//! names the options for both. `docs/reference/files.md` has the rules.

use std::io::{self, BufRead};

use pentad_keyspace::Expiry;

use crate::error::Failure;
use crate::formats::decode::Undecodable;
use crate::formats::{Format, formulas, json_rows, lines, table};
use crate::text::escape::{escape_into, unescape};

/// The longest value in a row, in bytes. A row must fit into memory; a file of `dir` need not.
pub(crate) const ROW_VALUE_BYTES_MAX: u64 = 256 << 20;

/// The room in a row for the key, in bytes.
const ROW_KEY_BYTES: u64 = 64 << 10;

/// The room in a row for punctuation and further fields, in bytes.
const ROW_OVERHEAD_BYTES: u64 = 4 << 10;

/// The longest row that a reader accepts, in bytes. It suffices for the longest key and value in every
/// format, because no format needs more than the six bytes of `\u0000` for one byte.
pub(crate) const ROW_BYTES_MAX: u64 = 6 * (ROW_VALUE_BYTES_MAX + ROW_KEY_BYTES) + ROW_OVERHEAD_BYTES;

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

/// What a reader finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Item {
    Entry(Row),
    /// A namespace without entries.
    Namespace {
        name: String,
        line: u64,
    },
    /// A key with a lease of etcd or a session of Consul. Its copy would never expire.
    Leased(Vec<u8>),
}

/// Takes the items of a reader. An error ends the reading.
pub(crate) type Visit<'v> = &'v mut dyn FnMut(Item) -> Result<(), RowError>;

/// Why the reading has ended early.
#[derive(Debug)]
pub(crate) enum RowError {
    /// The input cannot be read.
    Io(io::Error),
    /// The row that begins on this line does not have the form of the format.
    Malformed { line: u64, what: String },
    /// The caller could not use a row.
    Failed(Failure),
}

/// The columns that the user chose, by name or number. A choice asks to drop the other columns.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    pub(crate) key: Option<String>,
    pub(crate) value: Option<String>,
    /// The value is the whole row, as a JSON object.
    pub(crate) row_as_json: bool,
}

impl Choice {
    pub(crate) fn is_made(&self) -> bool {
        self.key.is_some() || self.value.is_some() || self.row_as_json
    }
}

/// The variations of a format. The default has no option.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dialect {
    /// Unprintable bytes are written as `\xNN`.
    pub(crate) escaped: bool,
    /// All bytes count as they are. Otherwise rows are text from people, spreadsheets and other programs: they
    /// must be UTF-8, and the line ends of Windows and empty rows mean nothing.
    pub(crate) exact: bool,
    /// Whether a table has a header; `None` unless the user has said so.
    pub(crate) header: Option<bool>,
    /// The byte between the fields of csv; `None` for a comma.
    pub(crate) separator: Option<u8>,
    /// An apostrophe stands before each cell that a spreadsheet would run as a formula.
    pub(crate) marks_formulas: bool,
    pub(crate) choice: Choice,
    /// The value to store for a `null` of JSON, which is refused without it.
    pub(crate) null: Option<String>,
    /// The JSON text is one object, whose members are the entries, as in `{"tea": 3}`.
    pub(crate) members: bool,
    /// The first two rows of a table begin with names that differ only in their digits, so neither is a header.
    pub(crate) is_numbered: bool,
}

impl Dialect {
    /// Whether tsv is *raw*, as `scan` prints it: without quotes, and without a header unless the user asks for one.
    pub(super) fn is_raw(&self) -> bool {
        self.escaped || self.exact
    }

    /// The bytes that a field stands for. The error calls the field `what`.
    pub(super) fn decode(&self, what: &str, field: &[u8]) -> Result<Vec<u8>, String> {
        let field = if self.marks_formulas { formulas::unmark(field) } else { field.to_vec() };
        if self.escaped {
            unescape(&field).map_err(|problem| format!("{what}: {problem}"))
        } else {
            Ok(field)
        }
    }
}

/// Passes all items of `input` to `visit`, in their order.
pub(crate) fn read(
    format: Format,
    dialect: &Dialect,
    input: &mut dyn BufRead,
    visit: Visit<'_>,
) -> Result<(), RowError> {
    let has_columns = dialect.choice.is_made() || dialect.header == Some(true);
    match format {
        Format::Lines => lines::read_values(dialect, input, visit),
        Format::Tsv if dialect.is_raw() && !has_columns => lines::read_pairs(dialect, input, visit),
        Format::Tsv | Format::Csv => table::read(format, dialect, input, visit),
        Format::Jsonl | Format::Json | Format::Consul | Format::Etcd => {
            json_rows::read(format, dialect, input, visit)
        }
        Format::Dir | Format::SimdRDrive => {
            Err(RowError::Failed(Failure::Usage(format!("{} has no rows", format.name()))))
        }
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
    Err(RowError::Malformed { line, what })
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
