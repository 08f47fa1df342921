//! `DiskPath`: a path together with the disk that resolves it, and the operations of a node on files and
//! trees.
//!
//! A node uses it instead of `std::fs`. The *disk* is the engine's interface to a file system: the real one,
//! or a simulated one in tests. At its start, a node calls `hold` on its data directory, and derives its
//! other paths from the result with `join`.
//!
//! A method that returns the crate's `Result` names the path in its error. A method that returns `io::Result`
//! leaves that to its caller, which can use `failed`.
//!
//! Invariant: every path that is joined to the data directory of a node leads into the directory that the
//! node opened, even if that directory is moved. A method syncs only if its description says so.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pentad_engine::env::{Access, Disk, Environment, File, Lock, LockMode, PathKind};

use crate::error::{Error, Result};
use crate::planted::{Bug, planted};

/// A path on a disk. It dereferences to a [`Path`] for messages, and for calls of the engine with
/// [`DiskPath::environment`].
#[derive(Clone, Debug)]
pub(crate) struct DiskPath {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Deref for DiskPath {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

impl AsRef<Path> for DiskPath {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

impl DiskPath {
    /// A path on the disk of the machine. Unlike the result of `hold`, it is looked up by name at each use,
    /// so it does not follow a directory that is moved.
    pub(crate) fn new(path: impl Into<PathBuf>) -> Self {
        Self { disk: crate::env::environment().disk, path: path.into() }
    }

    #[cfg(test)]
    pub(crate) fn on(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self { disk, path: path.into() }
    }

    /// Opens this directory. The result, and every path below it, keeps leading into the directory even after
    /// a move. New files there get the owner of the file `marker` in it, so that a run by root does not lock
    /// that owner out.
    pub(crate) fn hold(&self, marker: &str) -> io::Result<Self> {
        let path = self.disk.canonicalize(&self.path)?;
        // A disk that cannot hold a directory returns `None`, and goes on by name.
        let disk = self.disk.hold(&path, marker)?.unwrap_or_else(|| Arc::clone(&self.disk));
        Ok(Self { disk, path })
    }

    /// The path `name` below this one. An absolute `name` replaces it.
    pub(crate) fn join(&self, name: impl AsRef<Path>) -> Self {
        self.on_same_disk(self.path.join(name))
    }

    /// The directory that contains this path; `.` if the path names none.
    pub(crate) fn parent(&self) -> Self {
        let parent = self.named_parent();
        self.on_same_disk(parent.unwrap_or(Path::new(".")).to_owned())
    }

    /// The parent, if the path names one. For a bare name such as `data`, `Path::parent` returns the empty
    /// path.
    fn named_parent(&self) -> Option<&Path> {
        self.path.parent().filter(|parent| !parent.as_os_str().is_empty())
    }

    fn on_same_disk(&self, path: PathBuf) -> Self {
        Self { disk: Arc::clone(&self.disk), path }
    }

    /// The environment for a store, log or backup at this path.
    pub(crate) fn environment(&self) -> Environment {
        Environment { disk: Arc::clone(&self.disk), ..crate::env::environment() }
    }

    pub(crate) fn is_dir(&self) -> bool {
        matches!(self.disk.kind(&self.path), Ok(Some(PathKind::Directory)))
    }

    /// The free space in the file system of this directory, in bytes; `None` if unknown.
    pub(crate) fn free_bytes(&self) -> io::Result<Option<u64>> {
        self.disk.free_bytes(&self.path)
    }

    /// The names in this directory, sorted.
    pub(crate) fn list(&self) -> Result<Vec<OsString>> {
        let mut names = self.disk.list(&self.path).map_err(|error| self.failed("list", &error))?;
        names.sort();
        Ok(names)
    }

    /// The names in this directory that are valid UTF-8, sorted. A node creates no other names.
    pub(crate) fn names(&self) -> Result<Vec<String>> {
        Ok(self.list()?.into_iter().filter_map(|name| name.into_string().ok()).collect())
    }

    pub(crate) fn open(&self) -> io::Result<Box<dyn File>> {
        self.disk.open(&self.path, Access::Read)
    }

    /// The length of a file in bytes.
    pub(crate) fn length(&self) -> io::Result<u64> {
        self.open()?.length()
    }

    /// The contents of a small file.
    pub(crate) fn read(&self) -> io::Result<Vec<u8>> {
        let file = self.open()?;
        let mut bytes = vec![0; usize::try_from(file.length()?).map_err(io::Error::other)?];
        let read_bytes = file.read_full_at(&mut bytes, 0)?;
        bytes.truncate(read_bytes);
        Ok(bytes)
    }

    /// Opens a file for writing. Creates it if it is missing.
    pub(crate) fn open_or_create(&self) -> io::Result<Box<dyn File>> {
        match self.disk.open(&self.path, Access::CreateNew) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                self.disk.open(&self.path, Access::Write)
            }
            opened => opened,
        }
    }

    /// Creates a file, and fails if it exists.
    pub(crate) fn create_new(&self) -> io::Result<Box<dyn File>> {
        self.disk.open(&self.path, Access::CreateNew)
    }

    /// Creates a file, or empties an existing one.
    pub(crate) fn create(&self) -> io::Result<Box<dyn File>> {
        let file = self.open_or_create()?;
        if file.length()? > 0 {
            file.set_length(0)?;
        }
        Ok(file)
    }

    /// Locks a file for this process alone, and creates it if it is missing. `None` if another process has
    /// it.
    pub(crate) fn lock(&self) -> io::Result<Option<Box<dyn Lock>>> {
        self.open_or_create()?;
        self.disk.lock(&self.path, LockMode::Exclusive)
    }

    /// Replaces a small file atomically: writes and syncs a temporary file, renames it, and syncs the
    /// directory. The change is durable when this returns.
    pub(crate) fn replace(&self, bytes: &[u8]) -> Result<()> {
        let temporary = self.on_same_disk(self.path.with_extension("new"));
        let write = || {
            let file = temporary.create()?;
            file.write_all_at(bytes, 0)?;
            // `planted` is false, except in a test that checks whether the simulation notices a missing sync.
            if !planted(Bug::RenamedBeforeSync) {
                file.sync_whole()?;
            }
            temporary.rename(self)
        };
        write().map_err(|error| self.failed("write", &error))?;
        self.parent().sync_dir()
    }

    /// Creates a directory and its missing parents, with access for the owner only.
    pub(crate) fn create_dir_all(&self) -> Result<()> {
        if self.is_dir() {
            return Ok(());
        }
        if self.named_parent().is_some() {
            self.parent().create_dir_all()?;
        }
        match self.disk.create_dir(&self.path) {
            // A failure does not matter if somebody else has created the directory meanwhile.
            Err(error) if !self.is_dir() => Err(self.failed("create", &error)),
            _ => Ok(()),
        }
    }

    /// Renames a file or directory within its directory.
    pub(crate) fn rename(&self, to: &Self) -> io::Result<()> {
        self.disk.rename(&self.path, &to.path)
    }

    /// Makes `to` a hard link to this file.
    pub(crate) fn link(&self, to: &Self) -> io::Result<()> {
        self.disk.link(&self.path, &to.path)
    }

    /// Renames this directory to `to`, which may have another parent. Only the simulated disk needs more than
    /// a rename for that.
    pub(crate) fn move_dir(&self, to: &Self) -> io::Result<()> {
        #[cfg(test)]
        if crate::simulation::is_running() {
            return crate::simulation::move_tree(self, to);
        }
        self.rename(to)
    }

    /// Removes a file, or a directory with its contents. Follows no symbolic link.
    pub(crate) fn remove(&self) -> io::Result<()> {
        match self.disk.remove_file(&self.path) {
            // The path is tried as a file first. That fails for a directory, which is then emptied and
            // removed.
            Err(_) if self.is_dir() && !self.path.is_symlink() => {
                for name in self.disk.list(&self.path)? {
                    self.join(name).remove()?;
                }
                self.disk.remove_dir(&self.path)
            }
            removed => removed,
        }
    }

    /// Removes an unneeded file or directory, if it exists. If that fails, the next start removes it.
    pub(crate) fn discard(&self) {
        if let Err(error) = self.remove()
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(path = %self.display(), %error, "cannot remove files that are no longer needed");
        }
    }

    /// Makes the names in this directory durable.
    pub(crate) fn sync_dir(&self) -> Result<()> {
        self.disk.sync_dir(&self.path).map_err(|error| self.failed("sync the directory", &error))
    }

    /// Syncs a directory with all its contents.
    pub(crate) fn sync_tree(&self) -> Result<()> {
        for child in self.names()?.iter().map(|name| self.join(name)) {
            if child.is_dir() {
                child.sync_tree()?;
            } else {
                let synced = child.open().and_then(|file| file.sync_whole());
                synced.map_err(|error| child.failed("sync", &error))?;
            }
        }
        self.sync_dir()
    }

    /// The error of `action` on this path, where `action` is a verb such as "read".
    pub(crate) fn failed(&self, action: &str, error: &io::Error) -> Error {
        Error::io(format!("{action} {}", self.display()), error)
    }
}
