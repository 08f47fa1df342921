//! Encrypted connections to nodes, in the form that the gRPC transport takes.
//!
//! Clients and nodes give a [`Connector`] to the transport, which calls it for each new connection:
//!
//! 1. It opens a TCP connection.
//! 2. It runs the TLS handshake, with the current certificates.
//! 3. It waits for the first bytes of the server, and keeps them for the transport. HTTP/2 servers send some
//!    bytes without being asked.
//!
//! The third step is needed because in TLS 1.3 a client finishes its handshake before the server has checked
//! the client's certificate. A refusal would otherwise show up as an unexplained failure of the first
//! request.
//!
//! Invariant: the other side has accepted every connection that the connector returns.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::Uri;
use tower_service::Service;

use super::credentials::Credentials;
use super::fault::{Fault, explain};

/// Timeout for the TLS handshake and the first bytes of the server.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of bytes that the connector reads before it returns the connection.
const FIRST_BYTES: usize = 64;

/// A connection that is idle for this long gets TCP keepalive probes.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(10);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Creates encrypted connections.
#[derive(Clone, Debug)]
pub struct Connector {
    tcp: HttpConnector,
    credentials: Arc<Credentials>,
}

impl Connector {
    /// Connects with `credentials`, from the local address `from` if one is given. `limit` is the timeout for
    /// the TCP connection.
    pub fn new(credentials: Arc<Credentials>, from: Option<IpAddr>, limit: Duration) -> Self {
        let mut tcp = HttpConnector::new();
        // This connector only opens the TCP connection, so it has to accept a URI of any scheme.
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(limit));
        tcp.set_keepalive(Some(KEEPALIVE_IDLE_TIME));
        tcp.set_local_address(from);
        Self { tcp, credentials }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Encrypted>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        // A URI has an IPv6 address in brackets, and a certificate has it without.
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let connecting = self.tcp.call(uri);
        let credentials = Arc::clone(&self.credentials);
        Box::pin(async move {
            let tcp = connecting.await?.into_inner();
            let name = ServerName::try_from(host)
                .map_err(|error| Fault::new(format!("no certificate can have this name: {error}")))?;
            let configs = credentials.current();
            let connector = TlsConnector::from(Arc::clone(&configs.outgoing));
            let in_time = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(&connector, name, tcp)).await;
            match in_time.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
                Ok(encrypted) => Ok(TokioIo::new(encrypted)),
                Err(error) if is_tls_error(&error) => {
                    let explanation =
                        explain(&error, &configs.ca_path, configs.node_certificate_path.as_deref());
                    Err(Fault::new(explanation).into())
                }
                // The node is stopping or accepts no more connections; no certificate is at fault.
                Err(error) => Err(error.into()),
            }
        })
    }
}

/// Runs the TLS handshake, and waits until the first bytes of the server show that it has accepted the
/// connection.
async fn handshake(
    connector: &TlsConnector,
    name: ServerName<'static>,
    tcp: TcpStream,
) -> io::Result<Encrypted> {
    let mut stream = BufReader::with_capacity(FIRST_BYTES, connector.connect(name, tcp).await?);
    let first_bytes = stream.fill_buf().await?;
    if first_bytes.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Encrypted { stream: Box::new(stream) })
}

/// Whether `error` comes from the TLS library, and not from the network.
fn is_tls_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|error| error.is::<rustls::Error>())
}

/// An encrypted connection, and the first bytes that were read from it.
#[derive(Debug)]
pub struct Encrypted {
    /// The small buffer keeps the first bytes for the transport. Reads that are longer than the buffer bypass
    /// it.
    stream: Box<BufReader<TlsStream<TcpStream>>>,
}

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
