//! The file system of the operating system, on Unix.
//!
//! A store holds its directory ([`Disk::hold`]): the disk keeps a descriptor of the directory, and reaches
//! the files in it with `openat` and its relatives. `HeldDisk` does all the work. Each of its methods first
//! turns a path into an `At`, a descriptor with a path relative to it. The public [`RealDisk`] only forwards
//! each call to a `HeldDisk` that holds nothing.
//!
//! A disk can hold several directories, because `hold` returns a new disk that also keeps the earlier ones. A
//! held directory may have an `Owner`: the user and the permissions of its marker file. Each new file or
//! directory below it gets those, so that a write by root does not lock the store's user out. If that fails,
//! the disk removes the new entry again.
//!
//! Invariant: a path below a held directory leads into that directory, even after the directory was moved or
//! another directory took its path. All other paths are resolved as usual.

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

/// The real disk, with the directories that it holds.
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
    /// The user and the permissions that new files get. `None` if they can stay as they are created.
    owner: Option<Owner>,
}

/// A path as the `*at` system calls take it.
#[derive(Clone, Copy)]
struct At<'a> {
    /// A held directory, or else the working directory.
    dir: BorrowedFd<'a>,
    /// The part of the path below the held directory, which is `.` for that directory itself. Outside all
    /// held directories it is the whole path, so a comparison with the original path tells the two cases
    /// apart.
    path: &'a Path,
    /// The owner for a new file at this path.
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

    /// Opens the path with `flags`, and locks it without waiting. `None` if another holder prevents that.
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
    /// Resolves `path` in the last held directory that contains it. Any other path stays unchanged.
    fn at<'a>(&'a self, path: &'a Path) -> At<'a> {
        for held in self.held.iter().rev() {
            let Ok(relative) = path.strip_prefix(&held.path) else { continue };
            // A path with `..` may leave the directory again.
            let stays_below = relative.components().all(|part| matches!(part, Component::Normal(_)));
            if stays_below {
                let path = if relative.as_os_str().is_empty() { Path::new(".") } else { relative };
                return At { dir: held.descriptor.as_fd(), path, owner: held.owner.as_ref() };
            }
        }
        At { dir: CWD, path, owner: None }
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
        let is_below_held_directory = at.path != path;
        if !is_below_held_directory {
            return fs::canonicalize(path);
        }
        // If the held directory was moved, the system resolves `path` to another file or to nothing. So its
        // answer counts only if it leads to the file in the held directory. Otherwise `path` stays unchanged.
        let wanted = fs::File::from(at.open(OFlags::RDONLY | OFlags::NONBLOCK)?).metadata()?;
        let is_same_file = |found: fs::Metadata| found.dev() == wanted.dev() && found.ino() == wanted.ino();
        match fs::canonicalize(path) {
            Ok(resolved) if fs::metadata(&resolved).is_ok_and(is_same_file) => Ok(resolved),
            _ => Ok(path.to_owned()),
        }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let at = self.at(dir);
        rustix::fs::mkdirat(at.dir, at.path, Mode::RWXU)?;
        let Some(owner) = at.owner else { return Ok(()) };
        let opened = at.open(OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW);
        let assigned = opened.and_then(|new| owner.assign(new.as_fd()));
        assigned.map_err(|e| at.undo(AtFlags::REMOVEDIR, e))
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Box<dyn File>> {
        let at = self.at(path);
        let flags = match access {
            Access::Read => OFlags::RDONLY,
            Access::Write => OFlags::RDWR,
            Access::CreateNew => OFlags::RDWR | OFlags::CREATE | OFlags::EXCL,
        };
        let file = at.open(flags)?;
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
        let is_outside_held_directories = at.path == dir;
        let found = if is_outside_held_directories {
            statvfs(dir)?
        } else if at.path == Path::new(".") {
            // This is a held directory. It answers without a further descriptor, which the process may lack.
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
            // NFS grants an exclusive lock only on a file that is open for writing, so try that first. A
            // local disk also locks a file that is open only for reading.
            match at.lock(OFlags::RDWR, mode) {
                Err(e) if is_not_writable(&e) => {}
                result => return result,
            }
        }
        at.lock(OFlags::RDONLY, mode)
    }

    fn lock_dir(&self, dir: &Path, mode: LockMode) -> io::Result<Option<Box<dyn Lock>>> {
        // A directory cannot be opened for writing, so NFS may refuse the lock. Callers go on without this
        // lock after `Unsupported`, so each code by which a file system refuses it becomes that kind.
        // `NOTSUP` and `OPNOTSUPP` differ on macOS.
        let unsupported = [Errno::BADF, Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS];
        let locked = self.at(dir).lock(OFlags::RDONLY, mode);
        locked.map_err(|e| match Errno::from_io_error(&e) {
            Some(errno) if unsupported.contains(&errno) => io::Error::new(io::ErrorKind::Unsupported, e),
            _ => e,
        })
    }
}

/// Whether `error` says that a path cannot be opened for writing.
fn is_not_writable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::ACCESS | Errno::PERM | Errno::ROFS | Errno::ISDIR))
}
