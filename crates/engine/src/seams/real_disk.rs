//! The file system of the operating system.
#![expect(clippy::disallowed_methods, reason = "this is the seam")]

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::store_file;
use super::writeback::Writeback;
use super::{Access, Disk, File, Lock, LockMode, Map, PathKind, PrivateMap, ScratchMap};

/// Uses `pread`, `pwrite`, `fallocate`, `fdatasync` and `mmap` for files, and `flock` for locks.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        match fs::metadata(path) {
            Ok(meta) if meta.is_file() => Ok(Some(PathKind::File)),
            Ok(meta) if meta.is_dir() => Ok(Some(PathKind::Directory)),
            Ok(_) => Ok(Some(PathKind::Other)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().mode(0o700).create(dir)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let mut options = fs::OpenOptions::new();
        match access {
            Access::Read => options.read(true),
            Access::Write => options.read(true).write(true),
            Access::CreateNew => options.read(true).write(true).create_new(true).mode(0o600),
        };
        Ok(Box::new(RealFile { file: Arc::new(options.open(path)?), writeback: Writeback::default() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        let found = rustix::fs::statvfs(dir)?;
        Ok(Some(found.f_bavail.saturating_mul(found.f_frsize)))
    }

    fn scratch(&self, dir: &Path, length: u64) -> io::Result<ScratchMap> {
        ScratchMap::in_directory(dir, length)
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        Ok(RealLock::take(path, mode)?.map(|lock| Box::new(lock) as Box<dyn Lock>))
    }
}

/// An open file with a `flock`.
///
/// While another thread starts a process, that process has a copy of every descriptor until it executes its
/// program. So closing the file here would not release the lock, and it is unlocked explicitly first.
#[derive(Debug)]
struct RealLock {
    file: fs::File,
}

impl RealLock {
    fn take(path: &Path, mode: LockMode) -> io::Result<Option<Self>> {
        let file = fs::File::open(path)?;
        let taken = match mode {
            LockMode::Shared => file.try_lock_shared(),
            LockMode::Exclusive => file.try_lock(),
        };
        match taken {
            Ok(()) => Ok(Some(Self { file })),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(e)) => Err(e),
        }
    }
}

impl Drop for RealLock {
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock as soon as no other process has the descriptor.
        drop(self.file.unlock());
    }
}

impl Lock for RealLock {}

#[derive(Debug)]
struct RealFile {
    file: Arc<fs::File>,
    writeback: Writeback,
}

impl File for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let count = self.file.write_at(buffer, offset)?;
        self.writeback.after_write(&self.file, offset..offset + count as u64)?;
        Ok(count)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        loop {
            match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, length) {
                Ok(()) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
                    let text = "the file system reserves no blocks";
                    return Err(io::Error::new(io::ErrorKind::Unsupported, text));
                }
                Err(e) => return Err(e.into()),
            }
        }
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync(&self) -> io::Result<()> {
        self.writeback.sync(|| self.file.sync_data())
    }

    fn map(&self, length: u64) -> io::Result<Map> {
        store_file::map(&self.file, length)
    }

    fn map_private(&self, length: u64) -> io::Result<PrivateMap> {
        store_file::map_private(&self.file, length)
    }
}

#[cfg(test)]
mod tests {
    use super::{LockMode, RealLock};

    /// A program that opened and closed a store while another of its threads started processes once failed to
    /// open its own store 6,118 times in 62 opens. A second descriptor of the same open file simulates the
    /// process that is being started.
    #[test]
    fn f06_lock_ends_with_its_holder_while_a_process_that_is_being_started_has_the_descriptor() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("lock");
        std::fs::write(&path, "").unwrap();
        for mode in [LockMode::Exclusive, LockMode::Shared] {
            let lock = RealLock::take(&path, mode).unwrap().expect("nobody has it");
            let inherited = lock.file.try_clone().unwrap();
            assert!(
                RealLock::take(&path, LockMode::Exclusive).unwrap().is_none(),
                "{mode:?} keeps nobody out"
            );
            drop(lock);
            assert!(RealLock::take(&path, LockMode::Exclusive).unwrap().is_some(), "{mode:?} is still held");
            drop(inherited);
        }
    }
}
