//! The process at the other end of a socket.

use std::fmt;
use std::os::unix::net::UnixStream;

use super::directory::uses_linux;

/// A process, with its id if the system reveals that. A process in another container has none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(Option<i32>);

impl Peer {
    #[cfg(target_os = "linux")]
    #[expect(unsafe_code, reason = "rustix cannot represent the id 0 of a process in another container")]
    pub(crate) fn of(stream: &UnixStream) -> Self {
        if !uses_linux() {
            return Self(None);
        }
        let socket = std::os::fd::AsRawFd::as_raw_fd(stream);
        let mut peer = libc::ucred { pid: 0, uid: 0, gid: 0 };
        let mut length = libc::socklen_t::try_from(size_of_val(&peer)).expect("three words");
        // SAFETY: `getsockopt` requires a buffer of `length` bytes. Both pointers refer to local variables.
        let code = unsafe {
            libc::getsockopt(
                socket,
                libc::SOL_SOCKET,
                libc::SO_PEERCRED,
                (&raw mut peer).cast(),
                &raw mut length,
            )
        };
        Self((code == 0 && peer.pid > 0).then_some(peer.pid))
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn of(_: &UnixStream) -> Self {
        Self(None)
    }

    pub(crate) fn is_known(self) -> bool {
        self.0.is_some()
    }

    /// Whether the system reports that a signal or a debugger has stopped the process.
    pub(crate) fn is_stopped(self) -> bool {
        let status = self.0.and_then(|id| std::fs::read_to_string(format!("/proc/{id}/status")).ok());
        status.is_some_and(|status| status.contains("\nState:\tT") || status.contains("\nState:\tt"))
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(id) => write!(f, "process {id}"),
            None if uses_linux() => f.write_str("a process in another container"),
            None => f.write_str("another process"),
        }
    }
}
