//! The directory of a store: identifies its contents, locks it, and keeps it open across renames. Also checks
//! the target of a copy.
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

/// Identifies the contents of `path`. Everything but a store of a known version is an error that says what it
/// is.
pub(crate) fn inspect(disk: &dyn Disk, path: &Path) -> Result<Directory> {
    inspect_for(disk, path, LogKind::Commits)
}

/// Identifies the contents of `path`, where the caller expects the `wanted` kind of log: a store or a record log. The
/// other kind is an error.
pub(crate) fn inspect_for(disk: &dyn Disk, path: &Path, wanted: LogKind) -> Result<Directory> {
    let name = wanted.name();
    let text = |what: &str| format!("{} is not a Pentad {name}: {what}", path.display());
    let not_a_store = |what: &str| Err(Error::new(ErrorKind::NotAStore, text(what)));
    let newer = |what: &str| Err(Error::newer_format(text(what)));
    match disk.kind(path).map_err(|e| Error::io("inspect", path, &e))? {
        None => return Ok(Directory::Missing),
        Some(PathKind::Directory) => {}
        Some(PathKind::File) => return not_a_store(&format!("it is a file; a {name} is a directory")),
        Some(PathKind::Other) => return not_a_store("it is neither a file nor a directory"),
    }
    let identity_path = path.join(names::IDENTITY);
    if let Some(bytes) = read_file(disk, &identity_path, identity::LENGTH as u64)? {
        return match Identity::decode(&bytes) {
            Ok(identity) if identity.log_kind() == wanted => Ok(Directory::Store(Box::new(identity))),
            Ok(_) if wanted == LogKind::Commits => {
                not_a_store("it holds the record log of a node of a cluster; only that node opens it")
            }
            Ok(_) => not_a_store("it is a store"),
            Err(IdentityFault::Foreign) => not_a_store("its `identity` file was written by another program"),
            Err(IdentityFault::Version(version)) => newer(&format!(
                "its format version is {version} and this program reads versions up to {}",
                FormatVersion::NEWEST.number()
            )),
            Err(IdentityFault::Features(bits)) => {
                newer(&format!("it uses features that this program does not know (bits {bits:#x})"))
            }
            Err(IdentityFault::Damaged) => {
                Err(Error::damaged(&identity_path, 0, "the identity fails its checksum"))
            }
        };
    }
    let names: Vec<String> = disk
        .list(path)
        .map_err(|e| Error::io("list", path, &e))?
        .into_iter()
        .filter(|name| !is_incidental(name))
        .map(|name| name.to_string_lossy().into_owned())
        .collect();
    if names.is_empty() {
        return Ok(Directory::Empty);
    }
    if let Some(foreign) = names.iter().find(|name| !names::is_known(name)) {
        let is_node = ["node", "groups"].iter().all(|wanted| names.iter().any(|name| name == wanted));
        let advice = if is_node { "; it is a node, so connect to its cluster" } else { "" };
        return not_a_store(&format!(
            "the directory holds other things, such as {}{advice}",
            crate::escape_key(foreign.as_bytes())
        ));
    }
    match read_file(disk, &path.join(names::CREATING), MAGIC.len() as u64)? {
        Some(bytes) if bytes == MAGIC => Ok(Directory::Empty),
        // After a crash the file may exist without its contents. In that case nothing else had been created.
        Some(bytes) if names.len() == 1 && bytes.len() <= MAGIC.len() && is_zero(&bytes) => {
            Ok(Directory::Empty)
        }
        Some(_) => not_a_store("its `creating` file was written by another program"),
        None => not_a_store("it has no `identity` file"),
    }
}

/// Like [`inspect`], but if the identity is unreadable, uses its copy in a catalog.
pub(crate) fn inspect_damaged(
    disk: &dyn Disk,
    path: &Path,
    policy: &mut RecoveryPolicy,
) -> Result<Directory> {
    let refusal = match inspect(disk, path) {
        Err(error) if matches!(error.kind(), ErrorKind::Damaged | ErrorKind::NotAStore) => error,
        known => return known,
    };
    if disk.kind(path).map_err(|e| Error::io("inspect", path, &e))? != Some(PathKind::Directory) {
        return Err(refusal);
    }
    let identity_path = path.join(names::IDENTITY);
    let bytes = read_file(disk, &identity_path, identity::LENGTH as u64)?;
    // A valid identity of a newer version, or with unknown features, is not damaged.
    let is_whole = bytes.as_ref().is_some_and(|bytes| identity::checksum_is_valid(bytes));
    let catalog = match catalog_file::load(disk, path)?.catalog {
        Some(catalog) if !is_whole => catalog,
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
    _file: Option<Box<dyn Lock>>,
    pub(super) directory: Option<Box<dyn Lock>>,
}

impl Lock for StoreLock {}

/// Takes the lock of a store.
///
/// Some programs that copy a store skip the empty lock file, and administrators remove it as stale. So the
/// directory itself is locked too. The lock file excludes older versions of Pentad, which refuse a store
/// without it; a writer creates it again.
pub(crate) fn take_lock(disk: &dyn Disk, dir: &Path, mode: LockMode) -> Result<Box<dyn Lock>> {
    Ok(Box::new(take_both_locks(disk, dir, mode)?))
}

pub(super) fn take_both_locks(disk: &dyn Disk, dir: &Path, mode: LockMode) -> Result<StoreLock> {
    let take = |path: &Path, taken: io::Result<Option<Box<dyn Lock>>>, tolerated| match taken {
        Ok(Some(lock)) => Ok(Some(lock)),
        Ok(None) => {
            let text =
                format!("{} is open in another process or by another handle; close it there", dir.display());
            Err(Error::new(ErrorKind::Locked, text))
        }
        Err(e) if Some(e.kind()) == tolerated => Ok(None),
        Err(e) => Err(Error::io("lock", path, &e)),
    };
    let directory_lock = take(dir, disk.lock_dir(dir, mode), Some(io::ErrorKind::Unsupported))?;
    let path = dir.join(names::LOCK);
    let mut file_lock = take(&path, disk.lock(&path, mode), Some(io::ErrorKind::NotFound))?;
    if file_lock.is_none() && mode == LockMode::Exclusive {
        make_lock(disk, &path)?;
        file_lock = take(&path, disk.lock(&path, mode), None)?;
    }
    Ok(StoreLock { _file: file_lock, directory: directory_lock })
}

/// Opens the directory at `path`. Returns its canonical path, and an environment in which that path always
/// leads to this directory; see [`Disk::hold`].
pub(crate) fn hold(environment: &Environment, path: &Path, marker: &str) -> Result<(PathBuf, Environment)> {
    let disk = &environment.disk;
    let dir = disk.canonicalize(path).map_err(|e| Error::io("resolve", path, &e))?;
    let held = disk.hold(&dir, marker).map_err(|e| Error::io("open", &dir, &e))?;
    Ok((dir, Environment { disk: held.unwrap_or_else(|| disk.clone()), ..environment.clone() }))
}

/// The parent directory of `to`, after checking that a copy of a store can be created at `to`. `source` is the
/// directory that is copied, and `inside_reason` is the reason for refusing a path inside it.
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
    /// Opens the directory at `path`. Returns its canonical path, and options whose disk stays with it.
    pub(crate) fn hold(&self, path: &Path, marker: &str) -> Result<(PathBuf, Self)> {
        let (dir, environment) = hold(&self.environment, path, marker)?;
        Ok((dir, Self { environment, ..self.clone() }))
    }
}
