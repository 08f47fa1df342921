//! `Destination`: the place of a restored store, a new directory or an empty one such as a mount point.
//!
//! A restore calls `prepare`, builds the store in a staging directory, and then calls `commit` or `discard`.
//!
//! - For a new directory, the staging directory is a sibling, and one rename commits it.
//! - An existing directory has the staging directory inside. The commit moves the files *up* one by one. The
//!   identity file moves last, because that file makes a directory a store. If a restore is interrupted
//!   there, the next restore removes its files.
//!
//! Invariant: no program takes the destination for a store before the last rename. Neither does the
//! destination look empty while it has files.

use std::cell::Cell;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::repository::Backups;
use super::transfer::remove_if_present;
use crate::env::{Lock, LockMode, PathKind, is_incidental};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::log::create::{sync_name, sync_new_name};
use crate::log::directory::free_parent;

const AMONG_BACKUPS: &str = "it is among the backups, which are not written to";

pub(super) struct Destination {
    /// The repository, with a disk that gives new files to the owner of an existing destination.
    pub(super) backups: Backups,
    /// The empty directory in which to make the store.
    pub(super) staging: PathBuf,
    to: PathBuf,
    /// Whether `to` was a directory before the restore.
    existed: bool,
    /// Whether files have begun to move up. Until then, a file beside the staging directory belongs to
    /// another program, and must not be removed.
    has_moved_files: Cell<bool>,
    /// Keeps other restores out of an existing directory, if the disk has locks on directories.
    _lock: Option<Box<dyn Lock>>,
}

impl Destination {
    /// Checks `to`, and creates the staging directory.
    pub(super) fn prepare(backups: &Backups, to: &Path) -> Result<Self> {
        let destination = match backups.disk().kind(to).map_err(|e| Error::io("inspect", to, &e))? {
            Some(PathKind::Directory) => Self::existing_directory(backups, to)?,
            _ => Self::new_directory(backups, to)?,
        };
        let staging = &destination.staging;
        destination.backups.disk().create_dir(staging).map_err(|e| Error::io("create", staging, &e))?;
        Ok(destination)
    }

    /// A destination that does not exist yet. Its staging directory gets a random name beside it.
    fn new_directory(backups: &Backups, to: &Path) -> Result<Self> {
        let parent = free_parent(backups.disk(), to, "restore to", (&backups.dir, AMONG_BACKUPS))?;
        let mut suffix = [0; 8];
        let random = &backups.options.environment.random;
        random.fill(&mut suffix).map_err(|e| Error::io("draw a name for", to, &e))?;
        let staging = parent.join(format!("{}{:016x}", names::RESTORING_SIBLING, u64::from_le_bytes(suffix)));
        Ok(Self {
            backups: backups.duplicate(),
            staging,
            to: to.to_owned(),
            existed: false,
            has_moved_files: Cell::new(false),
            _lock: None,
        })
    }

    /// Locks an existing directory, and removes the files of an interrupted restore from it.
    fn existing_directory(backups: &Backups, path: &Path) -> Result<Self> {
        let (to, options) = backups.options.hold(path, names::IDENTITY)?;
        if to.starts_with(&backups.dir) {
            return Err(refusal(path, AMONG_BACKUPS));
        }
        let backups = Backups { options, ..backups.duplicate() };
        // This first look only refuses a directory with other contents, so that the lock of a store is never
        // touched. The answer counts only under the lock.
        has_interrupted_restore(&backups, &to)?;
        let lock = lock_destination(&backups, &to)?;
        let is_interrupted = has_interrupted_restore(&backups, &to)?;
        // Without a lock, a running restore looks like an interrupted one.
        if is_interrupted && lock.is_none() {
            return Err(refusal(
                path,
                "another restore has begun there; empty the directory if it has ended",
            ));
        }
        let destination = Self {
            backups,
            staging: to.join(names::RESTORING),
            to,
            existed: true,
            has_moved_files: Cell::new(is_interrupted),
            _lock: lock,
        };
        if is_interrupted {
            destination.discard()?;
        }
        Ok(destination)
    }

    /// Moves the verified store into place, durably.
    pub(super) fn commit(&self) -> Result<()> {
        if self.existed {
            return self.move_files_up();
        }
        self.rename(&self.staging, &self.to)?;
        let parent = self.staging.parent().expect("the staging directory is a sibling");
        sync_new_name(self.backups.disk(), parent, &self.staging, &self.to)
    }

    /// Moves the files from the staging directory into the existing directory around it.
    fn move_files_up(&self) -> Result<()> {
        let disk = self.backups.disk();
        // A program may have created a store just before the staging directory appeared.
        if contents(&self.backups, &self.to)? != [names::RESTORING] {
            return Err(refusal(&self.to, "another program has written there meanwhile"));
        }
        // After a crash, the staging directory shows that the moved files belong to a restore. So its name
        // must be durable first.
        self.backups.sync_dir(&self.to)?;
        self.has_moved_files.set(true);
        for name in self.backups.names_in(&self.staging)?.iter().filter(|name| *name != names::IDENTITY) {
            self.rename(&self.staging.join(name), &self.to.join(name))?;
        }
        self.backups.sync_dir(&self.staging)?;
        self.backups.sync_dir(&self.to)?;

        // All other files are durably in place, so the identity may follow.
        self.rename(&self.staging.join(names::IDENTITY), &self.to.join(names::IDENTITY))?;
        self.backups.sync_dir(&self.staging)?;
        self.backups.sync_dir(&self.to)?;

        disk.remove_dir(&self.staging).map_err(|e| Error::io("remove", &self.staging, &e))?;
        sync_name(disk, &self.to)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.backups.disk().rename(from, to).map_err(|e| Error::io("move the new store to", to, &e))
    }

    /// Removes an unfinished store.
    pub(super) fn discard(&self) -> Result<()> {
        let disk = self.backups.disk();
        if disk.kind(&self.staging).map_err(|e| Error::io("inspect", &self.staging, &e))?.is_none() {
            return Ok(());
        }
        let had_moved_files = self.has_moved_files.replace(false);
        if had_moved_files {
            self.remove_moved_files()?;
        }
        self.empty_staging()?;
        disk.remove_dir(&self.staging).map_err(|e| Error::io("remove", &self.staging, &e))
    }

    pub(super) fn empty_staging(&self) -> Result<()> {
        for name in self.backups.names_in(&self.staging)? {
            remove_if_present(self.backups.disk(), &self.staging.join(name))?;
        }
        Ok(())
    }

    /// Removes the files that have moved up. It removes nothing if the directory has an identity, and so is a
    /// complete store, or if it has a file that no restore makes.
    fn remove_moved_files(&self) -> Result<()> {
        let found = contents(&self.backups, &self.to)?;
        if !found.iter().all(is_of_restore) {
            return Ok(());
        }
        for name in found.iter().filter(|name| *name != names::RESTORING) {
            remove_if_present(self.backups.disk(), &self.to.join(name))?;
        }
        self.backups.sync_dir(&self.to)
    }
}

/// Locks `dir` without waiting. Returns `None` if the disk has no locks on directories.
fn lock_destination(backups: &Backups, dir: &Path) -> Result<Option<Box<dyn Lock>>> {
    match backups.disk().lock_dir(dir, LockMode::Exclusive) {
        Ok(Some(lock)) => Ok(Some(lock)),
        Ok(None) => Err(Error::new(ErrorKind::Locked, format!("another process uses {}", dir.display()))),
        Err(e) if e.kind() == io::ErrorKind::Unsupported => Ok(None),
        Err(e) => Err(Error::io("lock", dir, &e)),
    }
}

/// Whether `dir` has the files of an interrupted restore. Fails if it has anything else.
fn has_interrupted_restore(backups: &Backups, dir: &Path) -> Result<bool> {
    let found = contents(backups, dir)?;
    if found.is_empty() {
        return Ok(false);
    }
    let kind_of = |path: &Path| backups.disk().kind(path).map_err(|e| Error::io("inspect", path, &e));
    let staging = dir.join(names::RESTORING);
    if found.iter().all(is_of_restore) && kind_of(&staging)? == Some(PathKind::Directory) {
        let resolved =
            backups.disk().canonicalize(&staging).map_err(|e| Error::io("resolve", &staging, &e))?;
        let is_symbolic_link = resolved != staging;
        // A restore moves files up only while the identity is still in the staging directory. Without that
        // identity, the files beside the staging directory belong to a store that has lost its own.
        let has_only_staging = found.len() == 1;
        let has_only_ours = has_only_staging || kind_of(&staging.join(names::IDENTITY))?.is_some();
        if !is_symbolic_link && has_only_ours {
            return Ok(true);
        }
    }
    Err(refusal(dir, "the path already exists and is not empty; name a new directory or an empty one"))
}

/// Whether an unfinished restore can have this name in its destination.
fn is_of_restore(name: &OsString) -> bool {
    let name = name.to_string_lossy();
    let is_moved_file = names::is_known(&name) && name != names::IDENTITY && name != names::CREATING;
    name == names::RESTORING || is_moved_file
}

/// The names in `dir`, except those that other software leaves in empty directories, such as `lost+found`.
fn contents(backups: &Backups, dir: &Path) -> Result<Vec<OsString>> {
    let mut file_names = backups.disk().list(dir).map_err(|e| Error::io("list", dir, &e))?;
    file_names.retain(|name| !is_incidental(name));
    Ok(file_names)
}

fn refusal(to: &Path, why: &str) -> Error {
    Error::new(ErrorKind::InvalidInput, format!("cannot restore to {}: {why}", to.display()))
}
