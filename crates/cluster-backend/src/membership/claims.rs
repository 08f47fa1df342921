//! Keeps a node from founding a second cluster at the address of a member of an existing cluster.
//!
//! That happens when a member restarts with an empty directory, because its disk is lost or not mounted. The
//! other members keep sending messages to its address. Such a message, from another cluster and for one of
//! that cluster's members, is a *claim*.
//!
//! 1. The peer service passes the header of incoming messages to `note_sender`, which keeps the first claim.
//! 2. Before a node with an empty directory founds a cluster, it listens for three seconds, unless the
//!    operator has asked for a new cluster. After a claim, its start fails.
//! 3. A claim may also come later. `end_when_claimed` then ends the node, unless other nodes have joined it.
//!
//! Invariant: a node with an empty directory serves no client until an existing cluster has had time to
//! contact it.

use std::time::Duration;

use pentad_protocol::wire;

use super::Membership;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{Claim, Identity, Stage};

/// How long a node with an empty directory listens before it founds a cluster. Members contact a known
/// address every 0.2 s while they have a leader, and every 1.6 s without.
pub(super) const LISTEN_TIME: Duration = Duration::from_secs(3);

impl Membership {
    /// Records the message with this `header` as a claim, if it is meant for a member of another cluster.
    pub(crate) fn note_sender(&self, header: Option<&wire::PeerHeader>) {
        let Some(header) = header else { return };
        let Some(from) = &header.from else { return };
        let me = self.node.me.now();
        let node_id = header.to_node_id;
        // Invitations and greetings name no id.
        let is_for_a_member = node_id != 0;
        let is_from_other_cluster = !from.cluster_id.is_empty() && from.cluster_id != me.cluster_id;
        if is_for_a_member && is_from_other_cluster {
            let claim = Claim { from: from.address.clone(), node_id };
            // Only the first claim is kept, and only that claim wakes the listeners.
            self.node.me.membership_status().claim.send_if_modified(|first_claim| {
                let is_first = first_claim.is_none();
                first_claim.get_or_insert(claim);
                is_first
            });
        }
    }

    /// Listens for members of a cluster that knows the address of this node, whose directory is empty.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Mismatch`] if a member contacts this node.
    pub(crate) async fn listen_for_members(&self) -> Result<()> {
        let mut claims = self.node.me.membership_status().claim.subscribe();
        tracing::info!(
            "the directory is empty: this node checks briefly whether a cluster knows its address"
        );
        // A timeout is the usual outcome, and means that no cluster knows this address.
        drop(env::timeout(LISTEN_TIME, claims.wait_for(Option::is_some)).await);
        self.check_not_claimed()
    }

    /// Waits for a claim, and then ends this node if it has founded a cluster and is still its only member
    /// ever.
    pub(crate) async fn end_when_claimed(&self) {
        let mut claims = self.node.me.membership_status().claim.subscribe();
        // The clone releases the lock of the channel at once.
        let Ok(claim) = claims.wait_for(Option::is_some).await.map(|claim| claim.clone()) else { return };
        if let Some(claim) = claim
            && self.has_always_been_alone()
        {
            self.node.host.fail(claim_error(&self.node.me.now(), &claim).into());
        }
    }

    /// Fails if a member of another cluster has contacted this node.
    pub(super) fn check_not_claimed(&self) -> Result<()> {
        let claim = self.node.me.membership_status().claim.borrow().clone();
        match claim {
            Some(claim) => Err(claim_error(&self.node.me.now(), &claim)),
            None => Ok(()),
        }
    }

    /// Whether this node has founded a cluster that no other node has ever joined.
    pub(super) fn has_always_been_alone(&self) -> bool {
        // A lone founder has the id 1, and every later member gets a higher id.
        self.node.group().is_ok_and(|group| group.is_alone() && group.replica().highest_id() <= 1)
    }
}

/// The error that tells the operator about `claim`, and what to do.
fn claim_error(me: &Identity, claim: &Claim) -> Error {
    let Claim { from, node_id } = claim;
    let situation = match me.stage {
        Stage::Waiting => "its directory is empty",
        _ => "it has founded a cluster of its own",
    };
    let text = format!(
        "the node at {from} knows {0} as node {node_id} of its cluster, and this node is not that one: \
         {situation}. Is the disk of node {node_id} not mounted? If it is lost, remove the node with `pentad \
         --endpoints {from} cluster remove {node_id}`, and start an empty directory here with --join {from}. \
         To found a new cluster at this address, pass --new-cluster",
        me.address
    );
    Error::new(ErrorKind::Mismatch, text)
}
