//! `Mount`: presents an archive in a bucket to the engine as a directory of backups.
//!
//! The same code therefore takes, lists, removes and restores backups in directories and buckets. Paths below
//! the URL map to the archive, and all others to the real disk.
//!
//! Invariant: the changes of the engine become durable together, in [`Mount::publish`]. That call also
//! detects a second writer. So locks and syncs of directories are no-ops here.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pentad_engine::Options;
use pentad_engine::env::{Access, Disk, Environment, File, Lock, LockMode, Map, PathKind, RealDisk};
use pentad_object_backend::{self as object, Archive, ArchiveFile};

use super::open::options;
use crate::error::{Failure, Result};
use crate::output::warn;

/// The local disk, with an archive mounted at the path that equals its URL.
#[derive(Clone, Debug)]
pub(crate) struct Mount {
    root: PathBuf,
    archive: Archive,
    /// The disk for all other paths.
    local: Arc<dyn Disk>,
}

impl Mount {
    /// Opens the archive at `url`.
    pub(crate) fn open(url: &str, create: bool) -> Result<Self> {
        let archive = options(url)?.create(create).open_archive(url).map_err(|error| match error.kind() {
            object::ErrorKind::StoreNotFound => Failure::Refused(format!("there are no backups at {url}")),
            object::ErrorKind::NotAStore => Failure::Refused(error.to_string()),
            _ => error.into(),
        })?;
        Ok(Self { root: url.into(), archive, local: Arc::new(RealDisk) })
    }

    /// Makes the engine use this disk.
    pub(crate) fn attach(&self, options: Options) -> Options {
        options.environment(Environment { disk: Arc::new(self.clone()), ..Environment::real() })
    }

    /// Makes the changes durable, and frees the space of removed files.
    pub(crate) fn publish(&self) -> Result<()> {
        self.archive.publish()?;
        if let Err(error) = self.archive.remove_unused() {
            warn(&format!("unused objects stay until the next backup: {error}"));
        }
        Ok(())
    }

    /// Prepares for the rounds of a continuous backup.
    pub(crate) fn make_continuous(&self) {
        self.archive.make_continuous();
    }

    /// Makes the changes durable, without a listing.
    pub(crate) fn publish_round(&self) -> Result<()> {
        Ok(self.archive.publish_unlisted()?)
    }

    /// The name of `path` in the archive; `None` if it is on the real disk.
    fn name(&self, path: &Path) -> Option<String> {
        Some(path.strip_prefix(&self.root).ok()?.to_str()?.replace(std::path::MAIN_SEPARATOR, "/"))
    }

    fn file(&self, name: &str) -> io::Result<ArchiveFile> {
        self.archive.file(name).ok_or_else(|| ErrorKind::NotFound.into())
    }
}

impl Disk for Mount {
    fn hold(&self, dir: &Path, marker: &str) -> io::Result<Option<Arc<dyn Disk>>> {
        let held = if self.name(dir).is_some() { None } else { self.local.hold(dir, marker)? };
        Ok(held.map(|local| Arc::new(Self { local, ..self.clone() }) as Arc<dyn Disk>))
    }

    #[cfg(unix)]
    fn descriptor(&self, dir: &Path) -> Option<BorrowedFd<'_>> {
        self.local.descriptor(dir)
    }

    fn lock_dir(&self, dir: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        self.local.lock_dir(dir, mode)
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        let Some(name) = &self.name(path) else { return self.local.kind(path) };
        if name.is_empty() || !self.list(path)?.is_empty() {
            return Ok(Some(PathKind::Directory));
        }
        Ok(self.archive.file(name).map(|_| PathKind::File))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let Some(dir) = &self.name(dir) else { return self.local.list(dir) };
        let child = |name: &String| Some(Path::new(name).strip_prefix(dir).ok()?.iter().next()?.to_owned());
        let children: BTreeSet<_> = self.archive.names().iter().filter_map(child).collect();
        Ok(children.into_iter().collect())
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        if self.name(path).is_some() { Ok(path.to_owned()) } else { self.local.canonicalize(path) }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        if self.name(dir).is_some() { Ok(()) } else { self.local.create_dir(dir) }
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let Some(name) = &self.name(path) else { return self.local.open(path, access) };
        let file = match access {
            Access::CreateNew if self.archive.file(name).is_some() => {
                return Err(ErrorKind::AlreadyExists.into());
            }
            Access::CreateNew => self.archive.create(name)?,
            Access::Read | Access::Write => self.file(name)?,
        };
        Ok(Box::new(MountedFile(Mutex::new(file))))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.name(from).or(self.name(to)).is_none() {
            return self.local.rename(from, to);
        }
        self.link(from, to)?;
        self.remove_file(from)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        match &(self.name(from), self.name(to)) {
            (None, None) => self.local.link(from, to),
            (Some(from), Some(to)) => Ok(self.file(from)?.link(to)?),
            _ => Err(ErrorKind::CrossesDevices.into()),
        }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let Some(name) = &self.name(path) else { return self.local.remove_file(path) };
        if self.archive.remove(name) { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        if self.name(dir).is_some() { Ok(()) } else { self.local.remove_dir(dir) }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        // The engine also syncs the directory around a new repository.
        let is_mounted = self.name(dir).is_some() || self.root.parent() == Some(dir);
        if is_mounted { Ok(()) } else { self.local.sync_dir(dir) }
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        if self.name(dir).is_some() { Ok(None) } else { self.local.free_bytes(dir) }
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        if self.name(path).is_some() { Ok(Some(Box::new(NoLock))) } else { self.local.lock(path, mode) }
    }
}

#[derive(Debug)]
struct NoLock;

impl Lock for NoLock {}

#[derive(Debug)]
struct MountedFile(Mutex<ArchiveFile>);

impl MountedFile {
    fn file(&self) -> MutexGuard<'_, ArchiveFile> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl File for MountedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        Ok(self.file().read_at(buffer, offset)?)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let mut file = self.file();
        // A backup continues a segment after the last byte that another backup needs. Further bytes
        // belong to a removed backup.
        if offset != file.length() {
            file.truncate(offset)?;
        }
        Ok(file.append(buffer)?)
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        Ok(self.file().truncate(length)?)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file().length())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(self.file().flush()?)
    }

    fn map(&self, _: u64) -> io::Result<Map> {
        Err(ErrorKind::Unsupported.into())
    }
}
