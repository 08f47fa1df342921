//! Passes the entries of an import to the `Loader`, which commits them in batches.
//!
//! `feed_rows` reads a file or a pipe of rows, and fails at the first bad row. `feed_tree` reads a
//! directory, with one entry for each file, and skips the files that it cannot read. Both offer their keys to
//! `Examples`, which picks a few for the example commands in the final report.
//!
//! In this file, `name` is the name of the input in messages.

use std::collections::HashSet;
use std::io::BufRead;
use std::path::Path;

use pentad_keyspace::Expiry;

use super::check::{Checker, check_key_length};
use super::internal::Internal;
use super::plan::Plan;
use super::report::Examples;
use crate::error::{Failure, Result};
use crate::formats::dir::{Tree, TreeEntry, open_file};
use crate::formats::{Item, Row};
use crate::place::loader::{Loader, Position};
use crate::place::payload::Staged;
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::verbs::copy::warn_of_leased_keys;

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

/// Imports every row of `input`.
pub(super) fn feed_rows(
    plan: &Plan,
    (name, input): (&Path, impl BufRead),
    mut checker: Checker<'_>,
    mut internal: Internal<'_>,
    loader: &mut Loader<'_>,
    examples: &mut Examples,
) -> Result<()> {
    let mut leased = HashSet::new();
    loader.begin();
    plan.read(name, input, |item| match checker.check(item)? {
        Item::Entry(row) if !internal.admits(&row)? => Ok(()),
        Item::Entry(Row { key, value, expiry, line, namespace }) => {
            // The example commands name no namespace, so they would not find a key of a namespace.
            if namespace.is_none() {
                examples.offer(&key);
            }
            loader.enter(namespace)?;
            loader.add(&key, value.into(), expiry, Position::Line(line))
        }
        // Entering a namespace creates it.
        Item::Namespace { name, .. } => loader.enter(Some(name)),
        Item::Leased(key) => {
            leased.insert(key.into());
            Ok(())
        }
    })?;
    internal.record_pending()?;
    internal.finish();
    warn_of_leased_keys(&leased);
    Ok(())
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
