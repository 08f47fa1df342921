//! A path together with the disk that resolves it, and the operations of a node on files and trees.
//!
//! Invariant: every path that is joined to the data directory of a node leads into the directory that the node
//! opened, even after a move. Only the methods that say so sync.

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
    /// A path that the machine resolves anew at each use.
    pub(crate) fn new(path: impl Into<PathBuf>) -> Self {
        Self { disk: crate::env::environment().disk, path: path.into() }
    }

    #[cfg(test)]
    pub(crate) fn on(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self { disk, path: path.into() }
    }

    /// Opens this directory, so that the result stays with it; see [`Disk::hold`].
    pub(crate) fn hold(&self, marker: &str) -> io::Result<Self> {
        let path = self.disk.canonicalize(&self.path)?;
        let disk = self.disk.hold(&path, marker)?.unwrap_or_else(|| Arc::clone(&self.disk));
        Ok(Self { disk, path })
    }

    /// The path `name` below this one. An absolute `name` replaces it.
    pub(crate) fn join(&self, name: impl AsRef<Path>) -> Self {
        self.at(self.path.join(name))
    }

    /// The directory that contains this path.
    pub(crate) fn parent(&self) -> Self {
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        self.at(parent.unwrap_or(Path::new(".")).to_owned())
    }

    fn at(&self, path: PathBuf) -> Self {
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

    /// The names in this directory that are valid UTF-8, sorted. No node has made the other names.
    pub(crate) fn names(&self) -> Result<Vec<String>> {
        Ok(self.list()?.into_iter().filter_map(|name| name.into_string().ok()).collect())
    }

    /// Opens a file for reading.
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
        let read = file.read_full_at(&mut bytes, 0)?;
        bytes.truncate(read);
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

    /// Locks a file for this process alone, and creates it if it is missing. `None` if another process has it.
    pub(crate) fn lock(&self) -> io::Result<Option<Box<dyn Lock>>> {
        self.open_or_create()?;
        self.disk.lock(&self.path, LockMode::Exclusive)
    }

    /// Replaces a small file atomically. The change is durable when this returns.
    pub(crate) fn replace(&self, bytes: &[u8]) -> Result<()> {
        let temporary = self.at(self.path.with_extension("new"));
        let write = || {
            let file = temporary.create()?;
            file.write_all_at(bytes, 0)?;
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
        if self.path.parent().is_some_and(|parent| !parent.as_os_str().is_empty()) {
            self.parent().create_dir_all()?;
        }
        match self.disk.create_dir(&self.path) {
            Err(error) if !self.is_dir() => Err(self.failed("create", &error)),
            _ => Ok(()),
        }
    }

    /// Renames a file or directory within its directory.
    pub(crate) fn rename(&self, to: &Self) -> io::Result<()> {
        self.disk.rename(&self.path, &to.path)
    }

    /// Gives a file the second name `to`.
    pub(crate) fn link(&self, to: &Self) -> io::Result<()> {
        self.disk.link(&self.path, &to.path)
    }

    /// Moves a directory into another one.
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
        for inner in self.names()?.iter().map(|name| self.join(name)) {
            if inner.is_dir() {
                inner.sync_tree()?;
            } else {
                let synced = inner.open().and_then(|file| file.sync_whole());
                synced.map_err(|error| inner.failed("sync", &error))?;
            }
        }
        self.sync_dir()
    }

    /// The error of an action on this path.
    pub(crate) fn failed(&self, action: &str, error: &io::Error) -> Error {
        Error::io(format!("{action} {}", self.display()), error)
    }
}
