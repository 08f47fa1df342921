//! Work on the files of a closed store: their truncation, and their move into a node by `pentad-cluster-backend`.
//!
//! Invariant: while a [`ClosedStore`] lives, no handle has the store open, and none can open it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::catalog_file;
use super::create::{Plan, find_or_create, make_lock};
use super::directory::{hold, ownership, take_lock};
use super::head::Flag;
use super::publisher::WriterLock;
use crate::env::{Access, Disk, Environment, Fence, LockMode, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::Catalog;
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
        let plan = Plan { kind: LogKind::Commits, alignment: Default::default() };
        find_or_create(environment, path, plan, false)?;
        let (dir, environment) = hold(environment, path, names::IDENTITY)?;
        let already_open = |purpose| {
            let text = format!(
                "{} is open {purpose}in another process or by another handle; close it there",
                dir.display()
            );
            Error::new(ErrorKind::Locked, text)
        };
        let lock = WriterLock::take(&environment.disk, &dir, false)
            .map_err(|error| if error.kind() == ErrorKind::Locked { already_open("") } else { error })?;
        if let Some(publisher) = &lock.publisher {
            // Later readers wait while this flag is raised.
            publisher.flags.raise(Flag::Changing)?;
            if publisher.flags.is_raised(Flag::Reader)? {
                return Err(already_open("for reading "));
            }
        }
        ownership::take(&environment, &dir, &Fence::new(&dir))?;
        // The last holder of the lock may have moved the store.
        find_or_create(&environment, &dir, plan, false)?;
        Ok(Self { dir, environment, _lock: lock })
    }

    /// Fills the empty directory `to` durably with hard links. Only one of the two stores may be opened afterwards.
    ///
    /// # Errors
    ///
    /// If the file system has no hard links, or cannot write.
    pub fn link_into(&self, to: &Path) -> Result<()> {
        let disk = &*self.environment.disk;
        let has_data = |name: &str| {
            names::is_known(name) && ![names::LOCK, names::HEAD, names::WRITER, names::SOCKET].contains(&name)
        };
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

/// Before an open: truncates the segments that a killed writer has sealed while they were mapped. The caller
/// holds the lock.
pub(crate) fn trim_sealed(disk: &dyn Disk, dir: &Path) -> Result<()> {
    if disk.truncates_mapped_files() {
        return Ok(());
    }
    match catalog_file::load(disk, dir)?.catalog {
        Some(catalog) if !catalog.closed => trim(disk, dir, &catalog),
        _ => Ok(()),
    }
}

/// Truncates the segments that were mapped until the close. A segment that a living value still maps keeps its
/// length.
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
        trim(disk, dir, &catalog)?;
    }
    // This also ends the removals that had to wait for the maps.
    uninterrupted(|| disk.sync_dir(dir)).map_err(|e| Error::io("sync the directory", dir, &e))
}

fn trim(disk: &dyn Disk, dir: &Path, catalog: &Catalog) -> Result<()> {
    for record in catalog.of_kind(SegmentKind::Log).filter(|record| catalog.closed || record.sealed.is_some())
    {
        let path = dir.join(names::segment(record.id, record.kind));
        let end = record.sealed.map_or(catalog.active_end, |sealed| sealed.length);
        let trim = || {
            let file = disk.open(&path, Access::Read)?;
            let mut header = [0; segment_header::BYTES];
            // The open reports a missing or exchanged file, and must leave it as it is.
            if file.length()? > end
                && file.read_full_at(&mut header, 0)? == header.len()
                && SegmentHeader::decode(&header).is_some_and(|header| header.nonce == record.nonce)
                // A program that reads the file may forbid writes. The next close then frees the space.
                && let Ok(writable) = disk.open(&path, Access::Write)
            {
                writable.trim(end)?;
            }
            Ok(())
        };
        match uninterrupted(trim) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            trimmed => trimmed.map_err(|e| Error::io("truncate the unwritten end of", &path, &e))?,
        }
    }
    Ok(())
}
