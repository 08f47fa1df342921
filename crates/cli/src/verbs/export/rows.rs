//! Writes the entries of one keyspace, or of all, as rows.

use std::borrow::Cow;
use std::io::Write;

use pentad_engine::Timestamp;
use pentad_keyspace::tables::{CATALOG, split_catalog_key};
use pentad_keyspace::{Bytes, ErrorKind, Lookup, Namespaces, Row, Scan, Values, escape_key, wait};

use super::target::Target;
use crate::args::ExportArgs;
use crate::error::{Failure, Result};
use crate::formats::dir::{Policy, Unpacked};
use crate::formats::{Dialect, Entry, Format, ROW_VALUE_BYTES_MAX, WriteError, WriteRows};
use crate::interrupt;
use crate::place::Place;
use crate::progress::Progress;
use crate::real_path::real_path;
use crate::verbs::export::caveats::Caveats;
use crate::verbs::export::run::is_standard;
use crate::verbs::keys::tables::TableRows;

/// An export of rows in progress.
struct Export<'e> {
    rows: Box<dyn WriteRows>,
    format: Format,
    dialect: Dialect,
    table: Option<&'e TableRows>,
    target: Target,
    policy: Policy,
    progress: &'e Progress,
    exported: Unpacked,
    caveats: Caveats,
}

/// Writes the entries of `place` and, with `--all-namespaces`, those of its namespaces.
pub(super) fn write_rows(
    place: &Place,
    table: Option<&TableRows>,
    rows: Box<dyn WriteRows>,
    (format, dialect): (Format, Dialect),
    arguments: &ExportArgs,
    policy: Policy,
    progress: &Progress,
) -> Result<Unpacked> {
    let path = &arguments.path;
    let target = if is_standard(path) {
        Target::standard()
    } else {
        if let Some(directory) = place.directory()
            && real_path(path)?.starts_with(real_path(directory)?)
        {
            let text = format!("cannot export to {}: it is inside the store", path.display());
            return Err(Failure::Refused(text));
        }
        Target::file(path, policy.force)?
    };
    let exported = Unpacked::default();
    let caveats = Caveats::new(format, dialect);
    let mut export = Export { rows, format, dialect, table, target, policy, progress, exported, caveats };
    match export.write_all(place, arguments.all_namespaces) {
        Ok(()) => {}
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

impl Export<'_> {
    fn write_all(&mut self, place: &Place, all_namespaces: bool) -> Result<()> {
        let Namespaces { names, fault } =
            if all_namespaces { wait(place.namespaces(place.consistency()))? } else { Namespaces::default() };
        if let Some(fault) = fault {
            self.exported.leave_out(Failure::Damage(fault), self.policy, self.progress)?;
        }
        let begun = self.rows.begin(&mut self.caveats.record(self.target.stream()));
        begun.map_err(|error| self.target.failure(error))?;
        self.write_keyspace(place, None)?;
        for name in &names {
            let before = self.exported.entries;
            self.write_keyspace(&place.part(name, false)?, Some(name))?;
            if self.exported.entries == before {
                let written = self.rows.write_namespace(name, self.target.stream());
                written.map_err(|error| self.target.failure(error))?;
            }
            self.exported.namespaces += 1;
        }
        self.rows.end(self.target.stream()).map_err(|error| self.target.failure(error))
    }

    fn write_keyspace(&mut self, place: &Place, namespace: Option<&str>) -> Result<()> {
        let holds_deadlines = matches!(self.format, Format::Jsonl | Format::Json);
        let mut listed = 0;
        for row in
            place.rows(Scan { values: Values::Short, deadlines: true, ..Scan::new(place.range.clone()) })?
        {
            interrupt::check()?;
            listed += 1;
            let format = self.format.name();
            let refused = |key: &[u8], why: &str| {
                let within =
                    namespace.map(|name| format!(" of the namespace {}", escape_key(name.as_bytes())));
                let key = escape_key(key);
                let within = within.unwrap_or_default();
                Failure::Refused(format!("{format} cannot hold key {key}{within}: {why}"))
            };
            let row = row.map_err(Failure::from).and_then(|row| Ok((value_of(place, &row, &refused)?, row)));
            let (value, Row { key, deadline, .. }) = match row {
                Ok(row) => row,
                // The rows after a damaged one still follow.
                Err(failure) => {
                    self.exported.leave_out(failure, self.policy, self.progress)?;
                    continue;
                }
            };
            if namespace == Some(CATALOG) && is_of_dropped_namespace(place, &key)? {
                continue;
            }
            let (key, value) = match self.table {
                Some(table) => table.exported(&key, value).map_err(|why| refused(&key, why))?,
                None => (key, value),
            };
            let entry = Entry { key: &key, value: &value, deadline: deadline.map(Timestamp), namespace };
            match write_entry(&mut *self.rows, self.dialect, entry, &mut self.caveats, self.target.stream()) {
                Ok(()) => {}
                Err(WriteError::Io(error)) => return Err(self.target.failure(error)),
                Err(WriteError::Refused(why)) => return Err(refused(&key, &why)),
            }
            let bytes = (key.len() + value.len()) as u64;
            self.exported.entries += 1;
            self.exported.bytes += bytes;
            self.exported.lost_deadlines += u64::from(deadline.is_some() && !holds_deadlines);
            self.progress.add(bytes);
        }
        self.exported.count_unnamed(place, listed)
    }
}

/// Whether a catalog record belongs to a namespace that no longer exists.
///
/// Versions before 0.1.3 and `pentad-engine` leave the records of tables behind when they drop a namespace.
fn is_of_dropped_namespace(place: &Place, record: &[u8]) -> Result<bool> {
    let Some((namespace, _)) = split_catalog_key(record) else { return Ok(false) };
    match wait(place.held()?.namespace(namespace)) {
        // The export has reported the damaged list of namespaces.
        Err(error) if error.kind() == ErrorKind::Damaged => Ok(false),
        found => Ok(found?.is_none()),
    }
}

/// The value of a row. A value that is too long for a row is refused before it is read.
fn value_of(place: &Place, row: &Row, refused: &dyn Fn(&[u8], &str) -> Failure) -> Result<Bytes> {
    let view = place.held()?;
    let lookup = Lookup::Key(&row.key);
    let length = match &row.value {
        Some(value) => value.len() as u64,
        None => wait(view.info(lookup))?.map_or(0, |info| info.length),
    };
    if length > ROW_VALUE_BYTES_MAX {
        let why =
            format!("its value has {length} bytes, and the limit for rows is {ROW_VALUE_BYTES_MAX}; use dir");
        return Err(refused(&row.key, &why));
    }
    let value = if row.value.is_some() { row.value.clone() } else { wait(view.get(lookup))? };
    value.ok_or_else(|| Failure::Damage(format!("key {} is listed, but has no value", escape_key(&row.key))))
}

/// Writes one entry, with its formulas marked if the dialect says so, and shows it to `caveats`.
pub(super) fn write_entry(
    rows: &mut dyn WriteRows,
    dialect: Dialect,
    entry: Entry<'_>,
    caveats: &mut Caveats,
    out: &mut dyn Write,
) -> Result<(), WriteError> {
    let [key, value] = [entry.key, entry.value]
        .map(|field| dialect.marked_formulas.map_or(Cow::Borrowed(field), |formulas| formulas.mark(field)));
    rows.write_row(Entry { key: &key, value: &value, ..entry }, &mut caveats.record(out))?;
    caveats.see(&key, &value, key.len() + value.len() > entry.key.len() + entry.value.len());
    Ok(())
}
