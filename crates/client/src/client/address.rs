//! Turns the address of a node, `host:port`, into a gRPC connection.
//!
//! The client's `Dialer` holds its certificates and its token. For an address it makes a `Route`: a
//! connection that is established at its first request, and that adds the token to every request. With
//! certificates the connection uses TLS, and without them it is plain HTTP/2.

use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::security::{Connector, Credentials, Role, Security};
use pentad_protocol::wire::{Failure, FailureKind};
use pentad_traits::ErrorCode;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};

/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that waits for a response sends a ping after this much silence. The ping detects a node that
/// disappears silently, for example when its machine loses the network.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The least and the most time that a node gets to answer a ping, before the connection is dropped.
const PING_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const PING_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The flow-control windows of HTTP/2: how many unread bytes a node may send on a stream, and on a
/// connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows {
    pub(super) stream_bytes: u32,
    pub(super) connection_bytes: u32,
}

/// The windows of the connection for ordinary calls.
const CALL_WINDOWS: Windows = Windows { stream_bytes: 4 << 20, connection_bytes: 16 << 20 };

/// A connection that adds the token to every request.
pub(super) type Route = InterceptedService<Channel, Bearer>;

/// Creates connections to nodes, with or without encryption.
#[derive(Clone, Debug, Default)]
pub(super) struct Dialer {
    /// The certificates and the token. `None` makes unencrypted connections.
    credentials: Option<Arc<Credentials>>,
    /// The time that a node has to respond to one attempt of a call.
    attempt: Duration,
}

impl Dialer {
    pub(super) fn new(security: &Security, attempt: Duration) -> Result<Self, Failure> {
        let credentials = Credentials::load(security, Role::Client).map_err(Failure::invalid)?;
        Ok(Self { credentials, attempt })
    }

    /// The time to answer a ping. Together with the `PING_INTERVAL` before the ping, it covers one attempt.
    /// So a node that is slow for less than an attempt keeps its connection, and the client keeps its locks.
    fn ping_timeout(&self) -> Duration {
        self.attempt.saturating_sub(PING_INTERVAL).clamp(PING_TIMEOUT_MIN, PING_TIMEOUT_MAX)
    }

    /// How often the certificates or the token were replaced. When this number changes, the client opens new
    /// streams.
    pub(super) fn generation(&self) -> u64 {
        self.credentials.as_ref().map_or(0, |credentials| credentials.generation())
    }

    /// A connection to the node at `address`, established at the first request.
    pub(super) fn route(&self, address: &str) -> Result<Route, Failure> {
        self.route_with(address, CALL_WINDOWS)
    }

    /// A connection to the node at `address` with the flow-control `windows`, established at the first
    /// request.
    pub(super) fn route_with(&self, address: &str, windows: Windows) -> Result<Route, Failure> {
        let bearer = Bearer(self.credentials.clone());
        let channel = match &self.credentials {
            None => endpoint(address, windows, self.ping_timeout())?
                .connect_timeout(CONNECT_TIMEOUT)
                .connect_lazy(),
            Some(credentials) => {
                // The connector does the TLS handshake, so the endpoint itself is `http`. The origin gives
                // the requests the scheme `https`.
                let authority = address.trim_prefix("https://");
                let origin = Uri::try_from(format!("https://{authority}"))
                    .map_err(|error| Failure::invalid(format!("{authority:?} is not an address: {error}")))?;
                let connector = Connector::new(Arc::clone(credentials), None, CONNECT_TIMEOUT);
                endpoint(authority, windows, self.ping_timeout())?
                    .origin(origin)
                    .connect_with_connector_lazy(connector)
            }
        };
        Ok(InterceptedService::new(channel, bearer))
    }
}

/// Adds the token, if there is one, to every request.
#[derive(Clone, Debug)]
pub(super) struct Bearer(Option<Arc<Credentials>>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(bearer) = self.0.as_ref().and_then(|credentials| credentials.bearer()) {
            request.metadata_mut().insert("authorization", bearer);
        }
        Ok(request)
    }
}

/// Checks `address`, which may begin with `http://`, and makes the settings of a connection to it.
fn endpoint(address: &str, windows: Windows, ping_timeout: Duration) -> Result<Endpoint, Failure> {
    let invalid = |what: &str| {
        let text = format!("{address:?} is not an address: {what}; write host:port");
        Failure::new(FailureKind::InvalidInput, text).with_code(ErrorCode::InvalidAddress)
    };
    let authority = address.trim_prefix("http://");
    if authority.starts_with("https://") {
        return Err(invalid("encrypted connections need a directory of certificates"));
    }
    let port = authority.rsplit_once(':').and_then(|(_host, port)| port.parse::<u16>().ok());
    if port.is_none_or(|port| port == 0) {
        return Err(invalid("it has no port"));
    }
    let endpoint =
        Endpoint::from_shared(format!("http://{authority}")).map_err(|error| invalid(&error.to_string()))?;
    Ok(endpoint
        .tcp_nodelay(true)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(ping_timeout)
        .keep_alive_while_idle(false)
        .initial_stream_window_size(windows.stream_bytes)
        .initial_connection_window_size(windows.connection_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_address_is_refused_with_what_to_write() {
        for good in ["127.0.0.1:7421", "http://node-1.example:80", "[::1]:7421"] {
            endpoint(good, CALL_WINDOWS, PING_TIMEOUT_MIN).unwrap();
        }
        for bad in ["", "localhost", "localhost:", "localhost:0", "localhost:99999", "https://a:1", "a b:1"] {
            let failure = endpoint(bad, CALL_WINDOWS, PING_TIMEOUT_MIN).unwrap_err();
            assert_eq!(failure.code, i32::from(ErrorCode::InvalidAddress), "{bad}");
            assert!(failure.message.contains("host:port"), "{failure}");
        }
    }
}
