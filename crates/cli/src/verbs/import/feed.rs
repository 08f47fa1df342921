//! Passes the entries of an import to the `Loader`, which commits them in batches.
//!
//! `feed_rows` reads a file or a pipe of rows, and fails at the first bad row. `feed_tree` reads a
//! directory, with one entry for each file, and skips the files that it cannot read. Both offer their keys to
//! `Examples`, which picks a few for the example commands in the final report.
//!
//! In this file, `name` is the name of the input in messages.

use std::path::Path;

use pentad_engine::KEY_BYTES_MAX;
use pentad_keyspace::Expiry;

use crate::error::{Failure, Result};
use crate::formats::dir::{Tree, TreeEntry, open_file};
use crate::formats::input;
use crate::formats::{ROW_VALUE_BYTES_MAX, ReadRows, Row, RowError};
use crate::place::loader::{Loader, Position};
use crate::place::payload::Staged;
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::text::human::count;
use crate::verbs::import::remarks::Remarks;
use crate::verbs::import::report::Examples;
use crate::verbs::keys::tables::TableRows;

/// How many skipped items of one kind are named; further ones are only counted.
const NOTES_MAX: u64 = 10;

/// The numbers of items that the import has skipped, or has imported without their keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Skipped {
    /// Symbolic links.
    pub(crate) links: u64,
    /// Devices, pipes and sockets.
    pub(crate) special: u64,
    /// Files that `.gitignore` excludes.
    pub(crate) ignored: u64,
    /// Files and directories that the operating system could not read.
    pub(crate) unreadable: u64,
    /// Regions of a simd-r-drive container that cannot be trusted.
    pub(crate) damaged: u64,
    /// Entries of such a container that were imported under the hash of their key.
    pub(crate) unnamed: u64,
}

/// Imports every row, into the typed `table` if there is one. `remarks` sees each row as it was read, and
/// collects notes for the user.
pub(crate) fn feed_rows(
    rows: &mut dyn ReadRows,
    table: Option<&TableRows>,
    remarks: &mut Remarks,
    name: &Path,
    loader: &mut Loader<'_>,
    examples: &mut Examples,
) -> Result<()> {
    while let Some(row) = next_row(rows, name)? {
        remarks.see(&row);
        let Row { key, value, expiry, line, namespace } = stored_row(row, table, name)?;
        // The example commands name no namespace, so they would not find a key of a namespace.
        if namespace.is_none() {
            examples.offer(&key);
        }
        loader.enter(namespace)?;
        loader.add(&key, value.into(), expiry, Position::Line(line))?;
    }
    // The input may name namespaces without any row. Entering a namespace creates it.
    for namespace in rows.empty_namespaces() {
        loader.enter(Some(namespace))?;
    }
    Ok(())
}

/// Reads the next row, unless a signal has interrupted the import.
fn next_row(rows: &mut dyn ReadRows, name: &Path) -> Result<Option<Row>> {
    interrupt::check()?;
    rows.next_row().map_err(|error| row_failure(name, error))
}

/// Converts a row to the stored form of the `table`, if there is one, and checks its lengths.
pub(super) fn stored_row(mut row: Row, table: Option<&TableRows>, name: &Path) -> Result<Row> {
    let line = row.line;
    let refused = |what: String| malformed(name, line, &what);
    if let Some(table) = table {
        if row.namespace.is_some() {
            return Err(refused("with --table, a row cannot name a namespace".to_owned()));
        }
        row.key = table.stored_key(&row.key).map_err(refused)?;
        row.value = table.stored_value(row.value).map_err(refused)?;
    }
    check_row_lengths(&row).map_err(refused)?;
    Ok(row)
}

/// Imports every file of a tree. Unreadable files are named and counted, and the import continues.
///
/// Also returns how many files, links and special files the walk has found, imported or not.
pub(crate) fn feed_tree(
    tree: Tree,
    loader: &mut Loader<'_>,
    progress: &Progress,
    examples: &mut Examples,
) -> Result<(Skipped, u64)> {
    const UNREADABLE: &str = "file that cannot be read";
    let mut skipped = Skipped::default();
    let mut files_found = 0;
    for entry in tree {
        interrupt::check()?;
        match entry? {
            TreeEntry::File { key, path } => {
                files_found += 1;
                match stage_file(&key, &path, loader, progress)? {
                    Staged::Value(value) => {
                        examples.offer(&key);
                        loader.add(&key, value, Expiry::Never, Position::File(key.clone()))?;
                    }
                    Staged::Unreadable(error) => {
                        let why = format!("{}: {error}", path.display());
                        note_skipped(progress, &mut skipped.unreadable, UNREADABLE, &why);
                    }
                }
            }
            TreeEntry::Link(path) => {
                files_found += 1;
                note_skipped(progress, &mut skipped.links, "link", &format!("{}: a link", path.display()));
            }
            TreeEntry::Special(path) => {
                files_found += 1;
                let kind = "device, pipe or socket";
                note_skipped(progress, &mut skipped.special, kind, &format!("{}: a {kind}", path.display()));
            }
            TreeEntry::Unreadable(why) => note_skipped(progress, &mut skipped.unreadable, UNREADABLE, &why),
            TreeEntry::BadIgnoreFile(problem) => {
                progress.note(&format!("skipped part of an ignore file: {problem}"))
            }
        }
    }
    Ok((skipped, files_found))
}

/// Checks `key`, and reads the file at `path` as its value. A long file is uploaded to the store in pieces.
fn stage_file(key: &[u8], path: &Path, loader: &Loader<'_>, progress: &Progress) -> Result<Staged> {
    check_key_length(key)
        .map_err(|what| Failure::Input(format!("cannot import {}: {what}", path.display())))?;
    match open_file(path) {
        Ok(mut file) => loader.stage(&mut file, progress),
        Err(error) => Ok(Staged::Unreadable(error)),
    }
}

/// Counts a skipped item in the `counter` of its `kind`. Prints the first [`NOTES_MAX`] items of a kind, and
/// then one note that there are more.
pub(super) fn note_skipped(progress: &Progress, counter: &mut u64, kind: &str, item: &str) {
    *counter += 1;
    if *counter <= NOTES_MAX {
        progress.note(&format!("skipped {item}"));
    } else if *counter == NOTES_MAX + 1 {
        progress.note(&format!("skipped more of this kind: {kind}"));
    }
}

/// Converts the error of a reader into a failure that names the input, and the line of a bad row.
pub(super) fn row_failure(name: &Path, error: RowError) -> Failure {
    match error {
        RowError::Io(error) => input::failure(name, error),
        RowError::Malformed { line, what } | RowError::NotText { line, what } => malformed(name, line, &what),
    }
}

fn malformed(name: &Path, line: u64, what: &str) -> Failure {
    Failure::Input(format!("{} line {}: {what}", name.display(), count(line)))
}

pub(super) fn check_key_length(key: &[u8]) -> Result<(), String> {
    if key.len() > KEY_BYTES_MAX {
        return Err(format!("the key has {} bytes, and the limit is {KEY_BYTES_MAX}", key.len()));
    }
    Ok(())
}

/// Checks the key and the value. Unlike a file of a tree, a row must fit into memory.
pub(super) fn check_row_lengths(row: &Row) -> Result<(), String> {
    check_key_length(&row.key)?;
    let value_bytes = row.value.len();
    if value_bytes as u64 > ROW_VALUE_BYTES_MAX {
        return Err(format!(
            "the value has {value_bytes} bytes, and the limit for rows is {ROW_VALUE_BYTES_MAX}; use dir"
        ));
    }
    Ok(())
}
