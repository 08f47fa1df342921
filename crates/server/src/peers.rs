//! Outgoing connections to the other members: the nodes of a cluster, or the servers of a bucket.
//!
//! `Peers` opens gRPC channels, with TLS if this server has certificates, and keeps one shared channel for
//! each address. A backend that is not the leader passes its writes to `forward`, which sends a call to the
//! leader and interprets the answer.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use pentad_protocol::security::{Connector, Credentials};
use pentad_protocol::wire::peer_client::PeerClient;
use pentad_protocol::wire::{self, call, reply};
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
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks that `address` has a host and a port. Without a port the transport would try port 80 for ever.
pub fn check_address(address: &str) -> Result<(), String> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    // Only an IPv6 address may contain colons, and it stands in brackets.
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    let is_host = !host.is_empty() && (!host.contains(':') || is_bracketed);
    let is_port = port.parse::<u16>().is_ok_and(|number| number != 0);
    if is_host && is_port {
        return Ok(());
    }
    Err(format!("{address:?} is not an address of the form host:port"))
}

/// Opens the connections of this server to other members.
#[derive(Debug, Default)]
pub struct Peers {
    /// The certificates of this server; `None` without encryption.
    pub(crate) credentials: Option<Arc<Credentials>>,
    /// The local address that outgoing connections are bound to; `None` lets the system choose.
    source: Option<IpAddr>,
    /// The shared channels, by the address of the member.
    channels: Mutex<HashMap<String, Channel>>,
}

impl Peers {
    /// `listen` is the IP address on which this server listens.
    pub(crate) fn new(credentials: Option<Arc<Credentials>>, listen: Option<IpAddr>) -> Self {
        // A server on a loopback address such as 127.0.0.2 also connects from that address, where the system
        // would choose 127.0.0.1. Other servers bind no address, because a socket that is bound before it
        // connects occupies a whole port, and ports are limited.
        let is_localhost = |ip: IpAddr| ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
        let source = listen.filter(|ip| ip.is_loopback() && !is_localhost(*ip));
        Self { credentials, source, channels: Mutex::default() }
    }

    /// A new channel to `address`. It connects at the first request, and again after it has lost its
    /// connection. `adjust` adds the caller's own options. The error describes an invalid address.
    pub fn connect(
        &self,
        address: &str,
        adjust: impl FnOnce(Endpoint) -> Endpoint,
    ) -> Result<Channel, String> {
        check_address(address)?;
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| format!("{address} is not an address of the form host:port ({error})"))?;
        let source = self.source_for(address);
        let endpoint = adjust(endpoint)
            .tcp_nodelay(true)
            .tcp_keepalive(Some(Duration::from_secs(10)))
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(3))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(8 << 20);
        Ok(match self.credentials.clone() {
            None => endpoint.local_address(source).connect_timeout(CONNECT_TIMEOUT).connect_lazy(),
            Some(credentials) => {
                endpoint.connect_with_connector_lazy(Connector::new(credentials, source, CONNECT_TIMEOUT))
            }
        })
    }

    /// The local address for a connection to `address`. It applies only if `address` is an IP address of the
    /// same family, and so never to a host name.
    fn source_for(&self, address: &str) -> Option<IpAddr> {
        let destination: SocketAddr = address.parse().ok()?;
        self.source.filter(|source| source.is_ipv4() == destination.is_ipv4())
    }

    /// The channel to `address` that all tasks share. The first call creates it.
    pub fn channel(&self, address: &str) -> Result<Channel> {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = self.connect(address, |endpoint| endpoint).map_err(Failure::invalid)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// A client of the gRPC service `Peer` at `address`, on the shared channel.
    pub(crate) fn client(&self, address: &str) -> Result<PeerClient<Channel>> {
        Ok(PeerClient::new(self.channel(address)?).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }
}

/// The header of a message between members. Any node other than `to_node_id` refuses the message.
pub(crate) fn header(from: wire::NodeIdentity, to_node_id: u32) -> Option<wire::PeerHeader> {
    Some(wire::PeerHeader { from: Some(from), to_node_id })
}

/// Forwards a call from this server, `me`, to the leader, and returns the leader's reply. `send` makes the
/// gRPC request, and `limit` is the time that the leader gets for the call.
pub async fn forward<F: Future<Output = Result<Response<wire::Reply>, Status>>>(
    (me, leader): (wire::NodeIdentity, &wire::LeaderHint),
    kind: call::Kind,
    limit: Duration,
    send: impl FnOnce(wire::ForwardRequest) -> F,
) -> Result<reply::Kind> {
    let timeout_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
    let call = Some(wire::Call { number: 0, timeout_ms, kind: Some(kind) });
    let leader_name = || format!("node {} at {}", leader.id, leader.address);
    let request = wire::ForwardRequest { header: header(me, leader.id), call };
    let answer = send(request).await.map_err(|status| {
        let text = format!("the leader, {}, does not answer: {}", leader_name(), status.message());
        // A lost connection leaves the outcome unknown, unless the request never left this server.
        let outcome_unknown = Failure::of_change(status).outcome_unknown;
        Failure { outcome_unknown, ..failure(FailureKind::Unavailable, text) }
    })?;
    match answer.into_inner().kind {
        Some(reply::Kind::Failure(failure)) if failure.is_of_older_node() => {
            Err(Failure::needs_upgrade(&leader_name()))
        }
        Some(reply::Kind::Failure(failure)) => Err(failure),
        Some(reply) => Ok(reply),
        None => {
            let text = "the leader gave an answer of an unknown kind";
            Err(Failure { outcome_unknown: true, ..failure(FailureKind::Unsupported, text) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without this check, a node with `--join localhost` would try port 80 for ever.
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
