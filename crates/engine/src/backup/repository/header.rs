//! Recognizes and creates a repository.
//!
//! The file `repository`, the header, names the *owner*: a store or a cluster. If it is lost or damaged, the
//! other files name the owner.
//!
//! Invariant: a directory that has a header has durable names for itself and for `segments`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::path::Path;

use super::{newer, read_manifest};
use crate::backup::fork::timelines::Timelines;
use crate::backup::segment_check::CheckError;
use crate::env::{Access, Disk, PathKind, is_incidental, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{
    BackupFault, Manifest, Owner, REPOSITORY_LENGTH, decode_repository, encode_repository,
};
use crate::format::identity::Identity;
use crate::format::names;
use crate::log::catalog_file::write_file;
use crate::log::create::sync_name;
use crate::log::directory::{Directory, inspect};

/// The contents of the path of a repository.
pub(super) enum Contents {
    /// The path does not exist.
    Nothing,
    /// A directory that has at most the leftovers of an interrupted creation.
    Empty,
    Repository(Owner),
}

/// Identifies the contents of `dir`. Everything but a repository or an empty directory is an error that says
/// what it is.
pub(super) fn identify(disk: &dyn Disk, dir: &Path) -> Result<Contents> {
    let refused = |what: &str| Err(not_backups(dir, what));
    match disk.kind(dir).map_err(|e| Error::io("look at", dir, &e))? {
        None => return Ok(Contents::Nothing),
        Some(PathKind::Directory) => {}
        Some(PathKind::File | PathKind::Other) => return refused("it is a file"),
    }
    let error = match read_header(disk, dir) {
        Ok(owner) => return Ok(Contents::Repository(owner)),
        Err(error) => error,
    };
    // The directory has no valid header. It may be a repository that has lost it, a store, or something else.
    if is_loss(&error)
        && let Some(owner) = owner_by_manifests(disk, dir)
    {
        return Ok(Contents::Repository(owner));
    }
    if error.kind() != ErrorKind::StoreNotFound {
        return Err(error);
    }
    if let Ok(Directory::Store(_)) = inspect(disk, dir) {
        return refused("it is a store");
    }
    let file_names = disk.list(dir).map_err(|e| Error::io("list", dir, &e))?;
    // An interrupted creation leaves these names.
    let is_ours = |name: &OsStr| name == names::BACKED_UP || name == names::REPOSITORY_NEW;
    match file_names.iter().find(|name| !is_ours(name) && !is_incidental(name)) {
        None => Ok(Contents::Empty),
        Some(_) => refused("it holds other things"),
    }
}

/// The error for a repository that belongs to `found`, and not to `expected`.
pub(super) fn wrong_owner(dir: &Path, found: Owner, expected: Owner) -> Error {
    let other = match found {
        Owner::Store(_) => "another store",
        Owner::Cluster(_) => "another cluster",
    };
    let mut text = format!("{} holds the backups of {other}; name another directory", dir.display());
    if std::mem::discriminant(&found) != std::mem::discriminant(&expected) {
        text.push_str(" (a cluster shares none with a store, even if it has grown from that store)");
    }
    Error::new(ErrorKind::InvalidInput, text)
}

fn not_backups(dir: &Path, what: &str) -> Error {
    Error::new(ErrorKind::NotAStore, format!("{} is not a directory of backups: {what}", dir.display()))
}

/// The owner that the file `repository` names.
pub(super) fn read_header(disk: &dyn Disk, dir: &Path) -> Result<Owner> {
    let path = dir.join(names::REPOSITORY);
    let file = match disk.open(&path, Access::Read) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Err(Error::new(ErrorKind::StoreNotFound, format!("{} is missing", path.display())));
        }
        opened => opened.map_err(|e| Error::io("read", &path, &e))?,
    };
    // One byte more than a header, so that a longer file fails to decode.
    let mut bytes = [0; REPOSITORY_LENGTH + 1];
    let length =
        file.read_full_at(&mut bytes, 0).map_err(|e| CheckError::of_read(&path, 0, &e).into_error())?;
    decode_repository(&bytes[..length]).map_err(|fault| match fault {
        BackupFault::Version(version) => newer(&path, version),
        // Beside our own manifests, a header without our magic is damaged, and not foreign.
        BackupFault::Foreign if owner_by_manifests(disk, dir).is_none() => {
            not_backups(dir, "its `repository` file was written by another program")
        }
        BackupFault::Foreign | BackupFault::Damaged => {
            Error::damaged(&path, 0, "the header of the repository fails its checksum")
        }
    })
}

/// Whether an error of `read_header` means that the header is missing or damaged.
pub(super) fn is_loss(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::StoreNotFound | ErrorKind::Damaged)
}

/// The owner according to the files other than the header; `None` if none of them can be read.
///
/// A cluster leaves timeline files, whose names have its id. Without them, the newest readable manifest names
/// a store. Version 0.1.1 wrote no timelines, so its backups of a cluster count as those of a replica.
pub(super) fn owner_by_manifests(disk: &dyn Disk, dir: &Path) -> Option<Owner> {
    let file_names =
        BTreeSet::from_iter(disk.list(dir).ok()?.into_iter().filter_map(|name| name.into_string().ok()));
    if let Some(id) = Timelines::among(&file_names).first_cluster() {
        return Some(Owner::Cluster(id));
    }
    file_names.iter().rev().filter(|name| names::parse_backup(name).is_some()).find_map(|name| {
        let file = disk.open(&dir.join(name), Access::Read).ok()?;
        let bytes = read_manifest(&*file).ok()?;
        let manifest = Manifest::decode(&bytes).ok()?;
        let identity = Identity::decode(&manifest.catalog.identity).ok()?;
        Some(Owner::Store(identity.store_id))
    })
}

/// Creates a repository in `dir`, or writes its lost header again. The header is written last, so a directory
/// that has one is complete.
pub(super) fn create(disk: &dyn Disk, dir: &Path, owner: Owner) -> Result<()> {
    // The user or an interrupted creation may have made the directories, and not synced their names.
    sync_name(disk, dir)?;
    let segments = dir.join(names::BACKED_UP);
    match disk.create_dir(&segments) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(Error::io("create", &segments, &e)),
        _ => {}
    }
    let sync = || uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e));
    sync().inspect_err(|_| remove_if_empty(disk, &segments))?;
    let temporary = dir.join(names::REPOSITORY_NEW);
    write_file(disk, &temporary, &encode_repository(owner))?;
    let path = dir.join(names::REPOSITORY);
    disk.rename(&temporary, &path).map_err(|e| Error::io("write", &path, &e))?;
    sync()
}

/// Creates a directory, and makes its name durable.
pub(super) fn create_dir_durably(disk: &dyn Disk, dir: &Path) -> Result<()> {
    disk.create_dir(dir).map_err(|e| Error::io("create", dir, &e))?;
    sync_name(disk, dir).inspect_err(|_| remove_if_empty(disk, dir))
}

/// Removes a new directory after the sync of its name has failed. No later sync would cover that name, so the next
/// attempt must create it again.
fn remove_if_empty(disk: &dyn Disk, dir: &Path) {
    // The caller reports the failed sync. A directory with files stays, and its name is durable already.
    drop(disk.remove_dir(dir));
}
