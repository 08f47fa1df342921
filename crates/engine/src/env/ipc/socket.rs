//! The socket in the directory of a shared store.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{AtFlags, Gid, Mode, Uid};
use rustix::io::Errno;
use rustix::net::{AddressFamily, Shutdown, SocketAddrUnix, SocketType};

use super::directory::{SharedDirectory, uses_linux};
use crate::env::{OsRandom, Random, Uninherited, name_missing_ability, uninterrupted};

/// POSIX reports addresses with space for 92 to 108 bytes.
const ADDRESS_BYTES: usize = 92;

/// A socket that does not block.
fn new_socket<T: AsRawFd + From<OwnedFd>>() -> io::Result<Uninherited<T>> {
    Uninherited::open(|| {
        #[cfg(target_os = "linux")]
        if uses_linux() {
            let flags = rustix::net::SocketFlags::CLOEXEC | rustix::net::SocketFlags::NONBLOCK;
            return Ok(rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?.into());
        }
        let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None)?;
        rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
        rustix::fs::fcntl_setfl(&socket, rustix::fs::OFlags::NONBLOCK)?;
        #[cfg(target_vendor = "apple")]
        rustix::net::sockopt::set_socket_nosigpipe(&socket, true)?;
        Ok(socket.into())
    })
}

impl SharedDirectory {
    /// Calls `call` with the address of the socket `name`. For a long path, a symbolic link exists meanwhile.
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
        match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(e) => return Err(e.into()),
        }
        let model = rustix::fs::statat(dir, model, AtFlags::empty())?;
        let socket = new_socket::<UnixListener>()?;
        let listener = socket.get()?;
        self.with_address(name, |address| rustix::net::bind(listener, address))??;
        // Nobody can connect before `listen`, so the umask does not matter.
        let mode = Mode::from_raw_mode(model.st_mode & 0o666);
        if let Err(e) = rustix::fs::chmodat(dir, name, mode, AtFlags::empty()) {
            // The first error matters more, and the next writer removes a leftover.
            rustix::fs::unlinkat(dir, name, AtFlags::empty()).ok();
            return Err(e.into());
        }
        // Two calls, because the process may be allowed to change only the group.
        let change_of_group = (None, Some(Gid::from_raw(model.st_gid)));
        let change_of_user = (Some(Uid::from_raw(model.st_uid)), None);
        for (user, group) in [change_of_group, change_of_user] {
            match rustix::fs::chownat(dir, name, user, group, AtFlags::SYMLINK_NOFOLLOW) {
                // This user writes by the rights of the group or of others, and so can the owner.
                Ok(()) | Err(Errno::PERM | Errno::INVAL) => {}
                Err(e) => return Err(e.into()),
            }
        }
        rustix::net::listen(listener, libc::SOMAXCONN)?;
        Ok(Listener { socket, stop: if uses_linux() { None } else { Some(UnixStream::pair()?) } })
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
        // macOS refuses options once the peer has ended.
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

/// A socket that accepts connections.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: Uninherited<UnixListener>,
    /// Only Linux can shut a listening socket down. Elsewhere the shutdown of this pair ends a wait.
    stop: Option<(UnixStream, UnixStream)>,
}

impl Listener {
    /// Waits for a connection; `None` after [`Self::stop`].
    pub(crate) fn accept(&self) -> io::Result<Option<Uninherited<UnixStream>>> {
        let listener = self.socket.get()?;
        let mut polled = vec![PollFd::new(listener, PollFlags::IN)];
        polled.extend(self.stop.iter().map(|(_, end)| PollFd::new(end, PollFlags::IN)));
        uninterrupted(|| Ok(poll(&mut polled, None)?))?;
        if polled[0].revents().contains(PollFlags::HUP)
            || polled.get(1).is_some_and(|end| !end.revents().is_empty())
        {
            return Ok(None);
        }
        let stream = Uninherited::open(|| listener.accept().map(|(stream, _)| stream))?;
        // On macOS a connection inherits the mode of its listener.
        stream.get()?.set_nonblocking(false)?;
        Ok(Some(stream))
    }

    pub(crate) fn stop(&self) -> io::Result<()> {
        let socket = self.stop.as_ref().map_or(self.socket.get()?.as_fd(), |(end, _)| end.as_fd());
        Ok(rustix::net::shutdown(socket, Shutdown::Both)?)
    }
}
