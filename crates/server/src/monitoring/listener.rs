//! The HTTP listener: one request for each connection, with limits on the number and duration of connections.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;

use super::routes::answer;
use crate::access::Service;
use crate::error::{FailureKind, Result, failure, io_failure};
use crate::host::spawn;
use crate::transport::{Accepted, Listener, Purpose};

/// Maximum number of connections; more are closed immediately.
const CONNECTIONS_MAX: usize = 64;
/// How long the head of a request may take.
const HEAD_MAX: Duration = Duration::from_secs(5);
/// Maximum bytes of the head of a request.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// The maximum duration of a connection, including the time for reading the response.
const CONNECTION_MAX: Duration = Duration::from_secs(30);

/// Binds the listener to `address` (`host:port`).
pub(crate) fn bind(address: &str) -> Result<TcpListener> {
    let refused = |why: String| {
        failure(FailureKind::InvalidInput, format!("cannot listen for HTTP on {address}: {why}"))
    };
    let resolved =
        address.to_socket_addrs().map_err(|error| refused(format!("{error}; use the form host:port")))?;
    let addresses: Vec<SocketAddr> = resolved.collect();
    let failed = |error: std::io::Error| io_failure(format!("listen for HTTP on {address}"), &error);
    let listener = TcpListener::bind(&*addresses).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    Ok(listener)
}

/// Serves on `listener` until the runtime ends.
pub(crate) fn start(service: &Arc<Service>, listener: TcpListener) -> Result<()> {
    let failed = |error: std::io::Error| io_failure("answer HTTP", &error);
    let address = listener.local_addr().map_err(failed)?;
    let listener = tokio::net::TcpListener::from_std(listener).map_err(failed)?;
    match address.ip().is_loopback() {
        true => tracing::info!("metrics and the status page are at http://{address}/"),
        false => tracing::warn!(
            "metrics and the status page are at http://{address}/, open to everyone who can reach that address"
        ),
    }
    spawn(accept(Arc::clone(service), listener));
    let service = Arc::clone(service);
    spawn(async move {
        loop {
            let telemetry = &service.host.telemetry;
            telemetry.recent.sample(&telemetry.calls, service.backend.sequence());
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
    Ok(())
}

async fn accept(service: Arc<Service>, listener: tokio::net::TcpListener) {
    let permits = [(Purpose::Monitoring, CONNECTIONS_MAX)];
    let mut listener = Listener::new(listener, &permits, Arc::clone(&service.host.telemetry.refusals));
    loop {
        let Accepted { stream, permit, .. } = listener.accept().await;
        let service = Arc::clone(&service);
        spawn(async move {
            // A client that is too slow or does not use HTTP needs no response.
            drop(tokio::time::timeout(CONNECTION_MAX, serve(service, stream)).await);
            drop(permit);
        });
    }
}

async fn serve(service: Arc<Service>, stream: TcpStream) -> hyper::Result<()> {
    let service = service_fn(move |request| {
        let service = Arc::clone(&service);
        async move {
            Ok::<_, std::convert::Infallible>(answer(&service, request.method(), request.uri().path()).await)
        }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await
}
