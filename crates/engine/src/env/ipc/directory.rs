//! A directory in which processes find each other by flags.
//!
//! A *flag* is a shared lock on one byte of the directory, which belongs to an open file description. It needs
//! no right to write, blocks nobody, and ends with its process. Others test for it without taking a lock.
//! On macOS such locks conflict with the writer's `flock` on the directory, so a file carries them outside Linux.
#![expect(unsafe_code, reason = "rustix has no locks on byte ranges")]

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use crate::env::{Access, Disk, Uninherited, uninterrupted};

/// A descriptor of a directory, with its own flags.
#[derive(Debug)]
pub(crate) struct SharedDirectory {
    pub(super) dir: Uninherited<OwnedFd>,
    /// Outside Linux: the file that carries the flags, and the path of the directory.
    posix: Option<(Uninherited<OwnedFd>, PathBuf)>,
}

/// Whether to use the calls that only Linux has. In a debug build, a variable lets tests take the other path.
pub(super) fn uses_linux() -> bool {
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && std::env::var_os("PENTAD_TEST_POSIX").is_some())
}

/// Calls `fcntl` with a lock of `kind` on `bytes`, and returns the kind that the call leaves. An empty range
/// reaches to infinity.
fn range_lock(
    file: BorrowedFd<'_>,
    command: i32,
    kind: impl Into<i32>,
    bytes: Range<u64>,
) -> io::Result<i32> {
    let mut lock = libc::flock {
        l_type: kind.into().try_into().map_err(io::Error::other)?,
        l_whence: 0,
        l_start: bytes.start.try_into().map_err(io::Error::other)?,
        l_len: (bytes.end - bytes.start).try_into().map_err(io::Error::other)?,
        l_pid: 0,
    };
    // SAFETY: the commands for locks require an open descriptor and a valid pointer to a `flock`. The
    // descriptor is borrowed, and the pointer refers to a local variable.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(lock.l_type.into()),
    }
}

fn open_in(dir: BorrowedFd<'_>, name: &str, flags: OFlags) -> io::Result<OwnedFd> {
    uninterrupted(|| Ok(rustix::fs::openat(dir, name, flags | OFlags::CLOEXEC, Mode::empty())?))
}

impl SharedDirectory {
    /// Opens a held directory again. Outside Linux its file `carrier` has the flags, and a writer creates it.
    /// `None` if that file is missing, or if the disk or the file system has no flags.
    pub(crate) fn open(
        disk: &dyn Disk,
        dir: &Path,
        carrier: &str,
        is_writer: bool,
    ) -> io::Result<Option<Self>> {
        let Some(held) = disk.descriptor(dir) else { return Ok(None) };
        let open = |name, flags| Uninherited::open(|| open_in(held, name, OFlags::RDONLY | flags));
        let mut opened = Self { dir: open(".", OFlags::DIRECTORY)?, posix: None };
        if !uses_linux() {
            let path = dir.join(carrier);
            if is_writer
                && disk.kind(&path)?.is_none()
                && let Err(e) = disk.open(&path, Access::CreateNew)
                && e.kind() != io::ErrorKind::AlreadyExists
            {
                return Err(e);
            }
            opened.posix = match open(carrier, OFlags::NOFOLLOW | OFlags::NONBLOCK) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
                file => Some((file?, dir.to_owned())),
            };
        }
        Ok(opened.is_raised(0_u64).is_ok().then_some(opened))
    }

    fn carrier(&self) -> io::Result<BorrowedFd<'_>> {
        Ok(self.posix.as_ref().map_or(&self.dir, |(file, _)| file).get()?.as_fd())
    }

    pub(crate) fn raise(&self, flag: impl Into<u64>) -> io::Result<()> {
        let flag = flag.into();
        self.raise_all(flag..flag + 1)
    }

    pub(crate) fn raise_all(&self, flags: Range<u64>) -> io::Result<()> {
        range_lock(self.carrier()?, libc::F_OFD_SETLK, libc::F_RDLCK, flags).map(drop)
    }

    pub(crate) fn lower(&self, flag: impl Into<u64>) -> io::Result<()> {
        let flag = flag.into();
        range_lock(self.carrier()?, libc::F_OFD_SETLK, libc::F_UNLCK, flag..flag + 1).map(drop)
    }

    /// Lowers all flags at once. If that fails, they end with the descriptor.
    pub(crate) fn lower_all(&self) {
        drop(self.carrier().and_then(|file| range_lock(file, libc::F_OFD_SETLK, libc::F_UNLCK, 0..0)));
    }

    /// Whether another descriptor, of any process, has raised the flag.
    pub(crate) fn is_raised(&self, flag: impl Into<u64>) -> io::Result<bool> {
        let flag = flag.into();
        let kind = range_lock(self.carrier()?, libc::F_OFD_GETLK, libc::F_WRLCK, flag..flag + 1)?;
        Ok(i64::from(kind) != i64::from(libc::F_UNLCK))
    }

    /// Takes the exclusive lock of [`Disk::lock_dir`], unless another descriptor has a lock.
    pub(crate) fn try_lock(&self) -> io::Result<bool> {
        match rustix::fs::flock(self.dir.get()?, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK | Errno::INTR) => Ok(false),
            locked => Ok(locked.map(|()| true)?),
        }
    }

    pub(crate) fn unlock(&self) -> io::Result<()> {
        Ok(rustix::fs::flock(self.dir.get()?, FlockOperation::Unlock)?)
    }

    /// The inode number of a file; `None` if it does not exist.
    pub(crate) fn inode(&self, name: &str) -> io::Result<Option<u64>> {
        match rustix::fs::statat(self.dir.get()?, name, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(None),
            status => Ok(Some(status?.st_ino)),
        }
    }

    pub(super) fn open_file(&self, name: &str, flags: OFlags) -> io::Result<OwnedFd> {
        open_in(self.dir.get()?.as_fd(), name, flags | OFlags::NOFOLLOW)
    }

    /// A path of the directory. On Linux it is short, and follows the directory when that moves.
    pub(super) fn path(&self) -> io::Result<PathBuf> {
        let dir = self.dir.get()?;
        let Some((_, path)) = &self.posix else {
            return Ok(format!("/proc/self/fd/{}", dir.as_raw_fd()).into());
        };
        let held = rustix::fs::fstat(dir)?;
        match rustix::fs::stat(path) {
            Ok(found) if (found.st_dev, found.st_ino) == (held.st_dev, held.st_ino) => Ok(path.clone()),
            Ok(_) | Err(Errno::NOENT) => {
                Err(io::Error::other("the store was moved; open it at its new path"))
            }
            Err(e) => Err(e.into()),
        }
    }
}

impl Drop for SharedDirectory {
    fn drop(&mut self) {
        // A process that another thread starts has a copy of the descriptor until it executes its program.
        self.lower_all();
    }
}
