//! Writes entries to files in a directory.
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
use crate::interrupt;
use crate::payload::copy_out;
use crate::place::Place;
use crate::progress::Progress;
use crate::real_path::real_path;
use crate::text::human::counted;

/// The result of an export.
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
    /// Counts the entries of `place` that have no key: all its entries, minus the `listed` entries with keys. The count is
    /// skipped for a part of the keys, and if a commit has followed the view.
    pub(crate) fn count_unnamed(&mut self, place: &Place, listed: u64) -> Result<()> {
        let now = place.extent()?;
        if place.range == KeyRange::ALL && now.sequence == place.held()?.sequence() {
            self.unnamed += now.entries.saturating_sub(listed);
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
    let total = check_keys(place, &real_path(target)?, store.as_deref())?;
    fs::create_dir_all(target).map_err(|error| Failure::io("create", target, error))?;
    let mut writer = Unpacker::new(place, target, policy.force)?;
    let mut unpacked = Unpacked::default();
    let mut has_git_files = false;
    for row in place.rows(Scan { deadlines: true, ..Scan::keys(place.range.clone()) })? {
        let written = row.map_err(Failure::from).and_then(|Row { key, deadline, .. }| {
            let bytes = key.len() as u64 + writer.write(&key)?;
            unpacked.lost_deadlines += u64::from(deadline.is_some());
            has_git_files |=
                key.split(|byte| *byte == b'/').any(|name| matches!(name, b".git" | b".gitignore"));
            Ok(bytes)
        });
        let kept = match written {
            Ok(bytes) => {
                unpacked.entries += 1;
                unpacked.bytes += bytes;
                progress.add(bytes);
                Ok(())
            }
            Err(failure) => unpacked.leave_out(failure, policy, progress),
        };
        if let Err(failure) = kept {
            let files = counted(total, "file", "files");
            let mut state = format!("{} of {files} are complete in {}", unpacked.entries, target.display());
            state.push_str(", the others were not written");
            if failure.is_damage() {
                state.push_str("; --skip-damaged skips damaged entries and continues");
            }
            return Err(failure.after(state));
        }
    }
    unpacked.count_unnamed(place, total)?;
    if has_git_files && Tree::hides_files(target) {
        let text = "some files are in .git or match a .gitignore, so only `import --all` imports them again";
        unpacked.warnings.push(text.to_owned());
    }
    Ok(unpacked)
}

fn has_key(place: &Place, key: &[u8]) -> Result<bool> {
    Ok(wait(place.held()?.info(Lookup::Key(key)))?.is_some())
}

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
/// inside the store. Returns the number of keys.
fn check_keys(place: &Place, target: &Path, store: Option<&Path>) -> Result<u64> {
    if store.is_some_and(|store| target.starts_with(store)) {
        let text = format!("cannot export to {}: it is inside the store", target.display());
        return Err(Failure::Refused(text));
    }
    let refused = |key: &[u8], why: &str| {
        let key = escape_key(key);
        Failure::Refused(format!("cannot export key {key} to a directory: it {why}; nothing was written"))
    };
    let store_in_target = store.and_then(|store| store.strip_prefix(target).ok());
    let mut count = 0;
    let mut previous = Vec::new();
    for row in place.rows(Scan::keys(place.range.clone()))? {
        interrupt::check()?;
        let key = row?.key;
        check(&key).map_err(|why| refused(&key, &why))?;
        if store_in_target.is_some_and(|store| path_of(&key).starts_with(store)) {
            return Err(refused(&key, "would be written into the store itself"));
        }
        for directory in directories(&key) {
            // The directories that this key shares with the previous one have been checked already.
            let is_checked = previous.starts_with(directory) && previous.get(directory.len()) == Some(&b'/');
            if is_checked {
                continue;
            }
            // Another spelling may lead into the store too.
            if store_in_target.is_some()
                && fs::canonicalize(target.join(path_of(directory))).ok().as_deref() == store
            {
                return Err(refused(&key, "would be written into the store itself"));
            }
            if has_key(place, directory)? {
                let other = escape_key(directory);
                return Err(refused(
                    &key,
                    &format!("needs {other} to be a directory, but that is a key as well"),
                ));
            }
        }
        previous.clear();
        previous.extend_from_slice(&key);
        count += 1;
    }
    Ok(count)
}

/// Writes files into a directory.
struct Unpacker<'a> {
    place: &'a Place,
    target: &'a Path,
    force: bool,
    partial: PathBuf,
    /// The key of the last directory that is known to exist.
    directory: Vec<u8>,
}

impl<'a> Unpacker<'a> {
    fn new(place: &'a Place, target: &'a Path, force: bool) -> Result<Self> {
        let mut name = format!(".pentad-partial-{}", process::id());
        while has_key(place, name.as_bytes())? {
            name.push('_');
        }
        Ok(Self { place, target, force, partial: target.join(name), directory: Vec::new() })
    }

    fn write(&mut self, key: &[u8]) -> Result<u64> {
        interrupt::check()?;
        self.make_directories(key)?;
        let path = self.target.join(path_of(key));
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
        // The original failure matters more. If the partial file stays, its name says that it is partial.
        if written.is_err() {
            drop(fs::remove_file(&self.partial));
        }
        written
    }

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

    fn make_directories(&mut self, key: &[u8]) -> Result<()> {
        let mut deepest: &[u8] = b"";
        for directory in directories(key) {
            deepest = directory;
            if self.directory.starts_with(directory)
                && matches!(self.directory.get(directory.len()), None | Some(b'/'))
            {
                continue;
            }
            let path = self.target.join(path_of(directory));
            match fs::symlink_metadata(&path) {
                Ok(_) if has_other_spelling(&path)? => {
                    let text = format!(
                        "cannot create {}: it exists with another spelling, and this file system is case-insensitive",
                        path.display()
                    );
                    return Err(Failure::Refused(text));
                }
                Ok(metadata) if metadata.is_dir() => {}
                Ok(_) => {
                    let text = format!("cannot write into {}: it is a link or a file", path.display());
                    return Err(Failure::Refused(text));
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    fs::create_dir(&path).map_err(|error| Failure::io("create", &path, error))?;
                }
                Err(error) => return Err(Failure::io("create", &path, error)),
            }
        }
        if self.directory != deepest {
            self.directory = deepest.to_vec();
        }
        Ok(())
    }
}

/// Whether the name of an existing file differs from that in `path`. It may then belong to another key.
fn has_other_spelling(path: &Path) -> Result<bool> {
    Ok(!path.is_symlink() && real_path(path)?.file_name() != path.file_name())
}

fn exists(path: &Path) -> Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Failure::io("write", path, error)),
    }
}
