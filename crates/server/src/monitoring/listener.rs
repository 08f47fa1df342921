//! The HTTP port for the metrics, the health checks and the status page.
//!
//! The builder of a server calls [`bind`] early, so that a bad address fails the start, and [`start`] once
//! the backend is open. The port asks for no token. So it answers only one request on each connection, and
//! limits the number and the duration of connections.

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
/// How long a client may take to send the request line and the headers.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum bytes of the request line and the headers.
const HEADERS_BYTES_MAX: usize = 16 << 10;
/// The maximum duration of a connection, including the time for reading the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two offers of a sample to the telemetry.
const SAMPLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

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
    if address.ip().is_loopback() {
        tracing::info!("metrics and the status page are at http://{address}/");
    } else {
        tracing::warn!(
            "metrics and the status page are at http://{address}/, open to everyone who can reach that address"
        );
    }
    spawn(accept_connections(Arc::clone(service), listener));
    spawn(sample_load(Arc::clone(service)));
    Ok(())
}

/// Samples the calls and the last commit, from which the status page computes the recent load. The telemetry
/// ignores a sample that is not due yet. Never returns.
async fn sample_load(service: Arc<Service>) {
    loop {
        let telemetry = &service.host.telemetry;
        telemetry.recent.sample(&telemetry.calls, service.backend.sequence());
        tokio::time::sleep(SAMPLE_CHECK_INTERVAL).await;
    }
}

/// Starts a task for each connection. Never returns.
async fn accept_connections(service: Arc<Service>, listener: tokio::net::TcpListener) {
    let connection_limits = [(Purpose::Monitoring, CONNECTIONS_MAX)];
    let mut listener =
        Listener::new(listener, &connection_limits, Arc::clone(&service.host.telemetry.refusals));
    loop {
        let Accepted { stream, permit, .. } = listener.accept().await;
        let service = Arc::clone(&service);
        spawn(async move {
            // A client that is too slow or does not use HTTP needs no response.
            drop(tokio::time::timeout(CONNECTION_TIMEOUT, answer_one_request(service, stream)).await);
            // The permit counts the connection against `CONNECTIONS_MAX` until here.
            drop(permit);
        });
    }
}

async fn answer_one_request(service: Arc<Service>, stream: TcpStream) -> hyper::Result<()> {
    let handler = service_fn(move |request| {
        let service = Arc::clone(&service);
        async move {
            Ok::<_, std::convert::Infallible>(answer(&service, request.method(), request.uri().path()).await)
        }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADERS_TIMEOUT)
        .max_buf_size(HEADERS_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), handler)
        .await
}
