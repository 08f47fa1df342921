//! `Writer`: writes entries as `lines`, tsv, csv, `jsonl` or `json`.
//!
//! Invariant: a reader with the same dialect restores each entry for which [`Writer::needs_escapes`] finds nothing.
//! With `--escaped`, and in JSON, that is every entry.

use std::borrow::Cow;
use std::io::{self, Write};

use pentad_engine::Timestamp;
use serde_json::Value;

use crate::formats::{Dialect, Format, formulas};
use crate::text::escape::escape;
use crate::text::json::write_fields;

const HEADER: [&[u8]; 2] = [b"key", b"value"];
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// An entry to be written. Only JSON holds its deadline and its namespace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) namespace: Option<&'a str>,
}

#[derive(Debug)]
pub(crate) struct Writer {
    format: Format,
    dialect: Dialect,
    /// Whether the next object of an array needs a comma before it.
    has_objects: bool,
}

impl Writer {
    pub(crate) fn new(format: Format, dialect: Dialect) -> Self {
        Self { format, dialect, has_objects: false }
    }

    /// Whether fields stand under a header and in quotes, as in a spreadsheet's file.
    fn has_quotes(&self) -> bool {
        self.format == Format::Csv || (self.format == Format::Tsv && !self.dialect.is_raw())
    }

    fn separator(&self) -> u8 {
        if self.format == Format::Csv { b',' } else { b'\t' }
    }

    /// What `entry` has that the format can hold only with `--escaped`.
    pub(crate) fn needs_escapes(&self, entry: Entry<'_>) -> Option<&'static str> {
        if self.dialect.escaped || self.format.is_json() {
            return None;
        }
        let fields =
            if self.format == Format::Lines { &[entry.value][..] } else { &[entry.key, entry.value] };
        let has = |byte| fields.iter().any(|field| field.contains(&byte));
        let is_text = !self.dialect.exact;
        match self.format {
            Format::Lines | Format::Tsv if has(b'\n') || (is_text && has(b'\r')) => Some("a line break"),
            Format::Tsv if entry.key.contains(&b'\t') || (is_text && has(b'\t')) => Some("a tab"),
            Format::Lines if is_text && entry.value.starts_with(BYTE_ORDER_MARK) => Some("a byte-order mark"),
            _ if is_text && (has(0) || fields.iter().any(|field| str::from_utf8(field).is_err())) => {
                Some("bytes that are not text")
            }
            _ => None,
        }
    }

    /// Whether a spreadsheet would run a cell of `entry`, although the user has not asked for exact bytes.
    pub(crate) fn has_formula(&self, entry: Entry<'_>) -> bool {
        let runs = |field| formulas::has_formula(&self.encode(field));
        self.format.is_table() && !self.dialect.exact && (runs(entry.key) || runs(entry.value))
    }

    pub(crate) fn begin(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.format == Format::Json {
            out.write_all(b"[")?;
        } else if self.has_quotes() && self.dialect.header != Some(false) {
            out.write_all(&HEADER.join(&self.separator()))?;
            out.write_all(b"\n")?;
        }
        Ok(())
    }

    pub(crate) fn end(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.format == Format::Json { out.write_all(b"]\n") } else { Ok(()) }
    }

    pub(crate) fn write_entry(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> io::Result<()> {
        if self.format.is_json() {
            return self.write_object(entry.namespace, Some(entry), out);
        }
        if self.format != Format::Lines {
            self.write_field(entry.key, out)?;
            out.write_all(&[self.separator()])?;
        }
        self.write_field(entry.value, out)?;
        out.write_all(b"\n")
    }

    /// Writes a namespace that has no entries, in JSON.
    pub(crate) fn write_namespace(&mut self, name: &str, out: &mut dyn Write) -> io::Result<()> {
        self.write_object(Some(name), None, out)
    }

    fn encode<'f>(&self, field: &'f [u8]) -> Cow<'f, [u8]> {
        let cell =
            if self.dialect.escaped { escape(field).into_bytes().into() } else { Cow::Borrowed(field) };
        if self.dialect.marks_formulas { formulas::mark(&cell).into() } else { cell }
    }

    fn write_field(&self, field: &[u8], out: &mut dyn Write) -> io::Result<()> {
        let cell = self.encode(field);
        if !self.has_quotes() || !self.needs_quotes(&cell) {
            return out.write_all(&cell);
        }
        out.write_all(b"\"")?;
        for piece in cell.split_inclusive(|byte| *byte == b'"') {
            out.write_all(piece)?;
            if piece.ends_with(b"\"") {
                out.write_all(b"\"")?;
            }
        }
        out.write_all(b"\"")
    }

    fn needs_quotes(&self, cell: &[u8]) -> bool {
        // These would be an empty row, a repeated header, an encoding, and padding.
        let is_misread = cell.trim_ascii().is_empty()
            || cell == HEADER[0]
            || cell.starts_with(BYTE_ORDER_MARK)
            || cell.starts_with(b" ")
            || cell.ends_with(b" ");
        // In tsv, a later quote is text, so JSON stays as it is.
        let has_syntax = match self.format {
            Format::Tsv => cell.starts_with(b"\""),
            _ => cell.iter().any(|byte| b",\"\n\r".contains(byte)),
        };
        is_misread || has_syntax
    }

    fn write_object(
        &mut self,
        namespace: Option<&str>,
        entry: Option<Entry<'_>>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let is_array = self.format == Format::Json;
        if is_array && self.has_objects {
            out.write_all(b",\n")?;
        }
        self.has_objects = true;
        out.write_all(b"{")?;
        if let Some(name) = namespace {
            let comma = if entry.is_some() { "," } else { "" };
            write!(out, "\"namespace\":{}{comma}", Value::from(name))?;
        }
        if let Some(entry) = entry {
            write_fields(out, entry.key, Some(entry.value), entry.deadline)?;
        }
        out.write_all(if is_array { b"}" } else { b"}\n" })
    }
}
