//! Messages between the servers of one protocol on different nodes.
//!
//! Invariant: a message enters no log and needs no leader. It arrives at most once.

use std::sync::Arc;

use bytes::Bytes;
use pentad_protocol::wire::RelayRequest;
use pentad_protocol::{Failure, FailureKind};

use super::Gateway;
use crate::peers;
use crate::relay::Relay;

impl Gateway {
    /// The receiver of the messages for `protocol` on this node; `new` makes it if there is none. It receives
    /// them until its last handle is dropped.
    pub fn receiver<R: Relay>(&self, protocol: &'static str, new: impl FnOnce() -> R) -> Arc<R> {
        self.service.host.relays.find_or_add(protocol, new)
    }

    /// The ids of the other members, as far as this node knows them.
    ///
    /// # Errors
    ///
    /// The node belongs to no cluster, or has failed.
    pub fn other_members(&self) -> Result<Vec<u32>, Failure> {
        let me = self.service.backend.identity().node_id;
        Ok(self.service.backend.addresses()?.into_iter().map(|(id, _)| id).filter(|id| *id != me).collect())
    }

    /// Sends a message to the receiver for `protocol` on a member, and returns its answer. `None` if that node
    /// is no member, or has no such receiver. The caller sets the time limit.
    ///
    /// # Errors
    ///
    /// The member is unreachable, or has refused the message.
    pub async fn relay(&self, member: u32, protocol: &str, payload: Bytes) -> Result<Option<Bytes>, Failure> {
        let addresses = self.service.backend.addresses()?;
        let Some((_, address)) = addresses.into_iter().find(|(id, _)| *id == member) else {
            return Ok(None);
        };
        let header = peers::header(self.service.backend.identity(), member);
        let request = RelayRequest { header, protocol: protocol.to_owned(), payload };
        match self.service.host.peers.client(&address)?.relay(request).await {
            Ok(response) => Ok(response.into_inner().payload),
            Err(status) => {
                let text = format!("node {member} at {address} does not answer: {}", status.message());
                Err(Failure::new(FailureKind::Unavailable, text))
            }
        }
    }
}
