//! Works on the files of a store that is not open. There are two separate jobs:
//!
//! - [`ClosedStore`] locks a store and hard-links its files into another directory. `pentad-cluster-backend`
//!   moves a store into a node in this way.
//! - [`trim_sealed`] and [`trim_after_close`] cut the preallocated, unwritten ends off the log segments. An
//!   open store usually does that itself, but some systems cannot truncate a mapped file. There it must
//!   happen before the open maps the files, or after the close.
//!
//! Invariant: while a [`ClosedStore`] lives, no handle has the store open, and none can open it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::catalog_file;
use super::create::{IfMissing, Plan, find_or_create, make_lock};
use super::directory::{hold, ownership, take_lock};
use super::head::Flag;
use super::publisher::{WriterKind, WriterLock};
use crate::env::{Access, Disk, Environment, LockMode, TakeoverGuard, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::identity::LogKind;
use crate::format::names;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind};

/// A store that is locked against writers and readers.
#[derive(Debug)]
pub struct ClosedStore {
    dir: PathBuf,
    environment: Environment,
    _lock: WriterLock,
}

impl ClosedStore {
    /// The file that makes a directory a store.
    pub const IDENTITY: &str = names::IDENTITY;

    /// Whether a store may have created a file with this name.
    pub fn owns(name: &OsStr) -> bool {
        name.to_str().is_some_and(|name| names::is_known(name) || name.starts_with(names::SPOOL))
    }

    /// Locks the store at `path`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Locked`] if the store is open. If `path` has no store, the same errors as for an open.
    pub fn lock(environment: &Environment, path: &Path) -> Result<Self> {
        check_is_store(environment, path)?;
        let (dir, environment) = hold(environment, path, names::IDENTITY)?;
        let already_open = |purpose| {
            let text = format!(
                "{} is open {purpose}in another process or by another handle; close it there",
                dir.display()
            );
            Error::new(ErrorKind::Locked, text)
        };
        let lock = match WriterLock::take(&environment.disk, &dir, WriterKind::Exclusive) {
            Err(error) if error.kind() == ErrorKind::Locked => return Err(already_open("")),
            taken => taken?,
        };
        if let Some(publisher) = &lock.publisher {
            // Readers that follow the log hold no lock, so only their flag shows them. Later readers wait
            // while `Changing` is raised.
            publisher.flags.raise(Flag::Changing)?;
            if publisher.flags.is_raised(Flag::Reader)? {
                return Err(already_open("for reading "));
            }
        }
        // Locks do not pass through a shared folder, so a writer on its other side must be stopped
        // separately.
        ownership::take(&environment, &dir, &TakeoverGuard::new(&dir))?;
        // The last holder of the lock may have moved the store.
        check_is_store(&environment, &dir)?;
        Ok(Self { dir, environment, _lock: lock })
    }

    /// Fills the empty directory `to` durably with hard links. Only one of the two stores may be opened
    /// afterwards.
    ///
    /// # Errors
    ///
    /// If the file system has no hard links, or cannot write.
    pub fn link_into(&self, to: &Path) -> Result<()> {
        let disk = &*self.environment.disk;
        let coordination_files = [names::LOCK, names::HEAD, names::WRITER, names::SOCKET];
        let has_data = |name: &str| names::is_known(name) && !coordination_files.contains(&name);
        for name in disk.list(&self.dir).map_err(|e| Error::io("list", &self.dir, &e))? {
            if name.to_str().is_some_and(has_data) {
                let from = self.dir.join(&name);
                disk.link(&from, &to.join(name))
                    .map_err(|e| Error::io("create a hard link to", &from, &e))?;
            }
        }
        make_lock(disk, &to.join(names::LOCK))?;
        uninterrupted(|| disk.sync_dir(to)).map_err(|e| Error::io("sync the directory", to, &e))
    }
}

/// Fails like an open if `path` has no store. Creates nothing.
fn check_is_store(environment: &Environment, path: &Path) -> Result<()> {
    let plan = Plan { kind: LogKind::Commits, alignment: Default::default() };
    find_or_create(environment, path, plan, IfMissing::Fail)?;
    Ok(())
}

/// Truncates the sealed log segments before an open, if the last writer did not close the store. That writer
/// could not truncate them while they were mapped. The caller holds the lock.
pub(crate) fn trim_sealed(disk: &dyn Disk, dir: &Path) -> Result<()> {
    if disk.truncates_mapped_files() {
        return Ok(());
    }
    match catalog_file::load(disk, dir)?.catalog {
        Some(catalog) if !catalog.closed => trim_log_segments(disk, dir, &catalog),
        _ => Ok(()),
    }
}

/// Truncates the segments that were mapped until the close. A segment that a living value still maps keeps
/// its length.
pub(crate) fn trim_after_close(disk: &dyn Disk, dir: &Path) -> Result<()> {
    if disk.truncates_mapped_files() {
        return Ok(());
    }
    // Another handle may have written since, so only the catalog under the lock counts.
    let _lock = match take_lock(disk, dir, LockMode::Exclusive) {
        Err(error) if error.kind() == ErrorKind::Locked => return Ok(()),
        lock => lock?,
    };
    if let Some(catalog) = catalog_file::load(disk, dir)?.catalog {
        trim_log_segments(disk, dir, &catalog)?;
    }
    // The sync also completes the removal of files that were still mapped when the store removed them.
    uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))
}

/// Truncates each log segment whose end the catalog records: the sealed ones, and after a clean close also
/// the active one.
fn trim_log_segments(disk: &dyn Disk, dir: &Path, catalog: &Catalog) -> Result<()> {
    for description in catalog.of_kind(SegmentKind::Log) {
        let end = match description.sealed {
            Some(sealed) => sealed.length,
            None if catalog.closed => catalog.active_end,
            None => continue,
        };
        let path = dir.join(names::segment(description.id, description.kind));
        match uninterrupted(|| trim_segment(disk, &path, description, end)) {
            // The open reports a missing file.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            trimmed => trimmed.map_err(|e| Error::io("truncate the unwritten end of", &path, &e))?,
        }
    }
    Ok(())
}

/// Truncates the file at `path` to `end`, if it is longer and is the segment that `description` describes.
fn trim_segment(
    disk: &dyn Disk,
    path: &Path,
    description: &SegmentDescription,
    end: u64,
) -> std::io::Result<()> {
    let file = disk.open(path, Access::Read)?;
    if file.length()? <= end {
        return Ok(());
    }
    let mut header_bytes = [0; segment_header::BYTES];
    if file.read_full_at(&mut header_bytes, 0)? != header_bytes.len() {
        return Ok(());
    }
    // The open reports a file that was exchanged, and must leave it as it is.
    if SegmentHeader::decode(&header_bytes).is_none_or(|header| header.nonce != description.nonce) {
        return Ok(());
    }
    // A program that reads the file may forbid writes. The next close then frees the space.
    if let Ok(writable) = disk.open(path, Access::Write) {
        writable.trim(end)?;
    }
    Ok(())
}
