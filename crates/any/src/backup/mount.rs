//! Keeps the backups of a directory or a cluster in a bucket, or encrypted in a directory.
//!
//! The engine can keep backups only in a directory. The object backend offers an archive, which stores named files
//! as objects, the *chunks*. Two types join these parts:
//!
//! - `Mount` is a `Disk` for the engine. Paths below the address of the backups map to the archive, and all
//!   others to the real disk. So the same code takes, lists, removes and restores backups everywhere.
//! - `ArchiveTarget` gives the engine that disk, and publishes the archive when its caller asks for that.
//!
//! # Lost chunks and failed attempts
//!
//! An *attempt* is one try at a backup or at a round of a continuous backup. It begins from the last
//! published index: `reload` drops the unpublished changes of a failed attempt.
//!
//! In an archive, a file seems to end before its first lost chunk, so the engine copies the file again. A
//! reload also lists the bucket, and finds the chunks that are missing or were written after their index. The
//! scrub, which rereads the backups, compares the hashes of the chunks.
//!
//! A failed attempt publishes nothing, unless the engine has changed its markers, which keep the next attempt from
//! building on a bad file. The next attempt computes the same names for the same chunks, and skips their upload. If
//! failed attempts have left more useless data than useful data, the next attempt first publishes an unchanged
//! index and deletes these *leftovers*.
//!
//! Invariant: the changes of the engine become durable together, in [`Target::publish`]. That call also
//! detects a second writer. So locks and syncs of directories are no-ops here.
//!
//! # The four ways to publish
//!
//! | method | use |
//! | --- | --- |
//! | `publish` | The general case. It also lists the bucket, to notice lost chunks. |
//! | `publish_round` | After a round of a continuous backup. It omits that listing. |
//! | `publish_removal` | After nothing but removals. It also works on a full disk. |
//! | `publish_markers` | After damage was found. It calls `publish`, but only if the markers have changed. |

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pentad_engine::env::{
    Access, Disk, Environment, File, Lock, LockMode, Map, PathKind, RealDisk, ScratchMap,
};
use pentad_keyspace::{self as keyspace, Address, Error, Result};
use pentad_object_backend::{Archive, ArchiveFile};

use super::target::{Purpose, Target};
use super::{real_path, url_of};
use crate::Options;

/// When the engine finds a bad file, it creates or removes a file with one of these suffixes.
const MARKER_SUFFIXES: [&str; 3] = [".damaged", ".abandoned", ".new"];

/// Backups in a bucket, or encrypted ones in a directory.
pub(super) struct ArchiveTarget {
    /// The path at which the engine sees the archive. For a bucket, this is its URL.
    path: PathBuf,
    /// The engine's options, with a `Mount` as their disk.
    options: pentad_engine::Options,
    archive: Archive,
    /// The names of the markers at the last publication or reload.
    published_markers: Vec<String>,
    /// Whether the next `prepare_writes` must delete the leftovers of failed attempts.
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
            keyspace::ErrorKind::StoreNotFound => {
                let text = format!("there are no backups at {}", root.display());
                Error::new(keyspace::ErrorKind::StoreNotFound, text)
            }
            _ => classify(error),
        })?;
        match purpose {
            // The archive then merges the short chunks of many small rounds.
            Purpose::Continuous => archive.make_continuous(),
            // Reads then return zeros for the damaged parts of encrypted chunks.
            Purpose::Salvage => archive.salvage(),
            Purpose::Existing | Purpose::Single => {}
        }
        let mount = Mount { root: root.clone(), archive: archive.clone(), local: Arc::new(RealDisk) };
        let environment = Environment { disk: Arc::new(mount), ..Environment::real() };
        let options = options.backup_engine_options().environment(environment);
        Ok(Self {
            path: root,
            options,
            published_markers: marker_names(&archive),
            archive,
            has_stale_leftovers: false,
        })
    }
}

/// The names of the files in `archive` that end with one of the [`MARKER_SUFFIXES`].
fn marker_names(archive: &Archive) -> Vec<String> {
    archive
        .names()
        .into_iter()
        .filter(|name| MARKER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)))
        .collect()
}

/// Whether all files that name the owner of the backups are lost: the header `repository`, and the record of
/// each backup. The engine would then take the backups for those of another store.
fn has_lost_owner(archive: &Archive) -> bool {
    let mut names = archive.names();
    names.retain(|name| name == "repository" || name.ends_with(".backup"));
    // A file whose first chunk is lost seems to be empty.
    let is_lost = |name: &String| archive.file(name).is_some_and(|file| file.length() == 0);
    !names.is_empty() && names.iter().all(is_lost)
}

impl Target for ArchiveTarget {
    fn path(&self) -> &Path {
        &self.path
    }

    fn options(&self) -> &pentad_engine::Options {
        &self.options
    }

    fn reload(&mut self) -> Result<Vec<String>> {
        // The test weighs the uploads of the attempt that has just ended, so it comes before the reload.
        self.has_stale_leftovers |= self.archive.are_leftovers_piling_up();
        let losses = self.archive.reload().map_err(classify)?;
        self.published_markers = marker_names(&self.archive);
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
        self.published_markers = marker_names(&self.archive);
        Ok(())
    }

    fn publish_removal(&mut self) -> Result<()> {
        self.archive.publish_removal().map_err(classify)?;
        self.published_markers = marker_names(&self.archive);
        Ok(())
    }

    fn publish_round(&mut self) -> Result<()> {
        // This saves the listing of the bucket. The next reload finds any missing object.
        self.archive.publish_unlisted().map_err(classify)?;
        self.published_markers = marker_names(&self.archive);
        Ok(())
    }

    fn publish_markers(&mut self) -> Result<()> {
        if marker_names(&self.archive) == self.published_markers {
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

/// Gives a full bucket and a refused request their own kinds. The object backend reports them as
/// `Unavailable`, like an outage.
pub(super) fn classify(error: Error) -> Error {
    if error.kind() == keyspace::ErrorKind::Unavailable
        && let Some(kind) = kind_in_message(&error.to_string())
    {
        return Error::wrap(kind, error);
    }
    error
}

/// The kind of failure that the `message` of an `Unavailable` error names; `None` for a real outage. Only the
/// message can tell, because the object store keeps only the text of the answer to a listing.
fn kind_in_message(message: &str) -> Option<keyspace::ErrorKind> {
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
    if mentions(&["QuotaExceeded", "507 Insufficient", "No space left", "quota exceeded"]) {
        return Some(keyspace::ErrorKind::DiskFull);
    }
    if mentions(&["401 Unauthorized", "403 Forbidden", "Permission denied"]) {
        return Some(keyspace::ErrorKind::PermissionDenied);
    }
    let is_rejected = mentions(&["400 Bad Request", "404 Not Found", "501 Not Implemented"]);
    // A local directory has no outages.
    let is_local = mentions(&["Generic directory error", "LocalFileSystem error", "cannot make "]);
    if is_rejected || is_local { Some(keyspace::ErrorKind::Io) } else { None }
}

/// The local disk, with an archive mounted at `root`. An archive has no directories, only file names with
/// slashes. So creating, removing or syncing a directory below `root` does nothing.
#[derive(Clone, Debug)]
struct Mount {
    /// The absolute directory of the archive, or the URL of its bucket. As a path, a URL is relative, which
    /// is how `sync_dir` recognizes it.
    root: PathBuf,
    archive: Archive,
    /// The disk for all other paths.
    local: Arc<dyn Disk>,
}

impl Mount {
    /// The name of `path` in the archive; `None` if it is on the real disk.
    fn name_in_archive(&self, path: &Path) -> Option<String> {
        let relative = path.strip_prefix(&self.root).ok()?.to_str()?;
        Some(relative.replace(std::path::MAIN_SEPARATOR, "/"))
    }

    fn is_mounted(&self, path: &Path) -> bool {
        self.name_in_archive(path).is_some()
    }

    fn file(&self, name: &str) -> io::Result<ArchiveFile> {
        self.archive.file(name).ok_or_else(|| ErrorKind::NotFound.into())
    }
}

impl Disk for Mount {
    /// Opens a local directory, so that its paths still resolve after a move. The archive stays mounted on
    /// the resulting disk.
    fn hold(&self, dir: &Path, marker: &str) -> io::Result<Option<Arc<dyn Disk>>> {
        if self.is_mounted(dir) {
            return Ok(None);
        }
        let Some(local) = self.local.hold(dir, marker)? else { return Ok(None) };
        let disk: Arc<dyn Disk> = Arc::new(Self { local, ..self.clone() });
        Ok(Some(disk))
    }

    #[cfg(unix)]
    fn descriptor(&self, dir: &Path) -> Option<BorrowedFd<'_>> {
        self.local.descriptor(dir)
    }

    fn lock_dir(&self, dir: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        if self.is_mounted(dir) { Err(ErrorKind::Unsupported.into()) } else { self.local.lock_dir(dir, mode) }
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        let Some(name) = &self.name_in_archive(path) else { return self.local.kind(path) };
        // The root is always a directory. Any other path is a directory if files lie below it.
        if name.is_empty() || !self.list(path)?.is_empty() {
            return Ok(Some(PathKind::Directory));
        }
        Ok(self.archive.file(name).map(|_| PathKind::File))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let Some(dir_name) = &self.name_in_archive(dir) else { return self.local.list(dir) };
        // In the directory `a`, the file `a/b/c` yields the child `b`.
        let child = |name: &String| {
            let below_dir = Path::new(name).strip_prefix(dir_name).ok()?;
            Some(below_dir.iter().next()?.to_owned())
        };
        let children: BTreeSet<_> = self.archive.names().iter().filter_map(child).collect();
        Ok(children.into_iter().collect())
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        if self.is_mounted(path) { Ok(path.to_owned()) } else { self.local.canonicalize(path) }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        if self.is_mounted(dir) { Ok(()) } else { self.local.create_dir(dir) }
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let Some(name) = &self.name_in_archive(path) else { return self.local.open(path, access) };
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
        if !self.is_mounted(from) && !self.is_mounted(to) {
            return self.local.rename(from, to);
        }
        self.link(from, to)?;
        self.remove_file(from)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        match &(self.name_in_archive(from), self.name_in_archive(to)) {
            (None, None) => self.local.link(from, to),
            (Some(from), Some(to)) => Ok(self.file(from)?.link(to)?),
            _ => Err(ErrorKind::CrossesDevices.into()),
        }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let Some(name) = &self.name_in_archive(path) else { return self.local.remove_file(path) };
        if self.archive.remove(name) { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        if self.is_mounted(dir) { Ok(()) } else { self.local.remove_dir(dir) }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        // The engine also syncs the parent directory of new backups. The parent of a URL is on no disk.
        let is_parent_of_url = self.root.is_relative() && self.root.parent() == Some(dir);
        if self.is_mounted(dir) || is_parent_of_url { Ok(()) } else { self.local.sync_dir(dir) }
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        if self.is_mounted(dir) { Ok(None) } else { self.local.free_bytes(dir) }
    }

    fn truncates_mapped_files(&self) -> bool {
        self.local.truncates_mapped_files()
    }

    fn scratch(&self, dir: &Path, length: u64) -> io::Result<ScratchMap> {
        if self.is_mounted(dir) {
            Err(ErrorKind::Unsupported.into())
        } else {
            self.local.scratch(dir, length)
        }
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        if self.is_mounted(path) { Ok(Some(Box::new(NoLock))) } else { self.local.lock(path, mode) }
    }
}

/// The lock of a file in the archive. It excludes nobody, because a publication detects a second writer.
#[derive(Debug)]
struct NoLock;

impl Lock for NoLock {}

/// A file of the archive as a `File` of the engine. It needs the mutex, because `ArchiveFile` reads and
/// writes through `&mut self`.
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

    /// The chunks of a file are complete objects, so none of its bytes waits in a cache.
    fn write_again(&self, _: std::ops::Range<u64>) -> io::Result<()> {
        Ok(())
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
