//! A directory in which processes find each other, by flags and by a socket.
//!
//! A *flag* is a shared lock on one byte of the directory, which belongs to an open file description. It needs
//! no right to write, blocks nobody, and ends with its process. Others test for it without taking a lock.
#![expect(unsafe_code, reason = "rustix has no locks on byte ranges")]

use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{AtFlags, FlockOperation, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;

use crate::env::{Disk, Uninherited, uninterrupted};

/// A descriptor of a directory, with its own flags.
#[derive(Debug)]
pub(crate) struct SharedDirectory(Uninherited<OwnedFd>);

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

/// A socket that does not block.
fn new_socket<T: AsRawFd + From<OwnedFd>>() -> io::Result<Uninherited<T>> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
    #[cfg(target_os = "linux")]
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    #[cfg(not(target_os = "linux"))]
    let flags = SocketFlags::empty();
    Uninherited::open(|| Ok(socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?.into()))
}

impl SharedDirectory {
    /// Opens a held directory again. `None` if the disk, the file system or the platform has no flags.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> io::Result<Option<Self>> {
        // On macOS these locks conflict with the writer's `flock`.
        let Some(held) = disk.descriptor(dir).filter(|_| cfg!(target_os = "linux")) else { return Ok(None) };
        let opened = Self(Uninherited::open(|| open_in(held, ".", OFlags::RDONLY | OFlags::DIRECTORY))?);
        Ok(opened.is_raised(0_u64).is_ok().then_some(opened))
    }

    pub(crate) fn raise(&self, flag: impl Into<u64>) -> io::Result<()> {
        let flag = flag.into();
        self.raise_all(flag..flag + 1)
    }

    pub(crate) fn raise_all(&self, flags: Range<u64>) -> io::Result<()> {
        range_lock(self.0.get()?.as_fd(), libc::F_OFD_SETLK, libc::F_RDLCK, flags).map(drop)
    }

    pub(crate) fn lower(&self, flag: impl Into<u64>) -> io::Result<()> {
        let flag = flag.into();
        range_lock(self.0.get()?.as_fd(), libc::F_OFD_SETLK, libc::F_UNLCK, flag..flag + 1).map(drop)
    }

    /// Lowers all flags at once. If that fails, they end with the descriptor.
    pub(crate) fn lower_all(&self) {
        drop(self.0.get().and_then(|dir| range_lock(dir.as_fd(), libc::F_OFD_SETLK, libc::F_UNLCK, 0..0)));
    }

    /// Whether another descriptor, of any process, has raised the flag.
    pub(crate) fn is_raised(&self, flag: impl Into<u64>) -> io::Result<bool> {
        let flag = flag.into();
        let kind = range_lock(self.0.get()?.as_fd(), libc::F_OFD_GETLK, libc::F_WRLCK, flag..flag + 1)?;
        Ok(i64::from(kind) != i64::from(libc::F_UNLCK))
    }

    /// Takes the exclusive lock of [`Disk::lock_dir`], unless another descriptor has a lock.
    pub(crate) fn try_lock(&self) -> io::Result<bool> {
        match rustix::fs::flock(self.0.get()?, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK | Errno::INTR) => Ok(false),
            locked => Ok(locked.map(|()| true)?),
        }
    }

    pub(crate) fn unlock(&self) -> io::Result<()> {
        Ok(rustix::fs::flock(self.0.get()?, FlockOperation::Unlock)?)
    }

    /// The inode number of a file; `None` if it does not exist.
    pub(crate) fn inode(&self, name: &str) -> io::Result<Option<u64>> {
        match rustix::fs::statat(self.0.get()?, name, AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(None),
            status => Ok(Some(status?.st_ino)),
        }
    }

    pub(super) fn open_file(&self, name: &str, flags: OFlags) -> io::Result<OwnedFd> {
        open_in(self.0.get()?.as_fd(), name, flags | OFlags::NOFOLLOW)
    }

    /// A path that follows the directory when it moves. It is short enough for the address of a socket.
    pub(super) fn path(&self) -> io::Result<PathBuf> {
        Ok(format!("/proc/self/fd/{}", self.0.get()?.as_raw_fd()).into())
    }

    /// Replaces the socket `name`. It gets the owner and the permissions of the file `model`.
    pub(crate) fn listen(&self, name: &str, model: &str) -> io::Result<Listener> {
        let dir = self.0.get()?;
        match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(e) => return Err(e.into()),
        }
        let model = rustix::fs::statat(dir, model, AtFlags::empty())?;
        let socket = new_socket::<UnixListener>()?;
        rustix::net::bind(socket.get()?, &rustix::net::SocketAddrUnix::new(self.path()?.join(name))?)?;
        // Nobody can connect before `listen`, so the umask does not matter.
        rustix::fs::chmodat(dir, name, Mode::from_raw_mode(model.st_mode & 0o666), AtFlags::empty())?;
        for (user, group) in
            [(None, Some(Gid::from_raw(model.st_gid))), (Some(Uid::from_raw(model.st_uid)), None)]
        {
            match rustix::fs::chownat(dir, name, user, group, AtFlags::SYMLINK_NOFOLLOW) {
                // This user writes by the rights of the group or of others, and so can the owner.
                Ok(()) | Err(Errno::PERM | Errno::INVAL) => {}
                Err(e) => return Err(e.into()),
            }
        }
        rustix::net::listen(socket.get()?, libc::SOMAXCONN)?;
        Ok(Listener(socket))
    }

    /// Connects to the socket `name`; `None` if nobody listens. A full backlog causes
    /// [`io::ErrorKind::WouldBlock`], and so does a later read or write that waits for `timeout`.
    pub(crate) fn connect(
        &self,
        name: &str,
        timeout: Duration,
    ) -> io::Result<Option<Uninherited<UnixStream>>> {
        let socket = new_socket::<UnixStream>()?;
        let stream = socket.get()?;
        match rustix::net::connect(stream, &rustix::net::SocketAddrUnix::new(self.path()?.join(name))?) {
            Err(Errno::NOENT | Errno::CONNREFUSED) => return Ok(None),
            connected => connected?,
        }
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Some(socket))
    }
}

impl Drop for SharedDirectory {
    fn drop(&mut self) {
        // A process that another thread starts has a copy of the descriptor until it executes its program.
        self.lower_all();
    }
}

/// A socket that accepts connections.
#[derive(Debug)]
pub(crate) struct Listener(Uninherited<UnixListener>);

impl Listener {
    /// Waits for a connection; `None` after [`Self::stop`].
    pub(crate) fn accept(&self) -> io::Result<Option<Uninherited<UnixStream>>> {
        use rustix::event::{PollFd, PollFlags, poll};
        let listener = self.0.get()?;
        let mut polled = [PollFd::new(listener, PollFlags::IN)];
        uninterrupted(|| Ok(poll(&mut polled, None)?))?;
        if polled[0].revents().contains(PollFlags::HUP) {
            return Ok(None);
        }
        Uninherited::open(|| listener.accept().map(|(stream, _)| stream)).map(Some)
    }

    pub(crate) fn stop(&self) -> io::Result<()> {
        Ok(rustix::net::shutdown(self.0.get()?, rustix::net::Shutdown::Both)?)
    }
}
