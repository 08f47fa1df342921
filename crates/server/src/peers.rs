//! Connections to the other members, and the writes that go to their leader.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pentad_protocol::security::{Connector, Credentials};
use pentad_protocol::wire::complete::peer_client::PeerClient;
use pentad_protocol::wire::complete::{self as wire, call, reply};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::error::{Failure, FailureKind, Result, failure};

/// The versions of the protocol between nodes that this program supports.
pub const VERSIONS: [u32; 1] = [1];
/// How long a member may take to report its status.
pub const STATUS_MAX: Duration = Duration::from_millis(700);
/// The pause before the next attempt to reach a leader.
pub const AGAIN: Duration = Duration::from_millis(20);
/// Longest message between nodes in bytes. An append holds at least one entry, and an entry can be as large
/// as the largest write.
pub const MESSAGE_BYTES_MAX: usize = 128 << 20;

/// Timeout for establishing a connection.
const CONNECT: Duration = Duration::from_secs(1);

/// Checks that `address` has a host and a port. Without a port the transport would try port 80 for ever.
pub fn check_address(address: &str) -> Result<(), String> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    // An IPv6 address contains colons and stands in brackets.
    let is_host = !host.is_empty() && (!host.contains(':') || (host.starts_with('[') && host.ends_with(']')));
    if is_host && port.parse::<u16>().is_ok_and(|port| port != 0) {
        return Ok(());
    }
    Err(format!("{address:?} is not an address of the form host:port"))
}

#[derive(Debug, Default)]
pub struct Peers {
    /// The certificates of this server; `None` without encryption.
    pub(crate) credentials: Option<Arc<Credentials>>,
    /// The local address of outgoing connections, if the system would choose another.
    source: Option<IpAddr>,
    channels: Mutex<HashMap<String, Channel>>,
}

impl Peers {
    pub(crate) fn new(credentials: Option<Arc<Credentials>>, listen: Option<IpAddr>) -> Self {
        // A socket that is bound before it connects occupies a whole port, and ports are limited.
        let source =
            listen.filter(|it| it.is_loopback() && *it != Ipv4Addr::LOCALHOST && *it != Ipv6Addr::LOCALHOST);
        Self { credentials, source, channels: Mutex::default() }
    }

    /// A new connection, established at the first request and again after a loss. The error describes an invalid
    /// address.
    pub fn connect(
        &self,
        address: &str,
        adjust: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<Channel, String> {
        check_address(address)?;
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| format!("{address} is not an address of the form host:port ({error})"))?;
        let to: Option<SocketAddr> = address.parse().ok();
        let from = self.source.filter(|from| to.is_some_and(|to| to.is_ipv4() == from.is_ipv4()));
        let endpoint = adjust(endpoint)
            .tcp_nodelay(true)
            .tcp_keepalive(Some(Duration::from_secs(10)))
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(3))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(8 << 20);
        Ok(match self.credentials.clone() {
            None => endpoint.local_address(from).connect_timeout(CONNECT).connect_lazy(),
            Some(credentials) => {
                endpoint.connect_with_connector_lazy(Connector::new(credentials, from, CONNECT))
            }
        })
    }

    /// The connection that all tasks share.
    pub fn channel(&self, address: &str) -> Result<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = self.connect(address, |endpoint| endpoint).map_err(Failure::invalid)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    pub(crate) fn client(&self, address: &str) -> Result<PeerClient<Channel>> {
        Ok(PeerClient::new(self.channel(address)?).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }
}

pub(crate) fn header(from: wire::NodeIdentity, to_node_id: u32) -> Option<wire::PeerHeader> {
    Some(wire::PeerHeader { from: Some(from), to_node_id })
}

/// Forwards a call to the leader through `send`.
pub async fn forward<F: Future<Output = Result<Response<wire::Reply>, Status>>>(
    (me, leader): (wire::NodeIdentity, &wire::LeaderHint),
    kind: call::Kind,
    limit: Duration,
    send: impl FnOnce(wire::ForwardRequest) -> F,
) -> Result<reply::Kind> {
    let timeout_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
    let call = Some(wire::Call { number: 0, timeout_ms, kind: Some(kind) });
    let name = || format!("node {} at {}", leader.id, leader.address);
    let answer =
        send(wire::ForwardRequest { header: header(me, leader.id), call }).await.map_err(|status| {
            let text = format!("the leader, {}, does not answer: {}", name(), status.message());
            let outcome_unknown = Failure::of_change(status).outcome_unknown;
            Failure { outcome_unknown, ..failure(FailureKind::Unavailable, text) }
        })?;
    let unknown = "the leader gave an answer of an unknown kind";
    match answer.into_inner().kind {
        Some(reply::Kind::Failure(failure)) if failure.is_of_older_node() => {
            Err(Failure::needs_upgrade(&name()))
        }
        Some(reply::Kind::Failure(failure)) => Err(failure),
        Some(kind) => Ok(kind),
        None => Err(Failure { outcome_unknown: true, ..failure(FailureKind::Unsupported, unknown) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: `--join localhost` was tried for ever, at port 80.
    #[test]
    fn an_address_without_a_port_is_refused() {
        for good in ["127.0.0.1:7420", "node-1.example:1", "[::1]:7420"] {
            check_address(good).unwrap();
        }
        for bad in
            ["", "localhost", "localhost:", "localhost:0", "localhost:99999", ":7420", "127.0.0.1", "::1"]
        {
            assert!(check_address(bad).unwrap_err().contains("host:port"), "{bad}");
        }
    }
}
