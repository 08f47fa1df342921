//! Connections to other nodes: their settings, and the size of their messages.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use pentad_client::security::{Connector, Credentials};
use pentad_client::wire::complete::cluster_client::ClusterClient;
use pentad_client::wire::complete::peer_client::PeerClient;
use tonic::transport::Endpoint;

use crate::env::{Channel, TaskSet};

/// Longest message between nodes in bytes. An append holds at least one entry, and an entry can be as large
/// as the largest write.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;

/// Timeout for establishing a connection.
const CONNECT: Duration = Duration::from_secs(1);

/// Checks that `address` has a host and a port. Without a port the transport would try port 80 for ever.
pub(crate) fn check_address(address: &str) -> Result<(), String> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    // An IPv6 address contains colons and stands in brackets.
    let is_host = !host.is_empty() && (!host.contains(':') || (host.starts_with('[') && host.ends_with(']')));
    if is_host && port.parse::<u16>().is_ok_and(|port| port != 0) {
        return Ok(());
    }
    Err(format!("{address:?} is not an address of the form host:port"))
}

/// A connection to `address`, established at the first request and again after a loss. It starts from the
/// local address `from` if both have the same address family. If a task of a [`TaskSet`] calls this, the
/// connection runs in that set. The error describes the invalid address.
pub(crate) fn channel(
    address: &str,
    from: Option<IpAddr>,
    credentials: Option<&Arc<Credentials>>,
) -> Result<Channel, String> {
    check_address(address)?;
    #[cfg(test)]
    if crate::simulation::is_running() {
        return Ok(Channel::Simulated(address.to_owned()));
    }
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| format!("{address} is not an address of the form host:port ({error})"))?;
    let to: Option<SocketAddr> = address.parse().ok();
    let from = from.filter(|from| to.is_some_and(|to| to.is_ipv4() == from.is_ipv4()));
    let endpoint = endpoint
        .tcp_nodelay(true)
        .tcp_keepalive(Some(Duration::from_secs(10)))
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(3))
        .keep_alive_while_idle(true)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20);
    let endpoint = match TaskSet::current() {
        Some(tasks) => endpoint.executor(tasks),
        None => endpoint,
    };
    let channel = match credentials {
        None => endpoint.local_address(from).connect_timeout(CONNECT).connect_lazy(),
        Some(credentials) => {
            let connector = Connector::new(Arc::clone(credentials), from, CONNECT);
            endpoint.connect_with_connector_lazy(connector)
        }
    };
    #[cfg(test)]
    let channel = Channel::Real(channel);
    Ok(channel)
}

pub(crate) fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) fn cluster_client(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel)
}

/// The versions of the protocol between nodes that this program supports.
pub(crate) const VERSIONS: [u32; 1] = [1];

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
