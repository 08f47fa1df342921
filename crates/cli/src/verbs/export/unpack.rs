//! Exports the entries of a store to a directory, the *target*: each key becomes the path of a file.
//!
//! `unpack` reads one view of the store twice:
//!
//! 1. The first pass checks all keys. Each must be a valid path outside the store, and no key may also be a
//!    directory of another key.
//! 2. The second pass writes the files. It creates the directories of a key, copies the value into a
//!    [`Partial`], and renames that file.
//!
//! A file system may ignore letter case, so that two keys lead to the same file. The second pass notices that
//! by comparing the key with the *spelling*, the name that the file really has. For example, the key `readme`
//! finds the file of the key `README`, and the export stops.
//!
//! Invariants: every key is checked before the first file is written. No link in the target is followed, and
//! nothing is written into the store. A file gets its name when it is complete, so an interrupted export
//! leaves only complete files, and at most one whose name says that it is partial.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use pentad_engine::env::{Disk as _, RealDisk};
use pentad_keyspace::{Lookup, Values, escape_key, wait};

use super::contents::{Contents, Exported};
use super::partial::Partial;
use crate::error::{Failure, Result};
use crate::formats::dir::paths::{check, directories, path_of};
use crate::place::Place;
use crate::place::payload::copy_out;
use crate::real_path::real_path;
use crate::text::human::counted;

/// Writes every entry to a file below the target. Creates the target if it is missing. It must be empty unless the
/// user has given `--force`, which also permits replacing files.
pub(super) fn unpack(contents: &Contents<'_>) -> Result<Exported> {
    let (part, target, force) = (&contents.parts[0], &*contents.arguments.path, contents.arguments.force);
    check_target(target, force)?;
    let store = part.place.directory().map(real_path).transpose()?;
    let key_count = check_keys(contents, &real_path(target)?, store.as_deref())?;

    if !target.exists() {
        let parent = target.parent().unwrap_or(target);
        let created = fs::create_dir_all(parent).and_then(|()| RealDisk.create_dir(target));
        created.map_err(|error| Failure::io("create", target, error))?;
    }
    let mut unpacker = Unpacker { place: &part.place, target, force, last_directory: Vec::new() };
    let mut exported = Exported::default();
    for row in contents.rows(part, Values::None)? {
        match row.and_then(|row| Ok(row.key.len() as u64 + unpacker.write_file(&row.key)?)) {
            Ok(bytes) => {
                exported.entries += 1;
                exported.bytes += bytes;
                contents.progress.add(bytes);
            }
            Err(failure) => {
                let (complete, files) = (exported.entries, counted(key_count, "file", "files"));
                let state = format!(
                    "{complete} of {files} are complete in {}, the others were not written",
                    target.display()
                );
                contents.leave_out(failure).map_err(|failure| failure.after(state))?;
                exported.damaged += 1;
            }
        }
    }
    Ok(exported)
}

fn has_key(place: &Place, key: &[u8]) -> Result<bool> {
    Ok(wait(place.held()?.info(Lookup::Key(key)))?.is_some())
}

/// Accepts a target that is missing or an empty directory. With `force`, any directory passes.
fn check_target(target: &Path, force: bool) -> Result<()> {
    let refused = |why: &str| Err(Failure::Refused(format!("cannot export to {}: {why}", target.display())));
    let mut entries = match fs::read_dir(target) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotADirectory => return refused("it is not a directory"),
        Err(error) => return Err(Failure::io("read", target, error)),
    };
    match entries.next() {
        None => Ok(()),
        Some(Ok(_)) if force => Ok(()),
        Some(Ok(_)) => refused("it is not empty; name another directory, or --force to write into it"),
        Some(Err(error)) => Err(Failure::io("read", target, error)),
    }
}

/// Checks that every key is a path, that no key is the directory of another one, and that no file would be
/// inside the store. Returns the number of keys. `target` and `store`, the directory of the store, must be
/// paths without links.
fn check_keys(contents: &Contents<'_>, target: &Path, store: Option<&Path>) -> Result<u64> {
    if store.is_some_and(|store| target.starts_with(store)) {
        let text = format!("cannot export to {}: it is inside the store", target.display());
        return Err(Failure::Refused(text));
    }
    // If the store lies inside the target, this is its path from there.
    let store_in_target = store.and_then(|store| store.strip_prefix(target).ok());
    let mut key_count = 0;
    let mut previous_key = Vec::new();
    let part = &contents.parts[0];
    for row in contents.rows(part, Values::None)? {
        let key = row?.key;
        check(&key).map_err(|why| refuse_key(&key, &why))?;
        if store_in_target.is_some_and(|store| path_of(&key).starts_with(store)) {
            return Err(refuse_key(&key, "would be written into the store itself"));
        }
        for directory in directories(&key) {
            // The directories that this key shares with the previous key have been checked already.
            if is_inside(&previous_key, directory) {
                continue;
            }
            if store_in_target.is_some() {
                // The test above compares bytes. Another spelling or a link may lead into the store too, so
                // ask the file system. A directory that does not exist yet gives `None`, and passes.
                let real_directory = fs::canonicalize(target.join(path_of(directory))).ok();
                if real_directory.as_deref() == store {
                    return Err(refuse_key(&key, "would be written into the store itself"));
                }
            }
            if has_key(&part.place, directory)? {
                let why =
                    format!("needs {} to be a directory, but that is a key as well", escape_key(directory));
                return Err(refuse_key(&key, &why));
            }
        }
        previous_key.clear();
        previous_key.extend_from_slice(&key);
        key_count += 1;
    }
    Ok(key_count)
}

/// The refusal of a key in the first pass. `why` continues a sentence about the key.
fn refuse_key(key: &[u8], why: &str) -> Failure {
    let key = escape_key(key);
    Failure::Refused(format!("cannot export key {key} to a directory: it {why}; nothing was written"))
}

/// Whether `key` lies somewhere below `directory`, as `a/b/c` lies below `a`.
fn is_inside(key: &[u8], directory: &[u8]) -> bool {
    key.starts_with(directory) && key.get(directory.len()) == Some(&b'/')
}

/// Writes files into the target.
struct Unpacker<'a> {
    place: &'a Place,
    target: &'a Path,
    /// Whether existing files may be replaced.
    force: bool,
    /// The directory of the previous key. It is known to exist, and so are the directories around it.
    last_directory: Vec<u8>,
}

impl Unpacker<'_> {
    /// Writes the value of `key` to its file, and returns the length of the value.
    fn write_file(&mut self, key: &[u8]) -> Result<u64> {
        self.make_directories(key)?;
        let path = self.target.join(path_of(key));
        // Even `force` does not replace a file with another spelling, because it may belong to another key.
        if exists(&path)? && (!self.force || has_other_spelling(&path)?) {
            let key = escape_key(key);
            let path = path.display();
            return Err(Failure::Refused(format!(
                "cannot export key {key}: {path} already exists, perhaps because this file system is \
                 case-insensitive"
            )));
        }
        let Some(value) = self.place.pieces(Lookup::Key(key))? else {
            // In a snapshot an entry cannot expire between the listing and the read, so the store is damaged.
            let text = format!("key {} is listed, but has no value", escape_key(key));
            return Err(Failure::Damage(text));
        };
        let failed = |error| Failure::io("write", &path, error);
        let mut partial = Partial::beside(&path)?;
        let bytes = copy_out(key, value, &mut partial.file, &failed)?;
        partial.rename_to(&path).map_err(failed)?;
        Ok(bytes)
    }

    /// Creates the missing directories around the file of `key`.
    fn make_directories(&mut self, key: &[u8]) -> Result<()> {
        let mut innermost: &[u8] = b"";
        for directory in directories(key) {
            innermost = directory;
            let is_known = self.last_directory == directory || is_inside(&self.last_directory, directory);
            if !is_known {
                make_directory(&self.target.join(path_of(directory)))?;
            }
        }
        if self.last_directory != innermost {
            self.last_directory = innermost.to_vec();
        }
        Ok(())
    }
}

/// Creates the directory `path` if it is missing. Refuses a link, a file, and a directory with another
/// spelling.
fn make_directory(path: &Path) -> Result<()> {
    let metadata = match fs::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return RealDisk.create_dir(path).map_err(|error| Failure::io("create", path, error));
        }
        Err(error) => return Err(Failure::io("create", path, error)),
    };
    if has_other_spelling(path)? {
        let text = format!(
            "cannot create {}: it exists with another spelling, and this file system is case-insensitive",
            path.display()
        );
        return Err(Failure::Refused(text));
    }
    if !metadata.is_dir() {
        let text = format!("cannot write into {}: it is a link or a file", path.display());
        return Err(Failure::Refused(text));
    }
    Ok(())
}

/// Whether the name of an existing file differs from that in `path`. It may then belong to another key. A
/// link gives false, because `real_path` would follow it and return the name of its destination.
fn has_other_spelling(path: &Path) -> Result<bool> {
    Ok(!path.is_symlink() && real_path(path)?.file_name() != path.file_name())
}

/// Whether anything has the name `path`. Unlike `Path::exists`, this does not follow a link.
fn exists(path: &Path) -> Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Failure::io("write", path, error)),
    }
}
