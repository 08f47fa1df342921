//! Detects that this node has the address of a member of another cluster, for example after the loss of a
//! disk. A message for that member is a *claim*.
//!
//! Members keep dialling a lost member's address. So a node with an empty directory serves nobody for three
//! seconds, and learns from the first message whether a cluster considers it a member. In that case it does
//! not bootstrap another cluster. A node that bootstraps a cluster with others writes their addresses into
//! `node` first, and continues with them after a restart.
//!
//! Invariant: a node with an empty directory serves no client until such a cluster has had time to contact
//! it.

use std::time::Duration;

use pentad_protocol::wire;

use super::Membership;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{Claim, Identity, Stage};

impl Membership {
    /// Checks the sender of a message, and the member that the sender expects here.
    pub(crate) fn note_sender(&self, header: Option<&wire::PeerHeader>) {
        let Some(header) = header else { return };
        let Some(from) = &header.from else { return };
        let me = self.node.me.now();
        let node_id = header.to_node_id;
        // Invitations and greetings name no id.
        if node_id != 0 && !from.cluster_id.is_empty() && from.cluster_id != me.cluster_id {
            let claim = Claim { from: from.address.clone(), node_id };
            self.node.me.membership_status().claim.send_if_modified(|known| {
                let is_first = known.is_none();
                known.get_or_insert(claim);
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
        let mut claim = self.node.me.membership_status().claim.subscribe();
        tracing::info!(
            "the directory is empty: this node checks briefly whether a cluster knows its address"
        );
        // The end of the time is the usual outcome.
        drop(env::timeout(LISTEN_TIME, claim.wait_for(Option::is_some)).await);
        self.check_not_claimed()
    }

    /// Ends this node if it has founded a cluster alone, and members of another cluster that knows its
    /// address appear later.
    pub(crate) async fn end_when_claimed(&self) {
        let mut claim = self.node.me.membership_status().claim.subscribe();
        let Ok(claim) = claim.wait_for(Option::is_some).await.map(|claim| claim.clone()) else { return };
        if let Some(claim) = claim
            && self.has_always_been_alone()
        {
            self.node.host.fail(claimed(&self.node.me.now(), &claim).into());
        }
    }

    /// Fails if a member of another cluster has contacted this node.
    pub(super) fn check_not_claimed(&self) -> Result<()> {
        let claim = self.node.me.membership_status().claim.borrow().clone();
        match claim {
            Some(claim) => Err(claimed(&self.node.me.now(), &claim)),
            None => Ok(()),
        }
    }

    /// Whether this node has founded a cluster that no other node has ever joined.
    pub(super) fn has_always_been_alone(&self) -> bool {
        self.node.group().is_ok_and(|group| group.is_alone() && group.view().highest_id() <= 1)
    }
}

/// How long a node with an empty directory listens before it founds a cluster. Members contact a known
/// address every 0.2 s while they have a leader, and every 1.6 s without.
pub(super) const LISTEN_TIME: Duration = Duration::from_secs(3);

fn claimed(me: &Identity, claim: &Claim) -> Error {
    let Claim { from, node_id } = claim;
    let what = match me.stage {
        Stage::Waiting => "its directory is empty",
        _ => "it has founded a cluster of its own",
    };
    let text = format!(
        "the node at {from} knows {0} as node {node_id} of its cluster, and this node is not that one: \
         {what}. Is the disk of node {node_id} not mounted? If it is lost, remove the node with `pentad \
         --endpoints {from} cluster remove {node_id}`, and start an empty directory here with --join {from}. \
         To found a new cluster at this address, pass --new-cluster",
        me.address
    );
    Error::new(ErrorKind::Mismatch, text)
}
