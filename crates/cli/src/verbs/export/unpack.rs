//! Exports the entries of a store to a directory, the *target*: each key becomes the path of a file.
//!
//! `unpack` reads one view of the store twice:
//!
//! 1. The first pass checks all keys. Each must be a valid path outside the store, and no key may also be a
//!    directory of another key.
//! 2. The second pass writes the files. It creates the directories of a key, copies the value into the
//!    *partial file*, and renames that file.
//!
//! A file system may ignore letter case, so that two keys lead to the same file. The second pass notices that
//! by comparing the key with the *spelling*, the name that the file really has. For example, the key `readme`
//! finds the file of the key `README`, and the export stops.
//!
//! A file holds only a value under a key. So the export loses deadlines, and skips *unnamed* entries, which
//! were stored under a hash without their key. `Unpacked` counts both for the report.
//!
//! Invariants: every key is checked before the first file is written. No link in the target is followed, and
//! nothing is written into the store. A file gets its name when it is complete, so an interrupted export
//! leaves only complete files, and at most one whose name says that it is partial.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process;

use pentad_engine::env::{Disk as _, RealDisk};
use pentad_keyspace::{KeyRange, Lookup, Row, Scan, escape_key, wait};

use crate::error::{Failure, Result};
use crate::formats::dir::Tree;
use crate::formats::dir::paths::{check, directories, path_of};
use crate::place::Place;
use crate::place::payload::copy_out;
use crate::real_path::real_path;
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::text::human::counted;

/// The result of an export. The exports to the other formats use this type too.
#[derive(Debug, Default)]
pub(crate) struct Unpacked {
    pub(crate) entries: u64,
    /// Bytes of keys and values.
    pub(crate) bytes: u64,
    /// Entries that were left out because their values are damaged.
    pub(crate) damaged: u64,
    /// Entries whose deadlines the format does not hold.
    pub(crate) lost_deadlines: u64,
    /// Entries that were left out because they are stored by hash only.
    pub(crate) unnamed: u64,
    /// Namespaces that were written in addition to the main keyspace.
    pub(crate) namespaces: u64,
    /// Warnings about reading the export.
    pub(crate) warnings: Vec<String>,
}

/// The rules for overwriting and skipping in an export.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// Write into a directory that is not empty, and replace files.
    pub(crate) force: bool,
    /// Leave out entries with damaged values instead of stopping.
    pub(crate) skip_damaged: bool,
}

impl Unpacked {
    /// Counts the entries that are stored by hash only. No scan lists them, so their number is that of all
    /// entries minus `keyed_entries`, the number that the scan has found.
    ///
    /// The store tells only its current total. So nothing is counted if the export covers a part of the keys,
    /// or if a commit has followed the exported view.
    pub(crate) fn count_unnamed(&mut self, place: &Place, keyed_entries: u64) -> Result<()> {
        let current = place.extent()?;
        // `held` is the view that the export reads.
        if place.range == KeyRange::ALL && current.sequence == place.held()?.sequence() {
            self.unnamed += current.entries.saturating_sub(keyed_entries);
        }
        Ok(())
    }

    /// Counts a damaged entry if the policy permits leaving it out; otherwise returns the failure.
    pub(crate) fn leave_out(&mut self, failure: Failure, policy: Policy, progress: &Progress) -> Result<()> {
        if !(policy.skip_damaged && failure.is_damage()) {
            return Err(failure);
        }
        self.damaged += 1;
        progress.note(&format!("left out: {failure}"));
        Ok(())
    }
}

/// Writes every entry of `place`, in one consistent view, to a file below `target`. Creates `target` if it is
/// missing. It must be empty unless `policy.force` is set, which also permits replacing files.
pub(crate) fn unpack(place: &Place, target: &Path, policy: Policy, progress: &Progress) -> Result<Unpacked> {
    check_target(target, policy.force)?;
    let store = place.directory().map(real_path).transpose()?;
    let key_count = check_keys(place, &real_path(target)?, store.as_deref())?;

    fs::create_dir_all(target).map_err(|error| Failure::io("create", target, error))?;
    let mut unpacker = Unpacker::new(place, target, policy.force)?;
    let mut unpacked = Unpacked::default();
    let mut has_git_files = false;
    for row in place.rows(Scan { deadlines: true, ..Scan::keys(place.range.clone()) })? {
        match unpacker.write_row(row) {
            Ok(written) => {
                unpacked.entries += 1;
                unpacked.bytes += written.bytes;
                unpacked.lost_deadlines += u64::from(written.has_deadline);
                has_git_files |= written.is_git_file;
                progress.add(written.bytes);
            }
            Err(failure) => {
                // `Ok` means that the entry is damaged and was skipped. Any other failure ends the export.
                let skipped = unpacked.leave_out(failure, policy, progress);
                skipped.map_err(|failure| with_export_state(failure, unpacked.entries, key_count, target))?;
            }
        }
    }

    unpacked.count_unnamed(place, key_count)?;
    // `hides_files` walks the whole target, so it runs only if the export has written a file of Git.
    if has_git_files && Tree::hides_files(target) {
        let text = "some files are in .git or match a .gitignore, so only `import --all` imports them again";
        unpacked.warnings.push(text.to_owned());
    }
    Ok(unpacked)
}

/// Adds to the failure that stops an export how many files are complete.
fn with_export_state(failure: Failure, complete_count: u64, key_count: u64, target: &Path) -> Failure {
    let files = counted(key_count, "file", "files");
    let mut state = format!("{complete_count} of {files} are complete in {}", target.display());
    state.push_str(", the others were not written");
    if failure.is_damage() {
        state.push_str("; --skip-damaged skips damaged entries and continues");
    }
    failure.after(state)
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
fn check_keys(place: &Place, target: &Path, store: Option<&Path>) -> Result<u64> {
    if store.is_some_and(|store| target.starts_with(store)) {
        let text = format!("cannot export to {}: it is inside the store", target.display());
        return Err(Failure::Refused(text));
    }
    // If the store lies inside the target, this is its path from there.
    let store_in_target = store.and_then(|store| store.strip_prefix(target).ok());
    let mut key_count = 0;
    let mut previous_key = Vec::new();
    for row in place.rows(Scan::keys(place.range.clone()))? {
        interrupt::check()?;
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
            if has_key(place, directory)? {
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
    /// The partial file, which takes each value before it gets its name.
    partial: PathBuf,
    /// The directory of the previous key. It is known to exist, and so are the directories around it.
    last_directory: Vec<u8>,
}

/// The facts about one written entry that the result of the export needs.
struct WrittenEntry {
    /// The bytes of the key and the value.
    bytes: u64,
    has_deadline: bool,
    /// Whether the path has the name `.git` or `.gitignore` in it.
    is_git_file: bool,
}

impl<'a> Unpacker<'a> {
    fn new(place: &'a Place, target: &'a Path, force: bool) -> Result<Self> {
        let mut name = format!(".pentad-partial-{}", process::id());
        // The partial file must not have the name of an exported key.
        while has_key(place, name.as_bytes())? {
            name.push('_');
        }
        Ok(Self { place, target, force, partial: target.join(name), last_directory: Vec::new() })
    }

    /// Writes the file for one item of the scan, which has only the key and the deadline.
    fn write_row(&mut self, row: pentad_keyspace::Result<Row>) -> Result<WrittenEntry> {
        let Row { key, deadline, .. } = row?;
        let value_bytes = self.write_file(&key)?;
        let is_git_file = key.split(|byte| *byte == b'/').any(|name| matches!(name, b".git" | b".gitignore"));
        Ok(WrittenEntry {
            bytes: key.len() as u64 + value_bytes,
            has_deadline: deadline.is_some(),
            is_git_file,
        })
    }

    /// Writes the value of `key` to its file, and returns the length of the value.
    fn write_file(&mut self, key: &[u8]) -> Result<u64> {
        interrupt::check()?;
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
        let written = self.fill_partial(key).and_then(|bytes| {
            RealDisk.rename(&self.partial, &path).map_err(|error| Failure::io("write", &path, error))?;
            Ok(bytes)
        });
        if written.is_err() {
            // A failed removal is ignored, because the first failure matters more. If the file stays, its
            // name says that it is partial.
            drop(fs::remove_file(&self.partial));
        }
        written
    }

    /// Creates the partial file with the value of `key`, and returns the length of the value.
    fn fill_partial(&self, key: &[u8]) -> Result<u64> {
        let Some(value) = self.place.pieces(Lookup::Key(key))? else {
            // In a snapshot an entry cannot expire between the listing and the read, so the store is damaged.
            let text = format!("key {} is listed, but has no value", escape_key(key));
            return Err(Failure::Damage(text));
        };
        let mut file =
            File::create_new(&self.partial).map_err(|error| Failure::io("write", &self.partial, error))?;
        copy_out(key, value, &mut file, &|error| Failure::io("write", &self.target.join(path_of(key)), error))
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
            return fs::create_dir(path).map_err(|error| Failure::io("create", path, error));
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
