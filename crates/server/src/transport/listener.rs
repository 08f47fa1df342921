//! Accepts the connections of every protocol, up to the limits of the node.
//!
//! A connection for gRPC has 5 s to send the first 24 bytes of HTTP/2.
//!
//! Invariants:
//! - Connections never take the last file descriptors of the process, because a node ends when it cannot open
//!   its files. The system always assigns the lowest free number, so it is enough to close each connection
//!   whose number is too high. This also accounts for other listeners, other nodes and an embedding program.
//! - An error during acceptance never ends the listener. It tries again after a pause, to save processor time.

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

/// The file descriptors that clients cannot have. With a low limit, half of all are kept.
const RESERVE_MAX: u64 = 128;
/// The pause after an error during acceptance.
const PAUSE: Duration = Duration::from_millis(100);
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
    fn descriptors_end(self, limit: u64) -> u64 {
        let reserve = RESERVE_MAX.min(limit / 2);
        let eighths = match self {
            Self::Clients => 0,
            Self::Monitoring => 1,
            Self::Nodes => 3,
        };
        limit - reserve + reserve * eighths / 8
    }
}

/// A listening socket with limits.
pub(crate) struct Listener {
    incoming: TcpIncoming,
    /// The free permits for each purpose, in the order in which they are taken.
    permits: Vec<(Purpose, Arc<Semaphore>)>,
    refusals: Arc<Refusals>,
}

/// A connection that has a permit.
pub(crate) struct Accepted {
    pub(crate) stream: TcpStream,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) purpose: Purpose,
    /// Hold this until the connection is closed.
    pub(crate) permit: OwnedSemaphorePermit,
}

impl Listener {
    /// `permits` has the maximum number of connections for each purpose.
    pub(crate) fn new(listener: TcpListener, permits: &[(Purpose, usize)], refusals: Arc<Refusals>) -> Self {
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true)).with_keepalive(Some(KEEPALIVE));
        let permits =
            permits.iter().map(|(purpose, max)| (*purpose, Arc::new(Semaphore::new(*max)))).collect();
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
                    match lacks_descriptors(&error) {
                        true => {
                            self.refusals.record(Reason::Descriptors, None, &format!("{error}; {REMEDY}"));
                        }
                        false => tracing::warn!(%error, "cannot accept a connection; retrying"),
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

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
        let (reason, why) = match lacks_descriptors {
            true => (
                Reason::Descriptors,
                format!("the node keeps the last of its {limit} file descriptors for its files; {REMEDY}"),
            ),
            false => (Reason::ConnectionLimit, format!("{local} is at its limit of connections")),
        };
        self.refusals.record(reason, Some(peer), &why);
        None
    }
}

/// Warns if the process cannot open as many connections as clients may have.
pub(crate) fn warn_of_few_descriptors(connections_max: usize) {
    let limit = descriptors_max();
    let available = Purpose::Clients.descriptors_end(limit);
    if available < connections_max as u64 {
        tracing::warn!(
            "the process may open {limit} files, so clients get fewer than {available} connections instead of \
             {connections_max}; {REMEDY}"
        );
    }
}

/// The limit of the process, which an operator can change while it runs.
fn descriptors_max() -> u64 {
    cfg_select! {
        unix => rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX),
        _ => u64::MAX,
    }
}

fn lacks_descriptors(error: &std::io::Error) -> bool {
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
    match addresses.iter().find(|address| !is_encrypted && !address.ip().is_loopback()) {
        None => Ok(addresses),
        Some(beyond) => Err(refused(format!(
            "other machines can reach {}, and without certificates (--certs) a node listens on 127.0.0.1 or \
             [::1] only",
            beyond.ip()
        ))),
    }
}

/// Binds a listener. Without encryption, the address must be a loopback address.
pub(crate) fn listen_on(address: &str, is_encrypted: bool) -> Result<std::net::TcpListener> {
    bind(&addresses_of(address, is_encrypted)?)
}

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
            [Purpose::Clients, Purpose::Monitoring, Purpose::Nodes].map(|it| it.descriptors_end(limit))
        };
        assert_eq!([ends(64), ends(1_024)], [[32, 36, 44], [896, 912, 944]]);
        assert_eq!(ends(0), [0; 3]);
        assert_eq!(ends(u64::MAX)[2], u64::MAX - 80);
    }
}
