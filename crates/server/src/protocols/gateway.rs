//! The types with which another crate serves its own protocol, such as Redis or etcd, on a port of the
//! server.
//!
//! 1. The crate implements `Protocol`, and passes it to `Server::serve_protocol`.
//! 2. The server accepts and encrypts each connection, and calls `Protocol::serve` with the `Connection` and
//!    a `Gateway`.
//! 3. The protocol reads the client's token in its own format, and passes it to `Gateway::admit`.
//! 4. That call returns a `Guest`: the keyspace with the rights of this client. The protocol runs the
//!    client's commands on it.
//!
//! Invariant: the clients of such a protocol pass the same checks as all others. A server with certificates
//! encrypts their connections, and checks the scopes and the rate of the token for each call.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use pentad_protocol::Failure;
use pentad_protocol::security::{CLIENT_PROTOCOL, Identity};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::access::{Access, NO_TOKEN, Service};
use crate::accounts::{Account, Reservation};
use crate::guest::Guest;
use crate::telemetry::{Process, Reason};
use crate::transport::{Socket, Transport};

/// A protocol that a node speaks beside its own.
pub trait Protocol: Send + Sync + 'static {
    /// The answer to a client without TLS, where the node takes encrypted connections only.
    const PLAIN_REFUSAL: &'static [u8];

    /// The name of the protocol in the log and in the list of clients.
    const NAME: &'static str = "other";

    /// Serves one connection until it ends.
    fn serve(&self, connection: Connection, gateway: Gateway) -> impl Future<Output = ()> + Send;

    /// The background work of the protocol. The server starts it once, and it may run as long as the node.
    /// Does nothing by default.
    fn work(&self, gateway: Gateway) -> impl Future<Output = ()> + Send {
        drop(gateway);
        std::future::ready(())
    }
}

/// A connection of a client, encrypted where the node has certificates.
pub struct Connection {
    pub(super) stream: Transport,
    pub(super) peer: SocketAddr,
}

impl Connection {
    /// Whether the client has chosen HTTP/2 in its TLS handshake.
    pub fn is_http2(&self) -> bool {
        let Socket::Encrypted(stream) = &self.stream.socket else { return false };
        let (_socket, session) = stream.get_ref();
        // `CLIENT_PROTOCOL` is the ALPN name of HTTP/2.
        session.alpn_protocol() == Some(CLIENT_PROTOCOL)
    }

    /// The address of the client.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Lets the client of a connection make calls, once it has shown its token.
#[derive(Clone)]
pub struct Gateway {
    /// The state that all ports of the server share.
    pub(super) service: Arc<Service>,
    /// Counts the memory and the traffic of the connection. The gateway of `Protocol::work` has no
    /// connection, and uses the server's own account.
    pub(super) account: Arc<Account>,
    /// The owner of the client's certificate, or the reason for refusing it; `None` without a certificate.
    pub(super) identity: Option<Arc<Identity>>,
    /// The host and port at which clients reach this protocol.
    pub(super) address: Arc<str>,
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gateway").field("needs_token", &self.needs_token()).finish_non_exhaustive()
    }
}

impl Gateway {
    /// Whether a client has to show a token or a certificate.
    pub fn needs_token(&self) -> bool {
        self.service.needs_token(self.is_encrypted())
    }

    /// Whether the client has presented a certificate, valid or not.
    pub fn has_certificate(&self) -> bool {
        self.identity.is_some()
    }

    /// The host and port at which clients reach this protocol. If it listens on all interfaces, the host is
    /// the node's advertised one.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Checks that the leader commits writes.
    ///
    /// # Errors
    ///
    /// There is no leader, the leader does not answer, or no majority has answered the leader for some
    /// seconds.
    pub async fn check_leader(&self) -> Result<(), Failure> {
        self.service.backend.check_leader().await
    }

    /// Whether the connections use TLS.
    pub fn is_encrypted(&self) -> bool {
        self.service.host.peers.credentials.is_some()
    }

    /// The resident memory of the process in bytes, if the system reports it.
    pub fn resident_bytes(&self) -> Option<u64> {
        Process::now().resident_bytes
    }

    /// The most connections that the port accepts.
    pub fn connections_max(&self) -> usize {
        self.service.host.limits.connections
    }

    /// The configured limit on the streams of a connection.
    pub fn streams_max(&self) -> u32 {
        self.service.host.limits.streams
    }

    /// A client that may do everything, for the work of the protocol itself.
    pub fn trusted(&self) -> Guest {
        Guest {
            service: Arc::clone(&self.service),
            access: Access::Full,
            account: None,
            waits_for_locks: false,
            is_owner: false,
        }
    }

    /// The account that counts the memory and the traffic of this connection.
    #[doc(hidden)]
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// An empty reservation for memory that belongs to no single connection.
    #[doc(hidden)]
    pub fn reservation_of_server(&self) -> Reservation {
        self.service.host.own_account.reservation()
    }

    /// Admits a client with this token, or else with the certificate of its connection.
    ///
    /// # Errors
    ///
    /// The token is missing, unknown, revoked or expired.
    pub async fn admit(&self, token: Option<&str>) -> Result<Guest, Failure> {
        let access = self
            .service
            .access(token, self.identity.as_deref(), self.is_encrypted(), self.account.peer())
            .await?;
        Ok(Guest::admitted(&self.service, access, &self.account))
    }

    /// Counts and logs a request that the protocol has refused itself, because the client had sent no token.
    /// Refusals by [`Gateway::admit`] and by a [`Guest`] need no report.
    pub fn report_missing_token(&self) {
        self.service.host.telemetry.refusals.record(Reason::NoToken, self.account.peer(), NO_TOKEN);
    }

    /// Counts and logs a connection that the protocol closes because its client speaks a different protocol.
    pub fn report_wrong_protocol(&self, why: &str) {
        self.service.host.telemetry.refusals.record(Reason::WrongProtocol, self.account.peer(), why);
    }
}
