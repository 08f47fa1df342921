//! Writes the entries of an export as rows, into a file or to standard output.
//!
//! [`write_rows`] opens the output, and writes the keyspace of the place in key order. With
//! `--all-namespaces`, every namespace follows. Each row passes these steps:
//!
//! 1. Its value is read. With `--skip-damaged`, a damaged entry is counted and left out.
//! 2. With `--table`, the key and the value are converted for the typed table.
//! 3. The writer of the format writes the row. If the format cannot hold it, the export fails.
//! 4. [`Caveats`] examines the row, for the warnings about a later import.
//!
//! A regular file gets its name only when the export is complete.

use std::borrow::Cow;
use std::io::Write;
use std::path::Path;

use pentad_engine::Timestamp;
use pentad_keyspace::tables::{CATALOG, split_catalog_key};
use pentad_keyspace::{Bytes, ErrorKind, Lookup, Namespaces, Row, Scan, Values, escape_key, wait};

use super::target::Target;
use super::unpack::{Policy, Unpacked};
use crate::args::ExportArgs;
use crate::error::{Failure, Result};
use crate::formats::{Dialect, Entry, Format, ROW_VALUE_BYTES_MAX, WriteError, WriteRows};
use crate::place::Place;
use crate::real_path::real_path;
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::verbs::export::caveats::Caveats;
use crate::verbs::export::run::is_standard_output;
use crate::verbs::keys::tables::TableRows;

/// The writer of a format, and the settings with which it was made.
pub(super) struct RowFormat {
    pub(super) writer: Box<dyn WriteRows>,
    pub(super) format: Format,
    pub(super) dialect: Dialect,
}

/// An export of rows in progress.
struct Export<'e> {
    writer: Box<dyn WriteRows>,
    format: Format,
    dialect: Dialect,
    /// The typed table of `--table`.
    table: Option<&'e TableRows>,
    target: Target,
    policy: Policy,
    progress: &'e Progress,
    /// The counts so far.
    exported: Unpacked,
    caveats: Caveats,
}

/// Writes the entries of `place` and, with `--all-namespaces`, those of its namespaces.
pub(super) fn write_rows(
    place: &Place,
    table: Option<&TableRows>,
    row_format: RowFormat,
    arguments: &ExportArgs,
    policy: Policy,
    progress: &Progress,
) -> Result<Unpacked> {
    let RowFormat { writer, format, dialect } = row_format;
    let target = open_target(place, &arguments.path, policy.force)?;
    let exported = Unpacked::default();
    let caveats = Caveats::new(format, dialect);
    let mut export = Export { writer, format, dialect, table, target, policy, progress, exported, caveats };
    match export.write_all(place, arguments.all_namespaces) {
        Ok(()) => {}
        // The reader of the output has left, as `head` does, so the state needs no description.
        Err(Failure::ClosedPipe) => return Err(Failure::ClosedPipe),
        Err(failure) => {
            let mut state = export.target.abandon(export.exported.entries);
            if failure.is_damage() {
                state.push_str("; --skip-damaged skips damaged entries and continues");
            }
            return Err(failure.after(state));
        }
    }
    export.target.complete()?;
    Ok(Unpacked { warnings: export.caveats.warnings(), ..export.exported })
}

/// Opens standard output or the file at `path`. Refuses a file inside the directory of the store.
fn open_target(place: &Place, path: &Path, force: bool) -> Result<Target> {
    if is_standard_output(path) {
        return Ok(Target::standard());
    }
    if let Some(directory) = place.directory()
        && real_path(path)?.starts_with(real_path(directory)?)
    {
        let text = format!("cannot export to {}: it is inside the store", path.display());
        return Err(Failure::Refused(text));
    }
    Target::file(path, force)
}

impl Export<'_> {
    fn write_all(&mut self, place: &Place, all_namespaces: bool) -> Result<()> {
        let Namespaces { names, fault } =
            if all_namespaces { place.all_namespaces()? } else { Namespaces::default() };
        // A fault means that damage may hide some namespaces.
        if let Some(fault) = fault {
            self.exported.leave_out(Failure::Damage(fault), self.policy, self.progress)?;
        }
        let begun = self.writer.begin(&mut self.caveats.record(self.target.stream()));
        begun.map_err(|error| self.target.failure(error))?;
        self.write_keyspace(place, None)?;
        for name in &names {
            self.write_namespace(place, name)?;
        }
        self.writer.end(self.target.stream()).map_err(|error| self.target.failure(error))
    }

    fn write_namespace(&mut self, place: &Place, name: &str) -> Result<()> {
        let entries_before = self.exported.entries;
        self.write_keyspace(&place.part(name)?, Some(name))?;
        // A namespace without entries gets a row of its own, so that an import creates it too.
        if self.exported.entries == entries_before {
            let written = self.writer.write_namespace(name, self.target.stream());
            written.map_err(|error| self.target.failure(error))?;
        }
        self.exported.namespaces += 1;
        Ok(())
    }

    /// Writes the entries of `place`. Each row names `namespace`, if there is one.
    fn write_keyspace(&mut self, place: &Place, namespace: Option<&str>) -> Result<()> {
        let mut scanned_rows = 0;
        let scan = Scan { values: Values::Short, deadlines: true, ..Scan::new(place.range.clone()) };
        for row in place.rows(scan)? {
            interrupt::check()?;
            scanned_rows += 1;
            let with_value = row.map_err(Failure::from).and_then(|row| {
                let value = self.value_of(place, namespace, &row)?;
                Ok((row, value))
            });
            match with_value {
                Ok((row, value)) => self.write_row(place, namespace, row, value)?,
                // `leave_out` returns the failure, unless it is damage that the user wants to skip.
                Err(failure) => self.exported.leave_out(failure, self.policy, self.progress)?,
            }
        }
        // A scan does not show the entries that are stored by hash only. They are counted for a warning.
        self.exported.count_unnamed(place, scanned_rows)
    }

    /// The whole value of a row. The scan may have left out a long value, which is then read here. A value
    /// that is too long for a row is refused before it is read.
    fn value_of(&self, place: &Place, namespace: Option<&str>, row: &Row) -> Result<Bytes> {
        let view = place.held()?;
        let lookup = Lookup::Key(&row.key);
        let length = match &row.value {
            Some(value) => value.len() as u64,
            None => wait(view.info(lookup))?.map_or(0, |info| info.length),
        };
        if length > ROW_VALUE_BYTES_MAX {
            let why = format!(
                "its value has {length} bytes, and the limit for rows is {ROW_VALUE_BYTES_MAX}; use dir"
            );
            return Err(self.refusal(namespace, &row.key, &why));
        }
        let value = if row.value.is_some() { row.value.clone() } else { wait(view.get(lookup))? };
        value.ok_or_else(|| {
            Failure::Damage(format!("key {} is listed, but has no value", escape_key(&row.key)))
        })
    }

    /// Writes one row with its whole `value`, and counts it.
    fn write_row(&mut self, place: &Place, namespace: Option<&str>, row: Row, value: Bytes) -> Result<()> {
        let Row { key, deadline, .. } = row;
        if namespace == Some(CATALOG) && is_of_dropped_namespace(place, &key)? {
            return Ok(());
        }
        let (key, value) = match self.table {
            Some(table) => table.exported(&key, value).map_err(|why| self.refusal(namespace, &key, why))?,
            None => (key, value),
        };
        let entry = Entry { key: &key, value: &value, deadline: deadline.map(Timestamp), namespace };
        match write_entry(&mut *self.writer, self.dialect, entry, &mut self.caveats, self.target.stream()) {
            Ok(()) => {}
            Err(WriteError::Io(error)) => return Err(self.target.failure(error)),
            Err(WriteError::Refused(why)) => return Err(self.refusal(namespace, &key, &why)),
        }

        let bytes = (key.len() + value.len()) as u64;
        let holds_deadlines = matches!(self.format, Format::Jsonl | Format::Json);
        self.exported.entries += 1;
        self.exported.bytes += bytes;
        self.exported.lost_deadlines += u64::from(deadline.is_some() && !holds_deadlines);
        self.progress.add(bytes);
        Ok(())
    }

    /// The failure for an entry that the format cannot hold.
    fn refusal(&self, namespace: Option<&str>, key: &[u8], why: &str) -> Failure {
        let format = self.format.name();
        let key = escape_key(key);
        let within = match namespace {
            Some(name) => format!(" of the namespace {}", escape_key(name.as_bytes())),
            None => String::new(),
        };
        Failure::Refused(format!("{format} cannot hold key {key}{within}: {why}"))
    }
}

/// Whether the key of a definition in the table catalog belongs to a namespace that no longer exists.
///
/// `pentad-engine`, and all versions before 0.1.3, leave those definitions behind when they drop a namespace.
fn is_of_dropped_namespace(place: &Place, definition_key: &[u8]) -> Result<bool> {
    let Some((namespace, _)) = split_catalog_key(definition_key) else { return Ok(false) };
    match wait(place.held()?.namespace(namespace)) {
        // The export has reported the damaged list of namespaces.
        Err(error) if error.kind() == ErrorKind::Damaged => Ok(false),
        found => Ok(found?.is_none()),
    }
}

/// Writes one entry, and shows it to `caveats`. With `--formulas-as-text`, it first *marks* each cell that a
/// spreadsheet would run as a formula, with a leading apostrophe.
pub(super) fn write_entry(
    writer: &mut dyn WriteRows,
    dialect: Dialect,
    entry: Entry<'_>,
    caveats: &mut Caveats,
    out: &mut dyn Write,
) -> Result<(), WriteError> {
    let [key, value] = [entry.key, entry.value].map(|field| match dialect.marked_formulas {
        Some(formulas) => formulas.mark(field),
        None => Cow::Borrowed(field),
    });
    writer.write_row(Entry { key: &key, value: &value, ..entry }, &mut caveats.record(out))?;
    // Marking only adds bytes.
    let is_marked = key.len() + value.len() > entry.key.len() + entry.value.len();
    caveats.see(entry.key, entry.value, is_marked);
    Ok(())
}
