//! Connections to other nodes, real or simulated.

use pentad_protocol::wire::cluster_client::ClusterClient;
use pentad_protocol::wire::peer_client::PeerClient;
pub(crate) use pentad_server::peers::{MESSAGE_BYTES_MAX, VERSIONS, check_address};

use crate::env::Channel;

/// The connection that `connect` makes, unless the simulation replaces it.
pub(crate) fn channel<E>(
    address: &str,
    connect: impl FnOnce(&str) -> Result<tonic::transport::Channel, E>,
) -> Result<Channel, E> {
    #[cfg(test)]
    let connect = |address: &str| match crate::simulation::is_running() {
        true => Ok(Channel::Simulated(address.to_owned())),
        false => connect(address).map(Channel::Real),
    };
    connect(address)
}

pub(crate) fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) fn cluster_client(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel)
}
