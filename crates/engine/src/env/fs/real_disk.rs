//! The file system of the operating system. It can hold directories open.
//!
//! Invariant: a path below a held directory leads into that directory, even after the directory was moved or
//! another one took its path. All other paths are resolved as usual.

use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::file_lock::FileLock;
use super::owner::Owner;
use super::real_file::RealFile;
use crate::env::{
    Access, Disk, File, Lock, LockMode, PathKind, ScratchMap, name_missing_ability, uninterrupted,
};

/// Uses `pread`, `pwrite`, `fallocate`, `fdatasync` and `mmap` for files, and `flock` for locks. On macOS,
/// `F_PREALLOCATE` and `F_FULLFSYNC` replace `fallocate` and `fdatasync`.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn hold(&self, dir: &Path, marker: &str) -> io::Result<Option<Arc<dyn Disk>>> {
        HeldDisk::default().hold(dir, marker)
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        HeldDisk::default().kind(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        HeldDisk::default().list(dir)
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        HeldDisk::default().canonicalize(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        HeldDisk::default().create_dir(dir)
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        HeldDisk::default().open(path, access)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        HeldDisk::default().rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        HeldDisk::default().link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        HeldDisk::default().remove_file(path)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        HeldDisk::default().remove_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        HeldDisk::default().sync_dir(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        HeldDisk::default().free_bytes(dir)
    }

    fn scratch(&self, dir: &Path, length: u64) -> io::Result<ScratchMap> {
        HeldDisk::default().scratch(dir, length)
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        HeldDisk::default().lock(path, mode)
    }

    fn lock_dir(&self, dir: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        HeldDisk::default().lock_dir(dir, mode)
    }
}

/// Implements [`RealDisk`], which is this disk without a held directory.
#[derive(Debug, Default)]
struct HeldDisk {
    /// The directory that was held last comes last, and takes precedence.
    held: Vec<Arc<HeldDirectory>>,
}

#[derive(Debug)]
struct HeldDirectory {
    /// The path at the time when the directory was opened.
    path: PathBuf,
    descriptor: OwnedFd,
    /// The owner of new files, if this process runs as another user.
    owner: Option<Owner>,
}

/// A path as the `*at` system calls take it.
#[derive(Clone, Copy)]
struct At<'a> {
    dir: BorrowedFd<'a>,
    path: &'a Path,
    owner: Option<&'a Owner>,
}

impl At<'_> {
    fn open(self, flags: OFlags) -> io::Result<OwnedFd> {
        let flags = flags | OFlags::CLOEXEC;
        let mode = Mode::RUSR | Mode::WUSR;
        uninterrupted(|| Ok(rustix::fs::openat(self.dir, self.path, flags, mode)?))
    }

    fn open_directory(self) -> io::Result<OwnedFd> {
        self.open(OFlags::RDONLY | OFlags::DIRECTORY)
    }

    fn lock(self, flags: OFlags, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        let lock = FileLock::take(|| self.open(flags), mode)?;
        Ok(lock.map(|lock| Box::new(lock) as Box<dyn Lock>))
    }

    fn remove(self, flags: AtFlags) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(self.dir, self.path, flags)?)
    }

    /// Removes a new file or directory after `error`. The caller gets that error, even if the removal fails.
    fn undo(self, flags: AtFlags, error: io::Error) -> io::Error {
        drop(self.remove(flags));
        error
    }
}

impl HeldDisk {
    fn at<'a>(&'a self, path: &'a Path) -> At<'a> {
        let below = |held: &'a Arc<HeldDirectory>| {
            let rest = path.strip_prefix(&held.path).ok()?;
            let stays_below = rest.components().all(|part| matches!(part, Component::Normal(_)));
            let path = if rest.as_os_str().is_empty() { Path::new(".") } else { rest };
            stays_below.then(|| At { dir: held.descriptor.as_fd(), path, owner: held.owner.as_ref() })
        };
        self.held.iter().rev().find_map(below).unwrap_or(At { dir: CWD, path, owner: None })
    }
}

impl Disk for HeldDisk {
    fn hold(&self, dir: &Path, marker: &str) -> io::Result<Option<Arc<dyn Disk>>> {
        let descriptor = self.at(dir).open_directory()?;
        let owner = Owner::of(descriptor.as_fd(), marker)?;
        let mut held = self.held.clone();
        held.push(Arc::new(HeldDirectory { path: dir.to_owned(), descriptor, owner }));
        Ok(Some(Arc::new(Self { held })))
    }

    fn descriptor(&self, dir: &Path) -> Option<BorrowedFd<'_>> {
        self.held.iter().rev().find(|held| held.path == dir).map(|held| held.descriptor.as_fd())
    }

    fn kind(&self, path: &Path) -> io::Result<Option<PathKind>> {
        let at = self.at(path);
        match rustix::fs::statat(at.dir, at.path, AtFlags::empty()) {
            Ok(found) => Ok(Some(match FileType::from_raw_mode(found.st_mode) {
                FileType::RegularFile => PathKind::File,
                FileType::Directory => PathKind::Directory,
                _ => PathKind::Other,
            })),
            Err(Errno::NOENT) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let mut names = Vec::new();
        for entry in Dir::new(self.at(dir).open_directory()?)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        let at = self.at(path);
        if at.path == path {
            return fs::canonicalize(path);
        }
        // After a move the system resolves the path to something else, or to nothing. It then stays as it is.
        let held = fs::File::from(at.open(OFlags::RDONLY | OFlags::NONBLOCK)?).metadata()?;
        let is_held = |found: fs::Metadata| (found.dev(), found.ino()) == (held.dev(), held.ino());
        match fs::canonicalize(path) {
            Ok(resolved) if fs::metadata(&resolved).is_ok_and(is_held) => Ok(resolved),
            _ => Ok(path.to_owned()),
        }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let at = self.at(dir);
        rustix::fs::mkdirat(at.dir, at.path, Mode::RWXU)?;
        let Some(owner) = at.owner else { return Ok(()) };
        let opened = at.open(OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW);
        opened.and_then(|new| owner.assign(new.as_fd())).map_err(|e| at.undo(AtFlags::REMOVEDIR, e))
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let at = self.at(path);
        let file = at.open(match access {
            Access::Read => OFlags::RDONLY,
            Access::Write => OFlags::RDWR,
            Access::CreateNew => OFlags::RDWR | OFlags::CREATE | OFlags::EXCL,
        })?;
        if let Some(owner) = at.owner
            && access == Access::CreateNew
        {
            owner.assign(file.as_fd()).map_err(|e| at.undo(AtFlags::empty(), e))?;
        }
        Ok(Box::new(RealFile::new(file.into())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let from = self.at(from);
        let to = self.at(to);
        Ok(rustix::fs::renameat(from.dir, from.path, to.dir, to.path)?)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let from = self.at(from);
        let to = self.at(to);
        Ok(rustix::fs::linkat(from.dir, from.path, to.dir, to.path, AtFlags::empty())?)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.at(path).remove(AtFlags::empty())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.at(dir).remove(AtFlags::REMOVEDIR)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let synced = fs::File::from(self.at(dir).open_directory()?).sync_all();
        synced.map_err(|e| name_missing_ability(e, "the sync of a directory", &[libc::EINVAL]))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<Option<u64>> {
        // The counts of `statvfs` have 32 bits on macOS, and overflow on large volumes.
        #[cfg(target_vendor = "apple")]
        use rustix::fs::{fstatfs as fstatvfs, statfs as statvfs};
        #[cfg(not(target_vendor = "apple"))]
        use rustix::fs::{fstatvfs, statvfs};

        let at = self.at(dir);
        // A held directory answers without a further descriptor, which the process may lack.
        let found = if at.path == dir {
            statvfs(dir)?
        } else if at.path == Path::new(".") {
            fstatvfs(at.dir)?
        } else {
            fstatvfs(at.open_directory()?)?
        };
        #[cfg(target_vendor = "apple")]
        let block_bytes = u64::from(found.f_bsize);
        #[cfg(not(target_vendor = "apple"))]
        let block_bytes = found.f_frsize;
        Ok(Some(found.f_bavail.saturating_mul(block_bytes)))
    }

    fn scratch(&self, dir: &Path, length: u64) -> io::Result<ScratchMap> {
        ScratchMap::in_directory(self.at(dir).open_directory()?.as_fd(), length)
    }

    fn lock(&self, path: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        let at = self.at(path);
        if mode == LockMode::Exclusive {
            // NFS grants an exclusive lock only on a file that is open for writing. A local disk needs no such right.
            match at.lock(OFlags::RDWR, mode) {
                Err(e)
                    if matches!(
                        Errno::from_io_error(&e),
                        Some(Errno::ACCESS | Errno::PERM | Errno::ROFS | Errno::ISDIR)
                    ) => {}
                taken => return taken,
            }
        }
        at.lock(OFlags::RDONLY, mode)
    }

    fn lock_dir(&self, dir: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        // `NOTSUP` and `OPNOTSUPP` differ on macOS.
        let unsupported = [Errno::BADF, Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS];
        self.at(dir).lock(OFlags::RDONLY, mode).map_err(|e| match Errno::from_io_error(&e) {
            Some(errno) if unsupported.contains(&errno) => io::Error::new(io::ErrorKind::Unsupported, e),
            _ => e,
        })
    }
}
