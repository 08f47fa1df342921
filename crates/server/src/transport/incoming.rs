//! The stream of incoming connections for the gRPC server, which clients and other nodes share.
//!
//! 1. The listener accepts a connection, and gives it a permit.
//! 2. If the server has certificates, a separate task makes the TLS handshake.
//! 3. The gRPC server reads from the `Connection`. The read fails unless the HTTP/2 *preface*, the fixed
//!    first 24 bytes of a client, arrives within 5 s.
//!
//! Clients must not use up the connections of other nodes, but only the first request shows who uses a
//! connection. So the server accepts some more connections than clients may have, and marks these as
//! *reserved* for nodes. It closes a reserved connection if a client uses it, or if no node uses it within
//! the same 5 s.
//!
//! Invariant: a connection holds its permit from its acceptance until it is closed.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream;
use futures_util::stream::{Stream, StreamExt as _};
use pentad_protocol::security::{Credentials, Identity};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Sleep;
use tonic::Status;
use tonic::transport::server::Connected;

use super::handshake::{Handshakes, Side, is_certified};
use super::listener::{Accepted, Listener, Purpose};
use super::stream::{Socket, Transport};
use crate::accounts::{Account, Accounts};
use crate::limits::Limits;

/// The number of reserved connections. It allows several for each node, including old ones that are not
/// closed yet.
const NODES_MAX: usize = 64;
/// How long a connection may take for its TLS handshake, and then again for its complete preface. A reserved
/// connection must also bring the request of a node within that second period.
const SILENT_MAX: Duration = Duration::from_secs(5);
/// The length of the HTTP/2 connection preface.
const PREFACE_BYTES: usize = 24;

/// Accepts connections on `listener`: up to the limit, and some more for other nodes. Closes all
/// others immediately.
pub(crate) fn incoming(
    listener: TcpListener,
    limits: Limits,
    credentials: Option<Arc<Credentials>>,
    accounts: &Arc<Accounts>,
) -> Pin<Box<dyn Stream<Item = io::Result<Connection>> + Send>> {
    let permits = [(Purpose::Clients, limits.connections), (Purpose::Nodes, NODES_MAX)];
    let listener = Listener::new(listener, &permits, Arc::clone(&accounts.refusals));
    let sockets =
        stream::unfold(listener, |mut listener| async move { Some((listener.accept().await, listener)) });
    let registry = Arc::clone(accounts);
    let connections = sockets.map(move |accepted| Connection::new(accepted, &registry));
    let Some(credentials) = credentials else { return connections.map(Ok).boxed() };

    let handshakes = Arc::new(Handshakes::new(credentials, Arc::clone(&accounts.refusals)));
    // Each handshake gets a task, so that none delays another.
    let running_handshakes = connections.map(move |connection| {
        let handshakes = Arc::clone(&handshakes);
        async move {
            let task = tokio::spawn(connection.encrypt(handshakes, limits.asks_for_tokens));
            task.await.map_err(io::Error::other)
        }
    });
    // There are never more handshakes than permits.
    let outcomes = running_handshakes.buffer_unordered(limits.connections.saturating_add(NODES_MAX));
    // A failed handshake yields `Ok(None)`, and is left out of the stream.
    outcomes.filter_map(async |outcome| outcome.transpose()).boxed()
}

/// The facts about a connection that the router needs. Each request has a clone among its extensions.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionInfo {
    /// Present if the connection is reserved for nodes.
    reserved: Option<Arc<Reserved>>,
    /// Whether the TLS handshake has shown a client or a node.
    side: Side,
    /// The owner of the peer's certificate, if the peer has presented one.
    identity: Option<Arc<Identity>>,
    peer: SocketAddr,
    /// Lists the connection on the server, and counts its memory and its traffic.
    pub(crate) account: Arc<Account>,
}

/// Who has sent requests on a reserved connection. The router sets the flags, and `Connection::poll_read`
/// acts on them.
#[derive(Debug, Default)]
struct Reserved {
    has_node_request: AtomicBool,
    has_client_request: AtomicBool,
}

impl ConnectionInfo {
    /// The kind of the peer.
    pub(crate) fn side(&self) -> Side {
        self.side
    }

    /// The owner of the peer's certificate.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.identity.as_deref()
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Whether a client has sent a request on a reserved connection, which therefore has to end.
    fn is_taken_by_client(&self) -> bool {
        self.reserved.as_ref().is_some_and(|reserved| reserved.has_client_request.load(Ordering::Relaxed))
    }

    /// Whether the connection is reserved for nodes, and no node has used it yet.
    fn awaits_node(&self) -> bool {
        self.reserved.as_ref().is_some_and(|reserved| !reserved.has_node_request.load(Ordering::Relaxed))
    }

    /// The router calls this for each request of a node. The server then lists the connection as that of a
    /// node, and a reserved connection stays open.
    pub(crate) fn note_node(&self) {
        self.account.activity().protocol = Account::PEER;
        if let Some(reserved) = &self.reserved {
            reserved.has_node_request.store(true, Ordering::Relaxed);
        }
    }

    /// The router calls this for each request of a client. On a reserved connection it refuses the request,
    /// and makes the next read end the connection.
    pub(crate) fn check(&self) -> Result<(), Status> {
        let Some(reserved) = &self.reserved else { return Ok(()) };
        reserved.has_client_request.store(true, Ordering::Relaxed);
        Err(Status::unavailable(
            "this node is at its limit of client connections; ask another node, or try again later",
        ))
    }
}

/// A connection. It is closed if it stays silent at the start.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Transport,
    /// `None` once the preface has arrived and, on a reserved connection, a node has sent a request.
    preface: Option<Preface>,
    info: ConnectionInfo,
    /// Counts the connection against the limit until it is dropped.
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    fn new(Accepted { stream, peer, local, purpose, permit }: Accepted, accounts: &Arc<Accounts>) -> Self {
        let reserved = (purpose == Purpose::Nodes).then(Arc::default);
        let registration = accounts.register("pentad", peer, local);
        let account = Arc::clone(&registration.account);
        let info = ConnectionInfo { reserved, side: Side::default(), identity: None, peer, account };
        let stream = Transport { socket: Socket::Plain(stream), registration };
        Self { stream, preface: Some(Preface::expected()), info, _permit: permit }
    }

    /// Adds TLS to the connection; `None` if the handshake fails or takes too long.
    async fn encrypt(mut self, handshakes: Arc<Handshakes>, asks_for_tokens: bool) -> Option<Self> {
        let Socket::Plain(stream) = self.stream.socket else { return Some(self) };
        let greeted = tokio::time::timeout(SILENT_MAX, handshakes.greet(stream)).await.ok()?;
        let (stream, side) = greeted?;
        self.info.side = side;
        self.info.identity = handshakes.identify(&stream);
        let is_client_without_certificate = side == Side::Client && !is_certified(self.info.identity());
        if asks_for_tokens && is_client_without_certificate {
            // The account closes the connection unless a valid token arrives in time.
            self.info.account.require_authentication();
        }
        self.stream.socket = Socket::Encrypted(Box::new(stream));
        // The time for the preface starts anew after the handshake.
        self.preface = Some(Preface::expected());
        Some(self)
    }
}

/// The wait for the HTTP/2 preface of a new connection.
#[derive(Debug)]
struct Preface {
    missing_bytes: usize,
    deadline: Pin<Box<Sleep>>,
}

impl Preface {
    /// Starts the wait.
    fn expected() -> Self {
        Self { missing_bytes: PREFACE_BYTES, deadline: Box::pin(tokio::time::sleep(SILENT_MAX)) }
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        self.info.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.info.is_taken_by_client() {
            // A read of no bytes makes the gRPC server think that the peer has closed the connection.
            return Poll::Ready(Ok(()));
        }
        let filled_before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let awaits_node = self.info.awaits_node();
        let Some(Preface { missing_bytes, deadline }) = &mut self.preface else {
            return read;
        };
        let received_bytes = buffer.filled().len() - filled_before;
        *missing_bytes = missing_bytes.saturating_sub(received_bytes);
        if *missing_bytes == 0 && !awaits_node {
            self.preface = None;
            return read;
        }
        // Polling the deadline also makes its timer wake this task, even if the peer stays silent.
        if deadline.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    /// The incoming connections of a server without TLS, whose clients may have `connections` of them.
    fn plain(
        listener: TcpListener,
        connections: usize,
    ) -> stream::BoxStream<'static, io::Result<Connection>> {
        incoming(
            listener,
            Limits { connections, ..Limits::default() },
            None,
            &Accounts::new(0, Arc::default()),
        )
    }

    async fn listener() -> (TcpListener, std::net::SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn f24_connections_beyond_the_limit_are_closed_until_one_ends() {
        let (listener, address) = listener().await;
        let mut connections = plain(listener, 2);

        // Two connections take the permits of clients.
        let _clients =
            [TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap()];
        let first = connections.next().await.unwrap().unwrap();
        let _second = connections.next().await.unwrap().unwrap();
        let Socket::Plain(stream) = &first.stream.socket else { panic!("it is not encrypted") };
        assert!(stream.nodelay().unwrap(), "small answers are sent at once");

        // The next connections take all reserved permits.
        let mut reserved = Vec::new();
        for _ in 0..NODES_MAX {
            let client = TcpStream::connect(address).await.unwrap();
            let connection = connections.next().await.unwrap().unwrap();
            assert!(connection.info.awaits_node(), "clients have their number");
            reserved.push((client, connection));
        }

        // One more connection is closed at once.
        let mut beyond = TcpStream::connect(address).await.unwrap();
        let mut byte = [0];
        let timeout = tokio::time::sleep(Duration::from_secs(5));
        tokio::select! {
            read = beyond.read(&mut byte) => assert!(matches!(read, Ok(0) | Err(_)), "it is closed"),
            _ = connections.next() => panic!("it is let in"),
            () = timeout => panic!("it is left to wait"),
        }

        // A connection that ends frees its permit for the next client.
        drop(first);
        let _client = TcpStream::connect(address).await.unwrap();
        let connection = connections.next().await.unwrap().unwrap();
        assert!(!connection.info.awaits_node());
    }

    #[tokio::test]
    async fn f24_a_client_on_a_connection_for_nodes_is_refused_and_its_connection_ends() {
        let (listener, address) = listener().await;
        let mut connections = plain(listener, 1);

        // A client may use a connection within the limit.
        let mut client = TcpStream::connect(address).await.unwrap();
        let first = connections.next().await.unwrap().unwrap();
        first.connect_info().check().expect("it is for everybody");
        assert!(!first.info.is_taken_by_client());
        drop(first);
        drop(client);

        // Another client takes the only permit of clients, so `second` is a reserved connection.
        let _first = TcpStream::connect(address).await.unwrap();
        let _counted = connections.next().await.unwrap().unwrap();
        client = TcpStream::connect(address).await.unwrap();
        let mut second = connections.next().await.unwrap().unwrap();
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nand more").await.unwrap();
        let mut bytes = [0; PREFACE_BYTES];
        second.read_exact(&mut bytes).await.unwrap();

        // The request of a client is refused there, and the connection ends although it has unread bytes.
        assert_eq!(second.connect_info().check().unwrap_err().code(), tonic::Code::Unavailable);
        assert_eq!(second.read(&mut bytes).await.unwrap(), 0, "as if the client had gone");
    }

    #[tokio::test]
    async fn f24_a_connection_that_says_nothing_or_not_all_of_its_beginning_is_given_up() {
        // The client sends nothing, or only half of the preface.
        for sent in [&b""[..], b"PRI * HTTP/2"] {
            let (listener, address) = listener().await;
            let mut connections = plain(listener, 2);
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(sent).await.unwrap();
            let mut connection = connections.next().await.unwrap().unwrap();
            let begun = Instant::now();
            let mut bytes = Vec::new();
            let read = connection.read_to_end(&mut bytes);
            let read = tokio::time::timeout(SILENT_MAX * 3, read).await.expect("it is given up");
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
            assert!(begun.elapsed() >= SILENT_MAX - Duration::from_millis(100), "it had its time");
            assert_eq!(bytes, sent);
        }
    }

    /// An idle client must not keep a reserved connection, even if it has sent its preface.
    #[tokio::test]
    async fn f24_a_connection_for_nodes_stays_open_only_if_a_node_uses_it() {
        let (listener, address) = listener().await;
        // Clients have no permits, so every connection is reserved.
        let mut connections = plain(listener, 0);
        let mut open = async || {
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
            let mut connection = connections.next().await.unwrap().unwrap();
            connection.read_exact(&mut [0; PREFACE_BYTES]).await.unwrap();
            (client, connection)
        };
        let (mut node, mut used) = open().await;
        let (_client, mut idle) = open().await;

        // Only `used` gets the request of a node, so only `used` outlasts the deadline.
        used.connect_info().note_node();
        let read = tokio::time::timeout(SILENT_MAX * 6, idle.read_u8()).await.expect("it is closed");
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
        node.write_u8(7).await.unwrap();
        assert_eq!(used.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_connection_that_has_begun_may_be_silent() {
        let (listener, address) = listener().await;
        let mut connections = plain(listener, 2);
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut connection = connections.next().await.unwrap().unwrap();
        let mut bytes = [0; PREFACE_BYTES];
        connection.read_exact(&mut bytes).await.unwrap();

        // After the preface, a read waits beyond the deadline without failing.
        let more = tokio::time::timeout(SILENT_MAX + Duration::from_secs(1), connection.read_u8()).await;
        assert!(more.is_err(), "nothing came, and it stands: {more:?}");
    }
}
