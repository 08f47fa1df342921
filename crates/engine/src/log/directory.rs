//! The directory of a store. Opens, checks and copies of a store begin with these functions:
//!
//! - [`inspect`] says what is at a path. The file `identity` makes a directory a store.
//! - `inspect_for` can expect a record log instead, which also has an identity.
//! - `inspect_damaged` falls back on the copy of the identity in the catalog.
//! - [`take_lock`] locks the store against other processes and handles.
//! - [`hold`] keeps the directory open, so that a rename cannot redirect the store's writes.
//! - [`free_parent`] checks the target of a restore or a repair.
//!
//! Invariant: a path is identified before anything there changes. A directory that is neither empty nor a
//! known store is refused untouched.

pub(crate) mod ownership;

use std::io;
use std::path::{Path, PathBuf};

use super::catalog_file;
use super::catalog_file::read_file;
use super::create::make_lock;
use super::recovery::policy::{RecoveryPolicy, Skipped};
use crate::env::{Disk, Environment, Lock, LockMode, PathKind, is_incidental};
use crate::error::{Error, ErrorKind, Result};
use crate::format::bytes::is_zero;
use crate::format::identity::{FormatVersion, Identity, IdentityFault, LogKind, MAGIC};
use crate::format::{identity, names};
use crate::options::Options;

/// The contents of a path.
#[derive(Debug)]
pub(crate) enum Directory {
    /// Nothing is there.
    Missing,
    /// The directory is empty, or the creation of a store in it was interrupted.
    Empty,
    /// A store or a record log, whichever was requested.
    Store(Box<Identity>),
}

/// Identifies the contents of `path`. Anything that [`Directory`] cannot describe, such as foreign files or a
/// store of a newer version, is an error that says what is there.
pub(crate) fn inspect(disk: &dyn Disk, path: &Path) -> Result<Directory> {
    inspect_for(disk, path, LogKind::Commits)
}

/// Identifies the contents of `path`, where the caller expects the `wanted` kind of log: a store or a record
/// log. The other kind is an error.
pub(crate) fn inspect_for(disk: &dyn Disk, path: &Path, wanted: LogKind) -> Result<Directory> {
    match disk.kind(path).map_err(|e| Error::io("inspect", path, &e))? {
        None => return Ok(Directory::Missing),
        Some(PathKind::Directory) => {}
        Some(PathKind::File) => {
            let reason = format!("it is a file; a {} is a directory", wanted.name());
            return Err(not_a_store(path, wanted, &reason));
        }
        Some(PathKind::Other) => {
            return Err(not_a_store(path, wanted, "it is neither a file nor a directory"));
        }
    }
    match read_file(disk, &path.join(names::IDENTITY), identity::LENGTH as u64)? {
        Some(bytes) => inspect_identity(&bytes, path, wanted),
        None => inspect_without_identity(disk, path, wanted),
    }
}

/// Identifies a directory whose file `identity` contains `bytes`.
fn inspect_identity(bytes: &[u8], path: &Path, wanted: LogKind) -> Result<Directory> {
    let refuse = |reason: &str| Err(not_a_store(path, wanted, reason));
    let refuse_as_newer = |reason: &str| Err(Error::newer_format(refusal_text(path, wanted, reason)));
    match Identity::decode(bytes) {
        Ok(identity) if identity.log_kind() == wanted => Ok(Directory::Store(Box::new(identity))),
        Ok(_) if wanted == LogKind::Commits => {
            refuse("it holds the record log of a node of a cluster; only that node opens it")
        }
        Ok(_) => refuse("it is a store"),
        Err(IdentityFault::Foreign) => refuse("its `identity` file was written by another program"),
        Err(IdentityFault::Version(version)) => refuse_as_newer(&format!(
            "its format version is {version} and this program reads versions up to {}",
            FormatVersion::NEWEST.number()
        )),
        Err(IdentityFault::Features(bits)) => {
            refuse_as_newer(&format!("it uses features that this program does not know (bits {bits:#x})"))
        }
        Err(IdentityFault::Damaged) => {
            let identity_path = path.join(names::IDENTITY);
            Err(Error::damaged(&identity_path, 0, "the identity fails its checksum"))
        }
    }
}

/// Identifies a directory without the file `identity`. The directory must be empty, or hold only the files of
/// an interrupted creation.
fn inspect_without_identity(disk: &dyn Disk, path: &Path, wanted: LogKind) -> Result<Directory> {
    let refuse = |reason: &str| Err(not_a_store(path, wanted, reason));
    let file_names: Vec<String> = disk
        .list(path)
        .map_err(|e| Error::io("list", path, &e))?
        .into_iter()
        .filter(|name| !is_incidental(name))
        .map(|name| name.to_string_lossy().into_owned())
        .collect();
    if file_names.is_empty() {
        return Ok(Directory::Empty);
    }
    if let Some(foreign) = file_names.iter().find(|name| !names::is_known(name)) {
        let contains = |needed: &str| file_names.iter().any(|name| name == needed);
        let is_node = contains("node") && contains("groups");
        let advice = if is_node { "; it is a node, so connect to its cluster" } else { "" };
        return refuse(&format!(
            "the directory holds other things, such as {}{advice}",
            crate::escape_key(foreign.as_bytes())
        ));
    }

    // A creation in an existing directory first writes the magic bytes into the marker file `creating`.
    let Some(marker) = read_file(disk, &path.join(names::CREATING), MAGIC.len() as u64)? else {
        return refuse("it has no `identity` file");
    };
    // After a crash the marker may exist without its contents. In that case nothing else had been created.
    let is_unwritten = marker.len() <= MAGIC.len() && is_zero(&marker);
    let is_only_file = file_names.len() == 1;
    if marker == MAGIC || (is_unwritten && is_only_file) {
        Ok(Directory::Empty)
    } else {
        refuse("its `creating` file was written by another program")
    }
}

fn not_a_store(path: &Path, wanted: LogKind, reason: &str) -> Error {
    Error::new(ErrorKind::NotAStore, refusal_text(path, wanted, reason))
}

fn refusal_text(path: &Path, wanted: LogKind, reason: &str) -> String {
    format!("{} is not a Pentad {}: {reason}", path.display(), wanted.name())
}

/// Like [`inspect`], but if the identity is damaged or missing, uses its copy in a catalog and reports that
/// to `policy`. Without a usable copy, returns the error of [`inspect`].
pub(crate) fn inspect_damaged(
    disk: &dyn Disk,
    path: &Path,
    policy: &mut RecoveryPolicy,
) -> Result<Directory> {
    let refusal = match inspect(disk, path) {
        Err(error) if matches!(error.kind(), ErrorKind::Damaged | ErrorKind::NotAStore) => error,
        inspected => return inspected,
    };
    if disk.kind(path).map_err(|e| Error::io("inspect", path, &e))? != Some(PathKind::Directory) {
        return Err(refusal);
    }
    let identity_path = path.join(names::IDENTITY);
    let bytes = read_file(disk, &identity_path, identity::LENGTH as u64)?;
    // A valid identity of a newer version, or with unknown features, is not damaged.
    let has_valid_checksum = bytes.as_ref().is_some_and(|bytes| identity::checksum_is_valid(bytes));
    let catalog = match catalog_file::load(disk, path)?.catalog {
        Some(catalog) if !has_valid_checksum => catalog,
        _ => return Err(refusal),
    };
    let identity = Identity::decode(&catalog.identity).ok();
    let Some(identity) = identity.filter(|identity| identity.log_kind() == LogKind::Commits) else {
        return Err(refusal);
    };
    let what = match bytes {
        Some(_) => "the identity cannot be read; the copy in the catalog is used",
        None => "the identity is missing; the copy in the catalog is used",
    };
    policy.report_recovered(Skipped::at(identity_path, 0, what));
    Ok(Directory::Store(Box::new(identity)))
}

/// The locks on the directory of a store and on its lock file.
#[derive(Debug)]
pub(super) struct StoreLock {
    /// `None` if a reader has found no lock file.
    _file: Option<Box<dyn Lock>>,
    /// `None` if the disk cannot lock a directory. The leader of a shared store also drops this lock when it
    /// is idle.
    pub(super) directory: Option<Box<dyn Lock>>,
}

impl Lock for StoreLock {}

/// Takes the lock of a store: exclusively for a writer, and shared for a reader. It never waits, and fails
/// with `ErrorKind::Locked` if another holder is in the way.
///
/// Some programs that copy a store skip the empty lock file, and administrators remove it as stale. So the
/// directory itself is locked too. The lock file excludes older versions of Pentad, which refuse a store
/// without it; a writer creates it again.
pub(crate) fn take_lock(disk: &dyn Disk, dir: &Path, mode: LockMode) -> Result<Box<dyn Lock>> {
    Ok(Box::new(take_both_locks(disk, dir, mode)?))
}

/// Like [`take_lock`], but returns the two locks separately.
pub(super) fn take_both_locks(disk: &dyn Disk, dir: &Path, mode: LockMode) -> Result<StoreLock> {
    // An attempt returns `Ok(None)` if somebody else holds the lock.
    let lock_or_error = |path: &Path, attempt: io::Result<Option<Box<dyn Lock>>>| match attempt {
        Ok(Some(lock)) => Ok(lock),
        Ok(None) => {
            let text =
                format!("{} is open in another process or by another handle; close it there", dir.display());
            Err(Error::new(ErrorKind::Locked, text))
        }
        Err(e) => Err(Error::io("lock", path, &e)),
    };
    let directory_lock = match disk.lock_dir(dir, mode) {
        Err(e) if e.kind() == io::ErrorKind::Unsupported => None,
        attempt => Some(lock_or_error(dir, attempt)?),
    };
    let path = dir.join(names::LOCK);
    let mut file_lock = match disk.lock(&path, mode) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => None,
        attempt => Some(lock_or_error(&path, attempt)?),
    };
    // Only a writer creates a missing lock file.
    if file_lock.is_none() && mode == LockMode::Exclusive {
        make_lock(disk, &path)?;
        file_lock = Some(lock_or_error(&path, disk.lock(&path, mode))?);
    }
    Ok(StoreLock { _file: file_lock, directory: directory_lock })
}

/// Opens the directory at `path`. Returns its canonical path, and an environment in which that path leads to
/// this directory even after a rename. New files there get the owner of the file named `marker`. See
/// [`Disk::hold`].
pub(crate) fn hold(environment: &Environment, path: &Path, marker: &str) -> Result<(PathBuf, Environment)> {
    let disk = &environment.disk;
    let dir = disk.canonicalize(path).map_err(|e| Error::io("resolve", path, &e))?;
    let held_disk = disk.hold(&dir, marker).map_err(|e| Error::io("open", &dir, &e))?;
    // A disk that cannot hold a directory goes on by path.
    let disk = held_disk.unwrap_or_else(|| disk.clone());
    Ok((dir, Environment { disk, ..environment.clone() }))
}

/// Checks that a copy of a store can be created at `to`, and returns the canonical parent directory of `to`.
///
/// `to` must not exist, and must not lie inside `source`, the directory that is copied. A refusal reads
/// "cannot `action` `to`: reason". For a path inside `source`, that reason is `inside_reason`.
pub(crate) fn free_parent(
    disk: &dyn Disk,
    to: &Path,
    action: &str,
    (source, inside_reason): (&Path, &str),
) -> Result<PathBuf> {
    let refused = |why: &str| {
        Err(Error::new(ErrorKind::InvalidInput, format!("cannot {action} {}: {why}", to.display())))
    };
    if disk.kind(to).map_err(|e| Error::io("inspect", to, &e))?.is_some() {
        return refused("the path already exists; name a new directory");
    }
    if to.file_name().is_none() {
        return refused("the path does not end in a name");
    }
    let parent = to.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if disk.kind(parent).map_err(|e| Error::io("inspect", parent, &e))?.is_none() {
        return refused("its parent directory does not exist");
    }
    let parent = disk.canonicalize(parent).map_err(|e| Error::io("resolve", parent, &e))?;
    if parent.starts_with(source) { refused(inside_reason) } else { Ok(parent) }
}

impl Options {
    /// Calls [`hold`], and returns the canonical path together with options that use the new environment.
    pub(crate) fn hold(&self, path: &Path, marker: &str) -> Result<(PathBuf, Self)> {
        let (dir, environment) = hold(&self.environment, path, marker)?;
        Ok((dir, Self { environment, ..self.clone() }))
    }
}
