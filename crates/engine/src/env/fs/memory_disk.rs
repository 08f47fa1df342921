//! The disk of `Store::in_memory`, which disappears with the store.
//!
//! The disk has one directory, [`DIRECTORY`]: a table from paths to unnamed files of the operating system. So
//! the store writes, maps and compacts these files like any others, and nothing remains when the process ends
//! in any way. Each call with a path outside that directory goes to the real disk, so that backups work.
//!
//! Invariant: the disk belongs to one open store, so its locks exclude nobody.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use super::{real_file, store_file};
use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{
    Access, Disk, File, FileExt, Lock, LockMode, Map, OsRandom, PathKind, PrivateMap, Random, RealDisk,
};

/// The directory of the store, as shown in messages.
pub(crate) const DIRECTORY: &str = "(in memory)";

#[derive(Debug)]
pub(crate) struct MemoryDisk {
    /// The disk for all paths outside [`DIRECTORY`].
    outside: Arc<dyn Disk>,
    /// The files in [`DIRECTORY`]. The disks that [`Disk::hold`] returns share them.
    files: Arc<Mutex<BTreeMap<PathBuf, Arc<fs::File>>>>,
}

impl Default for MemoryDisk {
    fn default() -> Self {
        Self { outside: Arc::new(RealDisk), files: Arc::default() }
    }
}

impl MemoryDisk {
    fn files(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Arc<fs::File>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The file in memory at `path`.
    fn find(&self, path: &Path) -> io::Result<Arc<fs::File>> {
        self.files().get(path).cloned().ok_or_else(|| missing(path))
    }

    /// Creates a file in memory. Fails if `path` exists.
    fn create_new(&self, path: &Path) -> io::Result<Arc<fs::File>> {
        let file = Arc::new(unnamed_file()?);
        let mut files = self.files();
        if files.contains_key(path) {
            let text = format!("{} is there already", path.display());
            return Err(io::Error::new(ErrorKind::AlreadyExists, text));
        }
        files.insert(path.to_owned(), Arc::clone(&file));
        Ok(file)
    }
}

/// Whether this disk handles a path itself: [`DIRECTORY`], a path below it, or its parent, the empty path.
fn is_inside(path: &Path) -> bool {
    path.starts_with(DIRECTORY) || path.as_os_str().is_empty()
}

fn missing(path: &Path) -> io::Error {
    io::Error::new(ErrorKind::NotFound, format!("there is no {}", path.display()))
}

/// An unnamed file: in memory if the system supports that, otherwise in the directory for temporary files.
pub(in crate::env) fn unnamed_file() -> io::Result<fs::File> {
    #[cfg(any(target_os = "linux", target_os = "android", target_os = "freebsd"))]
    if let Ok(file) = rustix::fs::memfd_create("pentad", rustix::fs::MemfdFlags::CLOEXEC) {
        return Ok(file.into());
    }
    unnamed_temporary_file()
}

/// Creates a file with a random name in the directory for temporary files. Unix removes the name at once, and
/// Windows removes the file when it is closed.
#[expect(clippy::disallowed_methods, reason = "env is the interface to the system")]
fn unnamed_temporary_file() -> io::Result<fs::File> {
    let mut random = [0; 16];
    OsRandom.fill(&mut random)?;
    let path = std::env::temp_dir().join(format!(".pentad-{:032x}", u128::from_le_bytes(random)));
    let mut options = fs::OpenOptions::new();
    options.read(true).write(true).create_new(true);
    cfg_select! {
        windows => crate::env::windows::file::temporary(&mut options).open(&path),
        _ => {
            let file = std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600).open(&path)?;
            fs::remove_file(&path).map(|()| file)
        }
    }
}

impl Disk for MemoryDisk {
    fn hold(&self, dir: &Path, marker: &str) -> io::Result<Option<Arc<dyn Disk>>> {
        if is_inside(dir) {
            return Ok(None);
        }
        let Some(outside) = self.outside.hold(dir, marker)? else { return Ok(None) };
        Ok(Some(Arc::new(Self { outside, files: Arc::clone(&self.files) })))
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        if !is_inside(path) {
            return self.outside.kind(path);
        }
        if path == Path::new(DIRECTORY) {
            return Ok(Some(PathKind::Directory));
        }
        let exists = self.find(path).is_ok();
        Ok(exists.then_some(PathKind::File))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        if !is_inside(dir) {
            return self.outside.list(dir);
        }
        Ok(self.files().keys().filter_map(|path| path.file_name().map(ToOwned::to_owned)).collect())
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        let exists = self.kind(path)?.is_some();
        if !is_inside(path) {
            return self.outside.canonicalize(path);
        }
        if exists { Ok(path.to_owned()) } else { Err(missing(path)) }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        if !is_inside(dir) {
            return self.outside.create_dir(dir);
        }
        let text = format!("{} is in a store in memory, which has no directories", dir.display());
        Err(io::Error::new(ErrorKind::Unsupported, text))
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        if !is_inside(path) {
            return self.outside.open(path, access);
        }
        let file = match access {
            Access::Read | Access::Write => self.find(path)?,
            Access::CreateNew => self.create_new(path)?,
        };
        Ok(Box::new(MemoryFile { file }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match (is_inside(from), is_inside(to)) {
            (false, false) => self.outside.rename(from, to),
            (true, true) => {
                let mut files = self.files();
                let file = files.remove(from).ok_or_else(|| missing(from))?;
                files.insert(to.to_owned(), file);
                Ok(())
            }
            _ => {
                let text = format!("{} and {} are not on one disk", from.display(), to.display());
                Err(io::Error::new(ErrorKind::CrossesDevices, text))
            }
        }
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        if !is_inside(from) && !is_inside(to) {
            return self.outside.link(from, to);
        }
        let text = format!("{} is in memory, where files have one name", from.display());
        Err(io::Error::new(ErrorKind::Unsupported, text))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        if !is_inside(path) {
            return self.outside.remove_file(path);
        }
        self.files().remove(path).map(drop).ok_or_else(|| missing(path))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        if is_inside(dir) { Err(missing(dir)) } else { self.outside.remove_dir(dir) }
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        if is_inside(dir) { Ok(()) } else { self.outside.sync_dir(dir) }
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        if is_inside(dir) { Ok(None) } else { self.outside.free_bytes(dir) }
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        if !is_inside(path) {
            return self.outside.lock(path, mode);
        }
        self.find(path)?;
        Ok(Some(Box::new(NoOpLock)))
    }
}

/// A lock on a file in memory. No other store can reach that file, so the lock does nothing.
#[derive(Debug)]
struct NoOpLock;

impl Lock for NoOpLock {}

/// An open file in memory. It stays usable after its name was removed.
#[derive(Debug)]
struct MemoryFile {
    file: Arc<fs::File>,
}

impl File for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        self.file.write_at(buffer, offset)
    }

    /// Memory is taken when it is first written, so nothing needs to be reserved.
    fn allocate(&self, length: u64) -> io::Result<()> {
        if length > self.length()? { self.set_length(length) } else { Ok(()) }
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        real_file::set_length(&self.file, length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// No file in memory outlives the process, so a sync has nothing to do.
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        store_file::map(&self.file, length)
    }

    fn map_ahead(&self, length: u64) -> io::Result<Map> {
        store_file::map_ahead(&self.file, length)
    }

    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        store_file::map_private(&self.file, length)
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::FileExt as _;
    use std::os::unix::fs::MetadataExt as _;

    use super::{unnamed_file, unnamed_temporary_file};

    #[test]
    fn files_without_a_name_are_written_and_read_wherever_they_are() {
        for file in [unnamed_file().unwrap(), unnamed_temporary_file().unwrap()] {
            file.write_all_at(b"bytes", 4096).unwrap();
            let mut read = [0; 5];
            file.read_exact_at(&mut read, 4096).unwrap();
            assert_eq!(&read, b"bytes");
            // A file without links has no name.
            assert_eq!(file.metadata().unwrap().nlink(), 0);
        }
    }
}
