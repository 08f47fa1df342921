//! Binds the ports of a server, and accepts their connections up to its limits. The gRPC port, the HTTP port
//! and the ports of other protocols each have a `Listener`.
//!
//! A listener has a number of *permits* for each `Purpose` that it serves. It keeps a new connection if a
//! purpose has a free permit and also allows the number of the connection's file descriptor. Otherwise it
//! closes the connection at once.
//!
//! Invariants:
//! - Connections never take the last file descriptors of the process, because a node ends when it cannot open
//!   its files. The system always assigns the lowest free number, so it is enough to close each connection
//!   whose number is too high. This also accounts for other listeners, other nodes and an embedding program.
//! - An error during acceptance never ends the listener. It tries again after a pause, to save processor
//!   time.

use std::net::SocketAddr;
use std::net::ToSocketAddrs as _;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::transport::server::TcpIncoming;

use crate::error::{FailureKind, Result, failure, io_failure};
use crate::telemetry::{Reason, Refusals};

/// The *reserve*: the number of file descriptors that clients cannot have. If the process may open fewer than
/// twice as many, the reserve is half of its limit.
const RESERVE_MAX: u64 = 128;
/// The pause after an error during acceptance.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a connection may be idle before TCP keep-alive checks it.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The advice for a process with too few file descriptors.
const REMEDY: &str = "raise the limit with `ulimit -n`, or with LimitNOFILE in systemd";

/// The users of a connection. When descriptors run out, clients are refused first and nodes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Clients,
    Monitoring,
    Nodes,
}

impl Purpose {
    /// The lowest descriptor that such a connection cannot have, if the process may open `limit` files.
    ///
    /// Monitoring and nodes may use a part of the reserve. At least five eighths of it stay for files.
    fn descriptors_end(self, limit: u64) -> u64 {
        let reserve = RESERVE_MAX.min(limit / 2);
        let usable_eighths = match self {
            Self::Clients => 0,
            Self::Monitoring => 1,
            Self::Nodes => 3,
        };
        limit - reserve + reserve * usable_eighths / 8
    }
}

/// A listening socket with limits.
pub(crate) struct Listener {
    incoming: TcpIncoming,
    /// The free permits for each purpose. A new connection tries the purposes in this order.
    permits: Vec<(Purpose, Arc<Semaphore>)>,
    refusals: Arc<Refusals>,
}

/// A connection that has a permit.
pub(crate) struct Accepted {
    pub(crate) stream: TcpStream,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    /// The purpose whose permit the connection got. It says nothing about who the peer really is.
    pub(crate) purpose: Purpose,
    /// Hold this until the connection is closed.
    pub(crate) permit: OwnedSemaphorePermit,
}

impl Listener {
    /// `limits` has the maximum number of connections for each purpose, in the order in which they are tried.
    pub(crate) fn new(listener: TcpListener, limits: &[(Purpose, usize)], refusals: Arc<Refusals>) -> Self {
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true)).with_keepalive(Some(KEEPALIVE));
        let permits =
            limits.iter().map(|(purpose, max)| (*purpose, Arc::new(Semaphore::new(*max)))).collect();
        Self { incoming, permits, refusals }
    }

    /// The next connection that gets a permit. Closes all others immediately.
    pub(crate) async fn accept(&mut self) -> Accepted {
        loop {
            match self.incoming.next().await.expect("a listener has no last connection") {
                Ok(stream) => {
                    if let Some(accepted) = self.admit(stream) {
                        return accepted;
                    }
                }
                Err(error) => {
                    if is_out_of_descriptors(&error) {
                        self.refusals.record(Reason::Descriptors, None, &format!("{error}; {REMEDY}"));
                    } else {
                        tracing::warn!(%error, "cannot accept a connection; retrying");
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Gives the connection a permit of the first purpose that can take it. Otherwise records the refusal,
    /// and closes the connection.
    fn admit(&self, stream: TcpStream) -> Option<Accepted> {
        // Both fail only if the connection has ended already.
        let peer = stream.peer_addr().ok()?;
        let local = stream.local_addr().ok()?;
        let limit = descriptors_max();
        let descriptor = cfg_select! {
            unix => u64::from(std::os::fd::AsRawFd::as_raw_fd(&stream).cast_unsigned()),
            _ => 0,
        };
        let mut lacks_descriptors = false;
        for (purpose, permits) in &self.permits {
            let Ok(permit) = Arc::clone(permits).try_acquire_owned() else { continue };
            if descriptor < purpose.descriptors_end(limit) {
                return Some(Accepted { stream, peer, local, purpose: *purpose, permit });
            }
            lacks_descriptors = true;
        }
        if lacks_descriptors {
            let why =
                format!("the node keeps the last of its {limit} file descriptors for its files; {REMEDY}");
            self.refusals.record(Reason::Descriptors, Some(peer), &why);
        } else {
            let why = format!("{local} is at its limit of connections");
            self.refusals.record(Reason::ConnectionLimit, Some(peer), &why);
        }
        None
    }
}

/// Warns if the process cannot open as many connections as clients may have.
pub(crate) fn warn_of_few_descriptors(connections_max: usize) {
    let limit = descriptors_max();
    let available = Purpose::Clients.descriptors_end(limit);
    if available < connections_max as u64 {
        tracing::warn!(
            "the process may open {limit} files, so clients get fewer than {available} connections instead \
             of {connections_max}; {REMEDY}"
        );
    }
}

/// The number of files that the process may open. It is read anew each time, because an operator can change
/// it while the process runs.
fn descriptors_max() -> u64 {
    cfg_select! {
        unix => rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX),
        _ => u64::MAX,
    }
}

/// Whether `error` says that the process or the system has no free file descriptor.
fn is_out_of_descriptors(error: &std::io::Error) -> bool {
    let codes = cfg_select! {
        unix => [rustix::io::Errno::MFILE.raw_os_error(), rustix::io::Errno::NFILE.raw_os_error()],
        _ => [],
    };
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// Resolves the addresses to listen on. Without encryption, none of them may be reachable from other
/// machines.
pub(crate) fn addresses_of(listen: &str, is_encrypted: bool) -> Result<Vec<SocketAddr>> {
    let refused =
        |why: String| failure(FailureKind::InvalidInput, format!("cannot listen on {listen}: {why}"));
    let resolved =
        listen.to_socket_addrs().map_err(|error| refused(format!("{error}; use the form host:port")))?;
    let addresses: Vec<SocketAddr> = resolved.collect();
    if !is_encrypted && let Some(exposed) = addresses.iter().find(|address| !address.ip().is_loopback()) {
        return Err(refused(format!(
            "other machines can reach {}, and without certificates (--certs) a node listens on 127.0.0.1 or \
             [::1] only",
            exposed.ip()
        )));
    }
    Ok(addresses)
}

/// Binds a listener. Without encryption, the address must be a loopback address.
pub(crate) fn listen_on(address: &str, is_encrypted: bool) -> Result<std::net::TcpListener> {
    bind(&addresses_of(address, is_encrypted)?)
}

/// Binds a non-blocking listener to the first of `addresses` that works.
pub(crate) fn bind(addresses: &[SocketAddr]) -> Result<std::net::TcpListener> {
    let failed = |error: std::io::Error| io_failure(format!("listen on {addresses:?}"), &error);
    let listener = std::net::TcpListener::bind(addresses).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f25_files_keep_descriptors_and_nodes_are_refused_last() {
        let ends = |limit| {
            [Purpose::Clients, Purpose::Monitoring, Purpose::Nodes]
                .map(|purpose| purpose.descriptors_end(limit))
        };
        // The reserve is 32 of 64 descriptors, and 128 of 1,024.
        assert_eq!([ends(64), ends(1_024)], [[32, 36, 44], [896, 912, 944]]);
        assert_eq!(ends(0), [0; 3]);
        // Without a limit nothing overflows, and nodes leave five eighths of the reserve of 128.
        assert_eq!(ends(u64::MAX)[2], u64::MAX - 80);
    }
}
