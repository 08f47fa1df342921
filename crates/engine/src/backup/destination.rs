//! `Destination`: the place of a restored store, a new directory or an empty one such as a mount point.
//!
//! The store is made in a staging directory. For a new directory that is a sibling, which is renamed. An existing
//! directory has the staging directory inside, and the files move up, the identity last.
//!
//! Invariant: no program takes the destination for a store before the last rename. Neither does the destination look
//! empty while it has files.

use std::cell::Cell;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use super::repository::Backups;
use super::transfer::remove_if_present;
use crate::env::{Lock, LockMode, PathKind, is_incidental};
use crate::error::{Error, ErrorKind, Result};
use crate::format::names;
use crate::log::create::sync_name;
use crate::log::directory::free_parent;

const AMONG_BACKUPS: &str = "it is among the backups, which are not written to";

pub(super) struct Destination {
    /// The repository, with a disk that gives new files to the owner of an existing destination.
    pub(super) backups: Backups,
    /// The empty directory in which to make the store.
    pub(super) staging: PathBuf,
    to: PathBuf,
    existed: bool,
    /// Whether files have begun to move up. Until then, any file beside the staging directory is someone else's.
    has_moved_files: Cell<bool>,
    _lock: Option<Box<dyn Lock>>,
}

impl Destination {
    /// Checks `to`, and creates the staging directory.
    pub(super) fn prepare(backups: &Backups, to: &Path) -> Result<Self> {
        let destination = match backups.disk().kind(to).map_err(|e| Error::io("inspect", to, &e))? {
            Some(PathKind::Directory) => Self::existing(backups, to)?,
            _ => Self::new(backups, to)?,
        };
        let staging = &destination.staging;
        destination.backups.disk().create_dir(staging).map_err(|e| Error::io("create", staging, &e))?;
        Ok(destination)
    }

    fn new(backups: &Backups, to: &Path) -> Result<Self> {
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

    fn existing(backups: &Backups, path: &Path) -> Result<Self> {
        let (to, options) = backups.options.hold(path, names::IDENTITY)?;
        if to.starts_with(&backups.dir) {
            return Err(refusal(path, AMONG_BACKUPS));
        }
        let backups = Backups { options, ..backups.duplicate() };
        // A store must be refused without a touch of its lock.
        has_interrupted_restore(&backups, &to)?;
        let lock = match backups.disk().lock_dir(&to, LockMode::Exclusive) {
            Ok(None) => {
                return Err(Error::new(ErrorKind::Locked, format!("another process uses {}", to.display())));
            }
            Ok(lock) => lock,
            Err(e) if e.kind() == io::ErrorKind::Unsupported => None,
            Err(e) => return Err(Error::io("lock", &to, &e)),
        };
        let is_interrupted = has_interrupted_restore(&backups, &to)?;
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
        let disk = self.backups.disk();
        let rename = |from: &Path, to: &Path| {
            disk.rename(from, to).map_err(|e| Error::io("move the new store to", to, &e))
        };
        if !self.existed {
            rename(&self.staging, &self.to)?;
            return self.backups.sync(self.staging.parent().expect("the staging directory is a sibling"));
        }
        // A program may have created a store just before the staging directory appeared.
        if contents(&self.backups, &self.to)? != [names::RESTORING] {
            return Err(refusal(&self.to, "another program has written there meanwhile"));
        }
        self.backups.sync(&self.to)?;
        self.has_moved_files.set(true);
        for name in self.backups.names_in(&self.staging)?.iter().filter(|name| *name != names::IDENTITY) {
            rename(&self.staging.join(name), &self.to.join(name))?;
        }
        self.backups.sync(&self.staging)?;
        self.backups.sync(&self.to)?;
        rename(&self.staging.join(names::IDENTITY), &self.to.join(names::IDENTITY))?;
        self.backups.sync(&self.staging)?;
        self.backups.sync(&self.to)?;
        disk.remove_dir(&self.staging).map_err(|e| Error::io("remove", &self.staging, &e))?;
        sync_name(disk, &self.to)
    }

    /// Removes an unfinished store.
    pub(super) fn discard(&self) -> Result<()> {
        let disk = self.backups.disk();
        if disk.kind(&self.staging).map_err(|e| Error::io("inspect", &self.staging, &e))?.is_none() {
            return Ok(());
        }
        if self.has_moved_files.replace(false) {
            let found = contents(&self.backups, &self.to)?;
            if found.iter().all(is_of_restore) {
                for name in found.iter().filter(|name| *name != names::RESTORING) {
                    remove_if_present(disk, &self.to.join(name))?;
                }
                self.backups.sync(&self.to)?;
            }
        }
        for name in self.backups.names_in(&self.staging)? {
            remove_if_present(disk, &self.staging.join(name))?;
        }
        disk.remove_dir(&self.staging).map_err(|e| Error::io("remove", &self.staging, &e))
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
        // Files move up only while the identity waits. Others belong to a store that has lost its identity.
        let has_only_ours = found.len() == 1 || kind_of(&staging.join(names::IDENTITY))?.is_some();
        if resolved == staging && has_only_ours {
            return Ok(true);
        }
    }
    Err(refusal(dir, "the path already exists and is not empty; name a new directory or an empty one"))
}

/// Whether an unfinished restore can have this name in its destination.
fn is_of_restore(name: &OsString) -> bool {
    let name = name.to_string_lossy();
    name == names::RESTORING || (names::is_known(&name) && name != names::IDENTITY && name != names::CREATING)
}

fn contents(backups: &Backups, dir: &Path) -> Result<Vec<OsString>> {
    let mut listed = backups.disk().list(dir).map_err(|e| Error::io("list", dir, &e))?;
    listed.retain(|name| !is_incidental(name));
    Ok(listed)
}

fn refusal(to: &Path, why: &str) -> Error {
    Error::new(ErrorKind::InvalidInput, format!("cannot restore to {}: {why}", to.display()))
}
