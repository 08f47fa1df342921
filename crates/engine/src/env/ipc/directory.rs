//! The directory of a store, as the processes that have the store open use it to find each other.
//!
//! They signal to each other with *flags*. Flag number `n` is a shared lock on byte `n` of the directory. A
//! process *raises* a flag by taking that lock, and *lowers* the flag by unlocking. Other processes test for
//! the flag without taking a lock. The lock belongs to an open file description (`F_OFD_SETLK`), so it needs
//! no right to write, blocks nobody, and ends with its process.
//!
//! On macOS such locks conflict with the writer's `flock` on the directory. So outside Linux a file in the
//! directory, the *carrier*, gets the locks instead.
//!
//! Apart from the flags, a `SharedDirectory` can take that `flock` (`try_lock`), and looks up files in the
//! directory. `socket.rs`, `words.rs` and `changes.rs` reach the directory through it, so that they all use
//! the directory that the store has opened, even if another directory has taken its path.
#![expect(unsafe_code, reason = "rustix has no locks on byte ranges")]

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use crate::env::{Access, Disk, Permission, Uninherited, uninterrupted};

/// A descriptor of a directory, with its own flags. Several descriptors can raise the same flag, also within
/// one process, and each lowers only its own. A descriptor never sees the flags that it has raised itself.
#[derive(Debug)]
pub(crate) struct SharedDirectory {
    pub(super) dir: Uninherited<OwnedFd>,
    /// Outside Linux: the carrier, and the path of the directory. `None` if the directory has the flags
    /// itself.
    posix: Option<(Uninherited<OwnedFd>, PathBuf)>,
}

/// To `fcntl`, a length of 0 means all bytes from the start on.
const ALL_FLAGS: Range<u64> = 0..0;

/// Whether to use the calls that only Linux has. In a debug build, tests can set the environment variable
/// `PENTAD_TEST_POSIX` to run the portable code on Linux.
pub(super) fn uses_linux() -> bool {
    let is_posix_test = || cfg!(debug_assertions) && std::env::var_os("PENTAD_TEST_POSIX").is_some();
    cfg!(target_os = "linux") && !is_posix_test()
}

/// Calls `fcntl` with `command` for a lock of `kind` on `bytes`. An empty range reaches to infinity.
///
/// The result matters only for `F_OFD_GETLK`. It is the kind of a conflicting lock, or `F_UNLCK` if there is
/// none.
fn range_lock(
    file: BorrowedFd<'_>,
    command: i32,
    kind: impl Into<i32>,
    bytes: Range<u64>,
) -> io::Result<i32> {
    let mut lock = libc::flock {
        l_type: kind.into().try_into().map_err(io::Error::other)?,
        // `SEEK_SET`: the start counts from the beginning of the file.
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

fn create_if_missing(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.kind(path)?.is_some() {
        return Ok(());
    }
    match disk.open(path, Access::CreateNew) {
        // Another process may have created the file meanwhile.
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(e),
        _ => Ok(()),
    }
}

impl SharedDirectory {
    /// Opens a second descriptor for `dir`, which `disk` [holds](Disk::hold). `carrier` names the file that
    /// has the flags outside Linux. If that file is missing, this creates it, but only with the permission to
    /// write.
    ///
    /// Returns `None` if the carrier is missing, or if the disk or the file system has no flags.
    pub(crate) fn open(
        disk: &dyn Disk,
        dir: &Path,
        carrier: &str,
        permission: Permission,
    ) -> io::Result<Option<Self>> {
        let Some(held) = disk.descriptor(dir) else { return Ok(None) };
        let open = |name, flags| Uninherited::open(|| open_in(held, name, OFlags::RDONLY | flags));
        let mut opened = Self { dir: open(".", OFlags::DIRECTORY)?, posix: None };
        if !uses_linux() {
            if permission == Permission::Write {
                create_if_missing(disk, &dir.join(carrier))?;
            }
            opened.posix = match open(carrier, OFlags::NOFOLLOW | OFlags::NONBLOCK) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
                file => Some((file?, dir.to_owned())),
            };
        }
        // The test of any flag fails if the file system has no such locks.
        let supports_flags = opened.is_raised(0_u64).is_ok();
        Ok(supports_flags.then_some(opened))
    }

    /// The descriptor that has the flags. Fails in a forked child.
    fn carrier(&self) -> io::Result<BorrowedFd<'_>> {
        let descriptor = match &self.posix {
            Some((carrier, _path)) => carrier,
            None => &self.dir,
        };
        Ok(descriptor.get()?.as_fd())
    }

    pub(crate) fn raise(&self, flag: impl Into<u64>) -> io::Result<()> {
        let flag = flag.into();
        self.raise_all(flag..flag + 1)
    }

    /// Raises a range of flags in one call. The range must not be empty, because that would raise all flags
    /// from its start on.
    pub(crate) fn raise_all(&self, flags: Range<u64>) -> io::Result<()> {
        range_lock(self.carrier()?, libc::F_OFD_SETLK, libc::F_RDLCK, flags).map(drop)
    }

    pub(crate) fn lower(&self, flag: impl Into<u64>) -> io::Result<()> {
        let flag = flag.into();
        range_lock(self.carrier()?, libc::F_OFD_SETLK, libc::F_UNLCK, flag..flag + 1).map(drop)
    }

    /// Lowers all flags at once. If that fails, they end with the descriptor.
    pub(crate) fn lower_all(&self) {
        if let Ok(carrier) = self.carrier() {
            range_lock(carrier, libc::F_OFD_SETLK, libc::F_UNLCK, ALL_FLAGS).ok();
        }
    }

    /// Whether another descriptor, of any process, has raised the flag.
    pub(crate) fn is_raised(&self, flag: impl Into<u64>) -> io::Result<bool> {
        let flag = flag.into();
        // Ask whether an exclusive lock would conflict with another lock.
        let kind = range_lock(self.carrier()?, libc::F_OFD_GETLK, libc::F_WRLCK, flag..flag + 1)?;
        Ok(i64::from(kind) != i64::from(libc::F_UNLCK))
    }

    /// Takes an exclusive `flock` on the directory, as [`Disk::lock_dir`] does. Returns `false` if another
    /// descriptor has a lock, or if a signal interrupts the call.
    pub(crate) fn try_lock(&self) -> io::Result<bool> {
        match rustix::fs::flock(self.dir.get()?, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(true),
            Err(Errno::WOULDBLOCK | Errno::INTR) => Ok(false),
            Err(e) => Err(e.into()),
        }
    }

    /// Releases the lock of [`Self::try_lock`].
    pub(crate) fn unlock(&self) -> io::Result<()> {
        Ok(rustix::fs::flock(self.dir.get()?, FlockOperation::Unlock)?)
    }

    /// The inode number of the file `name` in the directory; `None` if it does not exist. Callers compare two
    /// numbers to notice that a file was replaced.
    pub(crate) fn inode(&self, name: &str) -> io::Result<Option<u64>> {
        match rustix::fs::statat(self.dir.get()?, name, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(None),
            status => Ok(Some(status?.st_ino)),
        }
    }

    pub(super) fn open_file(&self, name: &str, flags: OFlags) -> io::Result<OwnedFd> {
        open_in(self.dir.get()?.as_fd(), name, flags | OFlags::NOFOLLOW)
    }

    /// A path of the directory, for calls that take no descriptor. On Linux it is short, and follows the
    /// directory when that moves. Elsewhere it is the path of the open, and a move causes an error.
    pub(super) fn path(&self) -> io::Result<PathBuf> {
        let dir = self.dir.get()?;
        let Some((_, path)) = &self.posix else {
            return Ok(format!("/proc/self/fd/{}", dir.as_raw_fd()).into());
        };
        let held = rustix::fs::fstat(dir)?;
        match rustix::fs::stat(path) {
            Ok(found) if found.st_dev == held.st_dev && found.st_ino == held.st_ino => Ok(path.clone()),
            Ok(_) | Err(Errno::NOENT) => {
                Err(io::Error::other("the store was moved; open it at its new path"))
            }
            Err(e) => Err(e.into()),
        }
    }
}

impl Drop for SharedDirectory {
    fn drop(&mut self) {
        // A close alone may leave the flags raised, because a process that another thread starts has a copy
        // of the descriptor until it executes its program.
        self.lower_all();
    }
}
