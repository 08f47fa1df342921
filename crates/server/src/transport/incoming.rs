//! Accepts connections. Limits their number, and the time until they send their first bytes.
//!
//! Invariants:
//! - A connection counts from its acceptance until it is closed.
//! - Clients cannot use up the connections of other nodes. The purpose of a connection is known only after
//!   its first request, so the node accepts some more than clients may have. It closes one of those if a
//!   client uses it, or if no node uses it in time.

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

/// Additional connections for other nodes only: several for each, including old ones that are not closed yet.
const NODES_MAX: usize = 64;
/// How long a connection may take to send its complete preface, and a reserved one its first request.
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
    let accepted =
        stream::unfold(listener, |mut listener| async move { Some((listener.accept().await, listener)) });
    let registry = Arc::clone(accounts);
    let accepted = accepted.map(move |accepted| Connection::new(accepted, &registry));
    let Some(credentials) = credentials else { return accepted.map(Ok).boxed() };
    let handshakes = Arc::new(Handshakes::new(credentials, Arc::clone(&accounts.refusals)));
    // A task for each handshake, so that none delays another. There are never more handshakes than
    // connections.
    let encrypted = accepted.map(move |connection| {
        let handshakes = Arc::clone(&handshakes);
        async move {
            tokio::spawn(connection.encrypt(handshakes, limits.asks_for_tokens))
                .await
                .map_err(io::Error::other)
        }
    });
    let encrypted = encrypted.buffer_unordered(limits.connections.saturating_add(NODES_MAX));
    encrypted.filter_map(async |connection| connection.transpose()).boxed()
}

/// The purpose of a connection. All its requests have this among their extensions.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionInfo {
    /// Present if the connection is reserved for nodes.
    reserved: Option<Arc<Reserved>>,
    side: Side,
    identity: Option<Arc<Identity>>,
    peer: SocketAddr,
    pub(crate) account: Arc<Account>,
}

/// The requests so far on a connection that is reserved for nodes.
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

    /// The address of the peer.
    pub(crate) fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn has_ended(&self) -> bool {
        self.reserved.as_ref().is_some_and(|reserved| reserved.has_client_request.load(Ordering::Relaxed))
    }

    /// Whether the connection is reserved for nodes, and no node has used it yet.
    fn awaits_node(&self) -> bool {
        self.reserved.as_ref().is_some_and(|reserved| !reserved.has_node_request.load(Ordering::Relaxed))
    }

    /// Notes the request of a node, so that a reserved connection stays open.
    pub(crate) fn note_node(&self) {
        self.account.activity().protocol = Account::PEER;
        if let Some(reserved) = &self.reserved {
            reserved.has_node_request.store(true, Ordering::Relaxed);
        }
    }

    /// Refuses a client's request on a connection that is reserved for nodes, and ends the connection.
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

    /// Adds TLS to the connection; `None` if the handshake fails.
    async fn encrypt(mut self, handshakes: Arc<Handshakes>, asks_for_tokens: bool) -> Option<Self> {
        let Socket::Plain(stream) = self.stream.socket else { return Some(self) };
        let (stream, side) = tokio::time::timeout(SILENT_MAX, handshakes.greet(stream)).await.ok()??;
        self.info.side = side;
        self.info.identity = handshakes.identify(&stream);
        if asks_for_tokens && side == Side::Client && !is_certified(self.info.identity()) {
            self.info.account.require_authentication();
        }
        self.stream.socket = Socket::Encrypted(Box::new(stream));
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
        if self.info.has_ended() {
            // Behaves as if the peer had closed the connection.
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let awaits_node = self.info.awaits_node();
        let Some(Preface { missing_bytes, deadline }) = &mut self.preface else {
            return read;
        };
        *missing_bytes = missing_bytes.saturating_sub(buffer.filled().len() - before);
        if *missing_bytes == 0 && !awaits_node {
            self.preface = None;
            return read;
        }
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
        let _clients =
            [TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap()];
        let first = connections.next().await.unwrap().unwrap();
        let _second = connections.next().await.unwrap().unwrap();
        let Socket::Plain(stream) = &first.stream.socket else { panic!("it is not encrypted") };
        assert!(stream.nodelay().unwrap(), "small answers are sent at once");

        let mut of_nodes = Vec::new();
        for _ in 0..NODES_MAX {
            let client = TcpStream::connect(address).await.unwrap();
            let connection = connections.next().await.unwrap().unwrap();
            assert!(connection.info.awaits_node(), "clients have their number");
            of_nodes.push((client, connection));
        }
        let mut beyond = TcpStream::connect(address).await.unwrap();
        let mut byte = [0];
        let turned_away = tokio::time::sleep(Duration::from_secs(5));
        tokio::select! {
            read = beyond.read(&mut byte) => assert!(matches!(read, Ok(0) | Err(_)), "it is closed"),
            _ = connections.next() => panic!("it is let in"),
            () = turned_away => panic!("it is left to wait"),
        }
        drop(first);
        let _client = TcpStream::connect(address).await.unwrap();
        let connection = connections.next().await.unwrap().unwrap();
        assert!(!connection.info.awaits_node());
    }

    #[tokio::test]
    async fn f24_a_client_on_a_connection_for_nodes_is_refused_and_its_connection_ends() {
        let (listener, address) = listener().await;
        let mut connections = plain(listener, 1);
        let mut client = TcpStream::connect(address).await.unwrap();
        let first = connections.next().await.unwrap().unwrap();
        first.connect_info().check().expect("it is for everybody");
        assert!(!first.info.has_ended());
        drop(first);
        drop(client);

        let _first = TcpStream::connect(address).await.unwrap();
        let _counted = connections.next().await.unwrap().unwrap();
        client = TcpStream::connect(address).await.unwrap();
        let mut second = connections.next().await.unwrap().unwrap();
        client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nand more").await.unwrap();
        let mut bytes = [0; PREFACE_BYTES];
        second.read_exact(&mut bytes).await.unwrap();
        assert_eq!(second.connect_info().check().unwrap_err().code(), tonic::Code::Unavailable);
        assert_eq!(second.read(&mut bytes).await.unwrap(), 0, "as if the client had gone");
    }

    #[tokio::test]
    async fn f24_a_connection_that_says_nothing_or_not_all_of_its_beginning_is_given_up() {
        for said in [&b""[..], b"PRI * HTTP/2"] {
            let (listener, address) = listener().await;
            let mut connections = plain(listener, 2);
            let mut client = TcpStream::connect(address).await.unwrap();
            client.write_all(said).await.unwrap();
            let mut connection = connections.next().await.unwrap().unwrap();
            let begun = Instant::now();
            let mut bytes = Vec::new();
            let read = connection.read_to_end(&mut bytes);
            let read = tokio::time::timeout(SILENT_MAX * 3, read).await.expect("it is given up");
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
            assert!(begun.elapsed() >= SILENT_MAX - Duration::from_millis(100), "it had its time");
            assert_eq!(bytes, said);
        }
    }

    /// Regression: idle clients kept the places of nodes for as long as they answered pings.
    #[tokio::test]
    async fn f24_a_connection_for_nodes_stays_open_only_if_a_node_uses_it() {
        let (listener, address) = listener().await;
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
        let more = tokio::time::timeout(SILENT_MAX + Duration::from_secs(1), connection.read_u8()).await;
        assert!(more.is_err(), "nothing came, and it stands: {more:?}");
    }
}
