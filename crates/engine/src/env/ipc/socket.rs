//! The Unix socket in the directory of a shared store. The process that writes for all others calls
//! [`SharedDirectory::listen`]. The other processes call [`SharedDirectory::connect`], and send it their
//! commits.
//!
//! The socket gets the owner and the permissions of a file of the store, so that the users who may write the
//! store may also connect. The listener and all connections are [`Uninherited`]: a forked child loses them.
//!
//! Each socket starts in non-blocking mode, so that a connect to a process that accepts nothing fails instead
//! of hanging. A finished connection is switched to blocking mode. The listener stays non-blocking, and waits
//! in `poll`. `uses_linux` chooses between the calls of Linux and the portable ones, which tests also run on
//! Linux.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{AtFlags, Gid, Mode, Stat, Uid};
use rustix::io::Errno;
use rustix::net::{AddressFamily, Shutdown, SocketAddrUnix, SocketType};

use super::directory::{SharedDirectory, uses_linux};
use crate::env::{OsRandom, Random, Uninherited, name_missing_ability, uninterrupted};

/// The path in the address of a socket must be shorter than this. POSIX notes that systems have space for 92
/// to 108 bytes.
const ADDRESS_BYTES: usize = 92;

/// A socket that does not block.
fn new_socket<T: AsRawFd + From<OwnedFd>>() -> io::Result<Uninherited<T>> {
    Uninherited::open(|| {
        #[cfg(target_os = "linux")]
        if uses_linux() {
            let flags = rustix::net::SocketFlags::CLOEXEC | rustix::net::SocketFlags::NONBLOCK;
            return Ok(rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?.into());
        }
        // The portable way sets the same options one by one.
        let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None)?;
        rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
        rustix::fs::fcntl_setfl(&socket, rustix::fs::OFlags::NONBLOCK)?;
        #[cfg(target_vendor = "apple")]
        rustix::net::sockopt::set_socket_nosigpipe(&socket, true)?;
        Ok(socket.into())
    })
}

impl SharedDirectory {
    /// Calls `call` with the address of the socket `name`. If the path is too long for an address, the
    /// address leads through a temporary symbolic link to the directory.
    ///
    /// The outer error says that the address could not be made, or its link not removed. The result of `call`
    /// is passed on inside, so a caller unwraps twice.
    fn with_address<T>(&self, name: &str, call: impl FnOnce(&SocketAddrUnix) -> T) -> io::Result<T> {
        let dir = self.path()?;
        if dir.join(name).as_os_str().len() < ADDRESS_BYTES {
            return Ok(call(&SocketAddrUnix::new(dir.join(name))?));
        }
        let mut random = [0; 8];
        OsRandom.fill(&mut random)?;
        let link = std::env::temp_dir().join(format!("pentad-{:016x}", u64::from_le_bytes(random)));
        let address = SocketAddrUnix::new(link.join(name))?;
        rustix::fs::symlink(&dir, &link)?;
        let result = call(&address);
        rustix::fs::unlink(&link)?;
        Ok(result)
    }

    /// Replaces the socket `name`. It gets the owner and the permissions of the file `model`.
    /// Fails with [`io::ErrorKind::Unsupported`] if the file system takes no sockets.
    pub(crate) fn listen(&self, name: &str, model: &str) -> io::Result<Listener> {
        self.try_listen(name, model)
            .map_err(|e| name_missing_ability(e, "sockets", &[libc::EINVAL, libc::EPERM]))
    }

    fn try_listen(&self, name: &str, model: &str) -> io::Result<Listener> {
        let dir = self.dir.get()?;
        // `bind` fails if the name exists. The caller holds the lock of the store, so any socket here is that
        // of a former writer.
        match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(e) => return Err(e.into()),
        }
        let model_status = rustix::fs::statat(dir, model, AtFlags::empty())?;
        let socket = new_socket::<UnixListener>()?;
        let listener = socket.get()?;
        let bound = self.with_address(name, |address| rustix::net::bind(listener, address))?;
        bound?;
        // Nobody can connect before `listen`, so the permissions from the umask do no harm until here.
        copy_permissions(dir, name, &model_status)?;
        copy_owner(dir, name, &model_status)?;
        rustix::net::listen(listener, libc::SOMAXCONN)?;
        let stop = if uses_linux() { None } else { Some(UnixStream::pair()?) };
        Ok(Listener { socket, stop })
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
        // The timeouts are set before the connect, because macOS refuses options once the peer has ended.
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        match self.with_address(name, |address| rustix::net::connect(stream, address))? {
            Err(Errno::NOENT | Errno::CONNREFUSED) => return Ok(None),
            connected => connected?,
        }
        stream.set_nonblocking(false)?;
        Ok(Some(socket))
    }
}

/// Gives the socket `name` the rights to read and to write that `model` has. Removes the socket if that
/// fails.
fn copy_permissions(dir: &OwnedFd, name: &str, model: &Stat) -> io::Result<()> {
    let mode = Mode::from_raw_mode(model.st_mode & 0o666);
    if let Err(e) = rustix::fs::chmodat(dir, name, mode, AtFlags::empty()) {
        // The first error matters more, and the next writer removes a leftover.
        rustix::fs::unlinkat(dir, name, AtFlags::empty()).ok();
        return Err(e.into());
    }
    Ok(())
}

/// Gives the socket `name` the group and the user of `model`, as far as this process may.
fn copy_owner(dir: &OwnedFd, name: &str, model: &Stat) -> io::Result<()> {
    // Two calls, because the process may be allowed to change only the group.
    let change_of_group = (None, Some(Gid::from_raw(model.st_gid)));
    let change_of_user = (Some(Uid::from_raw(model.st_uid)), None);
    for (user, group) in [change_of_group, change_of_user] {
        match rustix::fs::chownat(dir, name, user, group, AtFlags::SYMLINK_NOFOLLOW) {
            // A refusal does no harm. This user then writes by the rights of the group or of others, and the
            // owner of the store has those rights too.
            Ok(()) | Err(Errno::PERM | Errno::INVAL) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

/// A socket that accepts connections.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: Uninherited<UnixListener>,
    /// Only Linux can end a wait by a shutdown of the listening socket. Elsewhere [`Self::accept`] also waits
    /// on the second socket of this pair, and [`Self::stop`] shuts down the first.
    stop: Option<(UnixStream, UnixStream)>,
}

impl Listener {
    /// Waits for a connection; `None` after [`Self::stop`]. An error concerns only this call, so the caller
    /// may call again.
    pub(crate) fn accept(&self) -> io::Result<Option<Uninherited<UnixStream>>> {
        let listener = self.socket.get()?;
        let mut polled = vec![PollFd::new(listener, PollFlags::IN)];
        if let Some((_, stop_receiver)) = &self.stop {
            polled.push(PollFd::new(stop_receiver, PollFlags::IN));
        }
        // Wait in `poll` and not in `accept`, because `Uninherited::open` must not block.
        uninterrupted(|| Ok(poll(&mut polled, None)?))?;
        let is_listener_shut_down = polled[0].revents().contains(PollFlags::HUP);
        let is_pair_shut_down = polled.get(1).is_some_and(|receiver| !receiver.revents().is_empty());
        if is_listener_shut_down || is_pair_shut_down {
            return Ok(None);
        }
        let stream = Uninherited::open(|| listener.accept().map(|(stream, _)| stream))?;
        // On macOS a connection inherits the non-blocking mode of its listener.
        stream.get()?.set_nonblocking(false)?;
        Ok(Some(stream))
    }

    /// Makes [`Self::accept`] return `None`, also in a thread that is waiting in it.
    pub(crate) fn stop(&self) -> io::Result<()> {
        // This fails in a forked child, which must not stop its parent.
        let listener = self.socket.get()?;
        let socket = match &self.stop {
            Some((stop_sender, _)) => stop_sender.as_fd(),
            None => listener.as_fd(),
        };
        Ok(rustix::net::shutdown(socket, Shutdown::Both)?)
    }
}
