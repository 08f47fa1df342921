//! Encrypted connections to nodes, in the form that the gRPC transport takes.
//!
//! Invariant: the other side has accepted every connection that the connector returns. In TLS 1.3 a client
//! finishes its handshake before the server has checked the client's certificate, so a refusal would show up
//! as an unexplained failure of the first request. The connector therefore waits for the first bytes of the
//! server; HTTP/2 servers send some without being asked.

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
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Maximum number of bytes that the connector reads before it returns the connection.
const FIRST_BYTES: usize = 64;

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
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(limit));
        tcp.set_keepalive(Some(Duration::from_secs(10)));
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
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let connecting = self.tcp.call(uri);
        let credentials = Arc::clone(&self.credentials);
        Box::pin(async move {
            let tcp = connecting.await?.into_inner();
            let name = ServerName::try_from(host)
                .map_err(|error| Fault::new(format!("no certificate can have this name: {error}")))?;
            let current = credentials.current();
            let connector = TlsConnector::from(Arc::clone(&current.outgoing));
            let begun = async {
                let mut stream = BufReader::with_capacity(FIRST_BYTES, connector.connect(name, tcp).await?);
                match stream.fill_buf().await? {
                    [] => Err(io::ErrorKind::UnexpectedEof.into()),
                    _ => Ok(Encrypted { stream: Box::new(stream) }),
                }
            };
            let begun = tokio::time::timeout(HANDSHAKE, begun).await;
            match begun.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(encrypted) => Ok(TokioIo::new(encrypted)),
                Err(error) if is_of_tls(&error) => {
                    Err(Fault::new(explain(&error, &current.ca, current.shown.as_deref())).into())
                }
                // The node is stopping or accepts no more connections; no certificate is at fault.
                Err(error) => Err(error.into()),
            }
        })
    }
}

fn is_of_tls(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|error| error.is::<rustls::Error>())
}

/// An encrypted connection, and the first bytes that were read from it.
#[derive(Debug)]
pub struct Encrypted {
    /// Longer reads bypass the buffer.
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
