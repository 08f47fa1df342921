//! The start of an encrypted connection: separates nodes from clients, and requests the right certificates.
//!
//! In TLS 1.3 a client finishes before the server has verified its certificate. The client therefore counts a
//! connection as established when the first bytes of the server arrive, and reports a refusal with its cause.
//!
//! Invariant: a peer counts as a node only if it presents a certificate of the nodes' CA. Nodes identify
//! themselves by their ALPN protocol. For clients, a certificate is optional.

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

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

/// The response to a client without TLS, as HTTP/2 frames: empty settings, then GOAWAY with the error
/// INADEQUATE_SECURITY and a readable text.
const REFUSAL: &[u8] =
    b"\0\0\0\x04\0\0\0\0\0\0\0\x32\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0cthis node takes encrypted connections only";

/// How long a client without TLS may take to read the refusal.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

/// The peer of a connection.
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
    refusal: &'static [u8],
    warnings: Warnings,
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
        let from = peer.ip();
        let mut side = Side::Client;
        match self.encrypt(stream, &mut side).await {
            Ok(Some(stream)) => {
                if side == Side::Node && self.warnings.resolve(&from.to_string()) {
                    tracing::info!(%from, "a node connects again");
                }
                Some((stream, side))
            }
            Ok(None) => None,
            Err(error) => {
                let ca = self.credentials.directory().join(NODE_CA);
                let why = explain(&error, &ca.display().to_string(), None);
                if side == Side::Client {
                    self.refusals.record(Reason::Handshake, Some(peer), &why);
                    return None;
                }
                // Warnings about clients must not hide those about nodes.
                self.refusals.count(Reason::Handshake);
                if self.warnings.should_log(&from.to_string(), &why) {
                    tracing::warn!(%from, %why, "a node cannot connect to this one");
                }
                None
            }
        }
    }

    /// The owner of the peer's certificate, if it has presented one.
    pub(crate) fn identify(&self, stream: &TlsStream<TcpStream>) -> Option<Arc<Identity>> {
        self.credentials.identify(stream.get_ref().1).map(Arc::new)
    }

    async fn encrypt(&self, stream: TcpStream, side: &mut Side) -> io::Result<Option<TlsStream<TcpStream>>> {
        let mut first = [0];
        // Health checks of load balancers close or reset their connection without a byte.
        if matches!(stream.peek(&mut first).await, Ok(0) | Err(_)) {
            return Ok(None);
        }
        if first[0] != HANDSHAKE {
            let why = "this node takes encrypted connections only";
            self.refusals.record(Reason::NotEncrypted, stream.peer_addr().ok(), why);
            // The client may be gone already.
            drop(refuse_plain(stream, self.refusal).await);
            return Ok(None);
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let names_nodes =
            hello.client_hello().alpn().is_some_and(|mut named| named.any(|name| name == NODE_PROTOCOL));
        if names_nodes {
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
    // Closing a socket with unread data would discard the refusal that was just sent.
    let rest = async {
        let mut unread = [0; 1024];
        while stream.read(&mut unread).await? > 0 {}
        io::Result::Ok(())
    };
    tokio::time::timeout(REFUSAL_MAX, rest).await.unwrap_or(Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_is_two_whole_frames() {
        let frame = |bytes: &[u8]| u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]) as usize + 9;
        let settings = frame(REFUSAL);
        assert_eq!((settings, settings + frame(&REFUSAL[settings..])), (9, REFUSAL.len()));
    }
}
