//! Writes the entries of an export as rows, into a file or to standard output.
//!
//! JSON begins with the definitions of the tables, so that even an import from a pipe knows them before their rows.
//! Each keyspace then follows in key order.

use std::path::Path;

use pentad_engine::Timestamp;
use pentad_keyspace::tables::{CATALOG, catalog_key};
use pentad_keyspace::{Row, Values};

use super::contents::{Contents, Exported, Part};
use super::run::is_standard_output;
use super::target::Target;
use crate::error::{Failure, Result};
use crate::formats::{Entry, Writer};
use crate::place::Place;
use crate::real_path::real_path;
use crate::verbs::keys::tables::TableRows;

/// An export of rows in progress.
struct Export<'e> {
    contents: &'e Contents<'e>,
    writer: Writer,
    /// The typed table of `--table`.
    table: Option<&'e TableRows>,
    target: Target,
    exported: Exported,
}

pub(super) fn write_rows(
    contents: &Contents<'_>,
    writer: Writer,
    table: Option<&TableRows>,
) -> Result<Exported> {
    let arguments = contents.arguments;
    let target = open_target(&contents.parts[0].place, &arguments.path, arguments.force)?;
    let mut export = Export { contents, writer, table, target, exported: Exported::default() };
    match export.write_all() {
        Ok(()) => export.target.complete().map(|()| export.exported),
        // The reader of the output has left, as `head` does, so the state needs no description.
        Err(Failure::ClosedPipe) => Err(Failure::ClosedPipe),
        Err(failure) => Err(failure.after(export.target.abandon(export.exported.entries))),
    }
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
    fn write_all(&mut self) -> Result<()> {
        let parts = &self.contents.parts;
        self.writer.begin(self.target.stream()).map_err(|error| self.target.failure(error))?;
        for part in parts {
            for table in &part.tables {
                let key = catalog_key(
                    part.name.as_deref().unwrap_or_default(),
                    &[table.name.as_bytes(), b"\0"].concat(),
                );
                self.write(Entry {
                    key: &key,
                    value: table.key_type.as_bytes(),
                    deadline: None,
                    namespace: Some(CATALOG),
                })?;
            }
        }
        parts.iter().try_for_each(|part| self.write_part(part))?;
        self.writer.end(self.target.stream()).map_err(|error| self.target.failure(error))
    }

    fn write_part(&mut self, part: &Part) -> Result<()> {
        let entries_before = self.exported.entries;
        for row in self.contents.rows(part, Values::Short)? {
            match row {
                Ok(row) => with_entry(&row, part.name.as_deref(), self.table, |entry| {
                    self.write(entry)?;
                    let bytes = (entry.key.len() + entry.value.len()) as u64;
                    self.exported.entries += 1;
                    self.exported.bytes += bytes;
                    self.contents.progress.add(bytes);
                    Ok(())
                })?,
                Err(failure) => {
                    self.contents.leave_out(failure)?;
                    self.exported.damaged += 1;
                }
            }
        }
        let Some(name) = &part.name else { return Ok(()) };
        self.exported.namespaces += 1;
        // A namespace without entries gets a row of its own, so that an import creates it too.
        if self.exported.entries == entries_before {
            self.writer
                .write_namespace(name, self.target.stream())
                .map_err(|error| self.target.failure(error))?;
        }
        Ok(())
    }

    fn write(&mut self, entry: Entry<'_>) -> Result<()> {
        self.writer.write_entry(entry, self.target.stream()).map_err(|error| self.target.failure(error))
    }
}

/// Lends `visit` the entry for a row with its whole value. With `table`, that has the typed key as text.
pub(super) fn with_entry(
    row: &Row,
    namespace: Option<&str>,
    table: Option<&TableRows>,
    visit: impl FnOnce(Entry<'_>) -> Result<()>,
) -> Result<()> {
    let deadline = row.deadline.map(Timestamp);
    let Some(table) = table else {
        return visit(Entry {
            key: &row.key,
            value: row.value.as_deref().unwrap_or_default(),
            deadline,
            namespace,
        });
    };
    let refused = |why| Failure::Refused(format!("cannot export key {}: {why}", table.describe(&row.key)));
    let (key, value) = table.exported(&row.key, row.value.clone().unwrap_or_default()).map_err(refused)?;
    visit(Entry { key: &key, value: &value, deadline, namespace })
}
