//! `Mount`: presents an archive to the engine as a directory of backups.
//!
//! The same code therefore takes, lists, removes and restores backups in directories and buckets. Paths below
//! the address map to the archive, and all others to the real disk.
//!
//! Invariant: the changes of the engine become durable together, in [`Target::publish`]. That call also
//! detects a second writer. So locks and syncs of directories are no-ops here.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pentad_engine::env::{Access, Disk, Environment, File, Lock, LockMode, Map, PathKind, RealDisk};
use pentad_keyspace::{self as keyspace, Address, Error, Result};
use pentad_object_backend::{self as object, Archive, ArchiveFile};

use super::target::{Purpose, Target};
use super::{real_path, url_of};
use crate::Options;

/// The engine records a finding by creating or removing a file with one of these suffixes.
const MARKERS: [&str; 3] = [".damaged", ".abandoned", ".new"];

/// Backups in a bucket, or encrypted ones in a directory.
pub(super) struct ArchiveTarget {
    path: PathBuf,
    options: pentad_engine::Options,
    archive: Archive,
    /// The markers of the published state.
    markers: Vec<String>,
    has_stale_leftovers: bool,
}

impl ArchiveTarget {
    pub(super) fn open(address: &Address, options: &Options, purpose: Purpose) -> Result<Self> {
        let url = url_of(address)?;
        let root = match address {
            Address::Directory(path) => real_path(path)?,
            _ => PathBuf::from(&url),
        };
        let may_create = matches!(purpose, Purpose::Single | Purpose::Continuous);
        let opened = options.bucket.clone().create(may_create).open_archive(&url);
        let archive = opened.map_err(|error| match error.kind() {
            object::ErrorKind::StoreNotFound => {
                let text = format!("there are no backups at {}", root.display());
                Error::new(keyspace::ErrorKind::StoreNotFound, text)
            }
            _ => classify(error),
        })?;
        match purpose {
            Purpose::Continuous => archive.make_continuous(),
            Purpose::Salvage => archive.salvage(),
            Purpose::Existing | Purpose::Single => {}
        }
        let mount = Mount { root: root.clone(), archive: archive.clone(), local: Arc::new(RealDisk) };
        let environment = Environment { disk: Arc::new(mount), ..Environment::real() };
        let options = options.of_backups().environment(environment);
        Ok(Self { path: root, options, markers: markers(&archive), archive, has_stale_leftovers: false })
    }
}

/// The names of the files in `archive` that end with one of the [`MARKERS`].
fn markers(archive: &Archive) -> Vec<String> {
    archive.names().into_iter().filter(|name| MARKERS.iter().any(|suffix| name.ends_with(suffix))).collect()
}

/// Whether all files that name the owner of the backups are lost. The engine would then take the backups for those of
/// another store.
fn has_lost_owner(archive: &Archive) -> bool {
    let mut names = archive.names();
    names.retain(|name| name == "repository" || name.ends_with(".backup"));
    !names.is_empty() && names.iter().all(|name| archive.file(name).is_some_and(|file| file.length() == 0))
}

impl Target for ArchiveTarget {
    fn path(&self) -> &Path {
        &self.path
    }

    fn options(&self) -> &pentad_engine::Options {
        &self.options
    }

    fn reload(&mut self) -> Result<Vec<String>> {
        self.has_stale_leftovers |= self.archive.are_leftovers_piling_up();
        let losses = self.archive.reload().map_err(classify)?;
        self.markers = markers(&self.archive);
        if has_lost_owner(&self.archive) {
            let text = format!(
                "{} has lost the objects with the records of all backups; bring them back, or use a new place",
                self.path.display()
            );
            return Err(Error::new(keyspace::ErrorKind::Damaged, text));
        }
        Ok(losses.iter().map(ToString::to_string).collect())
    }

    fn prepare_writes(&mut self) -> Result<()> {
        self.archive.check_writable().map_err(classify)?;
        if self.has_stale_leftovers {
            self.archive.remove_leftovers().map_err(classify)?;
            self.has_stale_leftovers = false;
        }
        Ok(())
    }

    fn publish(&mut self) -> Result<()> {
        self.archive.publish().map_err(classify)?;
        self.markers = markers(&self.archive);
        Ok(())
    }

    fn publish_removal(&mut self) -> Result<()> {
        self.archive.publish_removal().map_err(classify)?;
        self.markers = markers(&self.archive);
        Ok(())
    }

    fn publish_round(&mut self) -> Result<()> {
        self.archive.publish_unlisted().map_err(classify)?;
        self.markers = markers(&self.archive);
        Ok(())
    }

    fn publish_markers(&mut self) -> Result<()> {
        if markers(&self.archive) == self.markers {
            return Ok(());
        }
        match self.publish() {
            // A lost object needs no marker, because the next reload reports it.
            Err(error) if error.kind() == keyspace::ErrorKind::Damaged => Ok(()),
            published => published,
        }
    }

    fn remove_unused(&self) -> Result<()> {
        self.archive.remove_unused().map_err(classify)
    }

    fn remove_unused_now(&self) -> Result<()> {
        self.archive.remove_unused_now().map_err(classify)
    }
}

/// Converts an error, and distinguishes a full bucket and a refusal from an outage. It must search the message,
/// because the object store keeps only the text of the answer to a listing.
pub(super) fn classify(error: object::Error) -> Error {
    let text = error.to_string();
    let says = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    let kind = match error.kind() {
        object::ErrorKind::Fenced => keyspace::ErrorKind::Locked,
        kind if kind != object::ErrorKind::Unavailable => return error.into(),
        _ if says(&["QuotaExceeded", "507 Insufficient", "No space left", "quota exceeded"]) => {
            keyspace::ErrorKind::DiskFull
        }
        _ if says(&["401 Unauthorized", "403 Forbidden", "Permission denied"]) => {
            keyspace::ErrorKind::PermissionDenied
        }
        _ if says(&["400 Bad Request", "404 Not Found", "501 Not Implemented"]) => keyspace::ErrorKind::Io,
        // A local directory has no outages.
        _ if says(&["Generic directory error", "LocalFileSystem error", "cannot make "]) => {
            keyspace::ErrorKind::Io
        }
        _ => return error.into(),
    };
    Error::wrap(kind, error)
}

/// The local disk, with an archive mounted at its path, or at the path that equals its URL.
#[derive(Clone, Debug)]
struct Mount {
    root: PathBuf,
    archive: Archive,
    /// The disk for all other paths.
    local: Arc<dyn Disk>,
}

impl Mount {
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
        if self.name(dir).is_some() {
            Err(ErrorKind::Unsupported.into())
        } else {
            self.local.lock_dir(dir, mode)
        }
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
        // The engine also syncs the directory around a new repository, which a URL does not have.
        let is_around_url = self.root.is_relative() && self.root.parent() == Some(dir);
        let is_mounted = self.name(dir).is_some() || is_around_url;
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
        Ok(self.file().append_at(buffer, offset).map_err(classify)?)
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
        Ok(self.file().flush().map_err(classify)?)
    }

    fn map(&self, _: u64) -> io::Result<Map> {
        Err(ErrorKind::Unsupported.into())
    }
}
