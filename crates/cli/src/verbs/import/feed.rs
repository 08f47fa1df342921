//! Passes entries from their source to the loader.

use std::path::Path;

use pentad_engine::KEY_BYTES_MAX;
use pentad_keyspace::Expiry;

use crate::error::{Failure, Result};
use crate::formats::dir::{Tree, TreeEntry, open_file};
use crate::formats::{ROW_VALUE_BYTES_MAX, ReadRows, Row, RowError};
use crate::input;
use crate::interrupt;
use crate::loader::{Loader, Position};
use crate::payload::Staged;
use crate::progress::Progress;
use crate::text::human::count;
use crate::verbs::import::remarks::Remarks;
use crate::verbs::import::report::Examples;
use crate::verbs::keys::tables::TableRows;

/// How many skipped files are named; further ones are only counted.
const NOTES_MAX: u64 = 10;

/// The items that the import found but skipped.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Skipped {
    pub(crate) links: u64,
    pub(crate) special: u64,
    /// Files that `.gitignore` excludes.
    pub(crate) ignored: u64,
    /// Files and directories that the operating system could not read.
    pub(crate) unreadable: u64,
    /// Regions of a container that cannot be trusted.
    pub(crate) damaged: u64,
    /// Entries that were imported under the hash of their key.
    pub(crate) unnamed: u64,
}

/// Imports every row.
pub(crate) fn feed_rows(
    rows: &mut dyn ReadRows,
    table: Option<&TableRows>,
    remarks: &mut Remarks,
    name: &Path,
    loader: &mut Loader<'_>,
    examples: &mut Examples,
) -> Result<()> {
    loop {
        interrupt::check()?;
        let row = match rows.next_row() {
            Ok(Some(row)) => row,
            Ok(None) => {
                for name in rows.empty_namespaces() {
                    loader.enter(Some(name))?;
                }
                return Ok(());
            }
            Err(RowError::Io(error)) => return Err(input::failure(name, error)),
            Err(RowError::Malformed { line, what } | RowError::NotText { line, what }) => {
                return Err(malformed(name, line, &what));
            }
        };
        remarks.see(&row);
        let Row { key, value, expiry, line, namespace } = stored_row(row, table, name)?;
        // The example commands name no namespace.
        if namespace.is_none() {
            examples.offer(&key);
        }
        loader.enter(namespace)?;
        loader.add(&key, value.into(), expiry, Position::Line(line))?;
    }
}

/// Checks a row, and converts it if it belongs to a table.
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
    check_lengths(row.key.len(), row.value.len()).map_err(refused)?;
    Ok(row)
}

/// Imports every file of a tree; long ones as streams. Unreadable files are named and counted, and the import
/// continues. Returns the number of all files that were found, imported or not.
pub(crate) fn feed_tree(
    tree: Tree,
    loader: &mut Loader<'_>,
    progress: &Progress,
    examples: &mut Examples,
) -> Result<(Skipped, u64)> {
    let mut skipped = Skipped::default();
    let mut files = 0;
    for found in tree {
        interrupt::check()?;
        let found = found?;
        files += u64::from(!matches!(found, TreeEntry::BadIgnoreFile(_) | TreeEntry::Unreadable(_)));
        match found {
            TreeEntry::File { key, path } => {
                check_lengths(key.len(), 0)
                    .map_err(|what| Failure::Input(format!("cannot import {}: {what}", path.display())))?;
                let staged = match open_file(&path) {
                    Ok(mut file) => loader.stage(&mut file, progress)?,
                    Err(error) => Staged::Unreadable(error),
                };
                match staged {
                    Staged::Value(value) => {
                        examples.offer(&key);
                        loader.add(&key, value, Expiry::Never, Position::File(key.clone()))?;
                    }
                    Staged::Unreadable(error) => {
                        let why = format!("{}: {error}", path.display());
                        note(progress, &mut skipped.unreadable, "file that cannot be read", &why);
                    }
                }
            }
            TreeEntry::Link(path) => {
                note(progress, &mut skipped.links, "link", &format!("{}: a link", path.display()));
            }
            TreeEntry::Special(path) => {
                let kind = "device, pipe or socket";
                note(progress, &mut skipped.special, kind, &format!("{}: a {kind}", path.display()));
            }
            TreeEntry::Unreadable(why) => {
                note(progress, &mut skipped.unreadable, "file that cannot be read", &why);
            }
            TreeEntry::BadIgnoreFile(problem) => {
                progress.note(&format!("skipped part of an ignore file: {problem}"))
            }
        }
    }
    Ok((skipped, files))
}

/// Names a skipped file, up to [`NOTES_MAX`] of its kind.
pub(super) fn note(progress: &Progress, skipped: &mut u64, kind: &str, what: &str) {
    *skipped += 1;
    if *skipped <= NOTES_MAX {
        progress.note(&format!("skipped {what}"));
    } else if *skipped == NOTES_MAX + 1 {
        progress.note(&format!("skipped more of this kind: {kind}"));
    }
}

pub(super) fn malformed(name: &Path, line: u64, what: &str) -> Failure {
    Failure::Input(format!("{} line {}: {what}", name.display(), count(line)))
}

pub(super) fn check_lengths(key_bytes: usize, value_bytes: usize) -> Result<(), String> {
    if key_bytes > KEY_BYTES_MAX {
        return Err(format!("the key has {key_bytes} bytes, and the limit is {KEY_BYTES_MAX}"));
    }
    if value_bytes as u64 > ROW_VALUE_BYTES_MAX {
        return Err(format!(
            "the value has {value_bytes} bytes, and the limit for rows is {ROW_VALUE_BYTES_MAX}; use dir"
        ));
    }
    Ok(())
}
