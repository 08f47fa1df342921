//! The TLS handshake of an incoming connection, which also separates nodes from clients. The gRPC port and
//! the ports of other protocols call `Handshakes::greet` if the server has certificates.
//!
//! 1. The server peeks at the first byte. A client without TLS gets a refusal in plain text.
//! 2. The server reads the client hello. A peer that offers the ALPN protocol of nodes claims to be a node.
//! 3. The server finishes the handshake with the configuration for that side. A node must present a
//!    certificate. For a client, a certificate is optional.
//!
//! In TLS 1.3 a client finishes before the server has verified its certificate. The client therefore counts a
//! connection as established when the first bytes of the server arrive, and reports a refusal with its cause.
//!
//! Invariant: a peer counts as a node only if it presents a certificate of the nodes' CA.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use pentad_protocol::security::{Credentials, Identity, NODE_CA, NODE_PROTOCOL, explain};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;

use crate::telemetry::{Reason, Refusals, Warnings};

const TLS_HANDSHAKE_BYTE: u8 = 22;

/// The response to a client without TLS, as HTTP/2 frames: empty settings, then GOAWAY with the error
/// INADEQUATE_SECURITY and a readable text.
const REFUSAL: &[u8] =
    b"\0\0\0\x04\0\0\0\0\0\0\0\x32\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0cthis node takes encrypted connections only";

/// How long a client without TLS may take to read the refusal.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

/// Whether the peer of a connection is a client or a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Side {
    /// Unknown. Without encryption the node serves its own machine only, and authenticates nobody.
    #[default]
    Unknown,
    /// A client, identified by its token or its certificate.
    Client,
    /// A node with a certificate of the nodes' CA.
    Node,
}

/// Encrypts incoming connections.
pub(crate) struct Handshakes {
    credentials: Arc<Credentials>,
    /// The response to a client without TLS, in the protocol of the port.
    refusal: &'static [u8],
    /// The last logged failure of each node, by its IP address, so that a lasting failure is logged once.
    warnings: Warnings,
    /// The server's counters of refused connections.
    refusals: Arc<Refusals>,
}

impl fmt::Debug for Handshakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshakes").field("credentials", &self.credentials).finish_non_exhaustive()
    }
}

impl Handshakes {
    pub(crate) fn new(credentials: Arc<Credentials>, refusals: Arc<Refusals>) -> Self {
        Self { credentials, refusal: REFUSAL, warnings: Warnings::default(), refusals }
    }

    /// Sets the response to clients without TLS.
    pub(crate) fn refusing_with(self, refusal: &'static [u8]) -> Self {
        Self { refusal, ..self }
    }

    /// Encrypts the connection and identifies the peer. `None` if that fails; the peer gets the reason.
    pub(crate) async fn greet(&self, stream: TcpStream) -> Option<(TlsStream<TcpStream>, Side)> {
        let peer = stream.peer_addr().ok()?;
        let mut side = Side::Client;
        match self.encrypt(stream, &mut side).await {
            Ok(Some(stream)) => {
                if side == Side::Node {
                    self.report_node_connected(peer.ip());
                }
                Some((stream, side))
            }
            Ok(None) => None,
            Err(error) => {
                self.report_failure(&error, peer, side);
                None
            }
        }
    }

    /// Logs the recovery of a node whose last handshake has failed.
    fn report_node_connected(&self, from: IpAddr) {
        let had_failed = self.warnings.resolve(&from.to_string());
        if had_failed {
            tracing::info!(%from, "a node connects again");
        }
    }

    /// Counts and logs a failed handshake.
    fn report_failure(&self, error: &io::Error, peer: SocketAddr, side: Side) {
        let ca = self.credentials.directory().join(NODE_CA);
        let why = explain(error, &ca.display().to_string(), None);
        if side == Side::Client {
            self.refusals.record(Reason::Handshake, Some(peer), &why);
            return;
        }
        // `record` warns only once a minute, so failures of clients could hide that of a node. A node
        // therefore gets a warning of its own.
        self.refusals.count(Reason::Handshake);
        let from = peer.ip();
        if self.warnings.should_log(&from.to_string(), &why) {
            tracing::warn!(%from, %why, "a node cannot connect to this one");
        }
    }

    /// The owner of the peer's certificate, if it has presented one.
    pub(crate) fn identify(&self, stream: &TlsStream<TcpStream>) -> Option<Arc<Identity>> {
        let (_socket, session) = stream.get_ref();
        self.credentials.identify(session).map(Arc::new)
    }

    /// Makes the handshake. Returns `Ok(None)` for a peer that does not begin one.
    ///
    /// Sets `side` as soon as the peer claims to be a node, so that the caller knows the side after an error
    /// too.
    async fn encrypt(&self, stream: TcpStream, side: &mut Side) -> io::Result<Option<TlsStream<TcpStream>>> {
        let mut first = [0];
        // Health checks of load balancers close or reset their connection without a byte.
        if matches!(stream.peek(&mut first).await, Ok(0) | Err(_)) {
            return Ok(None);
        }
        if first[0] != TLS_HANDSHAKE_BYTE {
            let why = "this node takes encrypted connections only";
            self.refusals.record(Reason::NotEncrypted, stream.peer_addr().ok(), why);
            // The client may be gone already.
            drop(refuse_plain(stream, self.refusal).await);
            return Ok(None);
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let offers_node_protocol =
            hello.client_hello().alpn().is_some_and(|mut offered| offered.any(|name| name == NODE_PROTOCOL));
        if offers_node_protocol {
            *side = Side::Node;
        }
        let config = self.credentials.incoming(*side == Side::Node);
        let config = config.ok_or_else(|| io::Error::other("the node has no certificate to present"))?;
        hello.into_stream(config).await.map(Some)
    }
}

/// Whether the peer has presented a valid certificate, and so needs no token to stay connected.
pub(crate) fn is_certified(identity: Option<&Identity>) -> bool {
    matches!(identity, Some(Identity::Node | Identity::Client(_)))
}

/// Sends the reason for the refusal to a client without TLS.
async fn refuse_plain(mut stream: TcpStream, refusal: &[u8]) -> io::Result<()> {
    stream.write_all(refusal).await?;
    stream.shutdown().await?;
    // Closing a socket with unread data would discard the refusal that was just sent. So the server reads
    // until the client closes its side.
    let drain = async {
        let mut unread = [0; 1024];
        while stream.read(&mut unread).await? > 0 {}
        io::Result::Ok(())
    };
    tokio::time::timeout(REFUSAL_MAX, drain).await.unwrap_or(Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_is_two_whole_frames() {
        // The header of an HTTP/2 frame has 9 bytes. The first three are the length of the payload.
        let frame_length = |bytes: &[u8]| u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]) as usize + 9;
        let settings_length = frame_length(REFUSAL);
        let goaway_length = frame_length(&REFUSAL[settings_length..]);
        assert_eq!((settings_length, settings_length + goaway_length), (9, REFUSAL.len()));
    }
}
