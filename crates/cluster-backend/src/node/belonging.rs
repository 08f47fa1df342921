//! Reports from other nodes about the membership of this node: it was removed from its cluster, or its
//! address belongs to a member of another cluster.
//!
//! Invariants: ids are never reused, so a removed node stays removed. A node with an empty directory serves
//! nobody until the members of a cluster that knows its address have had time to contact it.

use std::time::Duration;

use pentad_client::wire;
use tokio::sync::watch;

use super::identity::{Identity, Stage};
use super::shared::Shared;
use crate::error::{Error, ErrorKind, Result};
use crate::seams;

/// Part of the message to a removed node. Older versions use the same words and no other signal, so this text
/// must not change.
const REMOVED: &str = "was removed from the cluster";

/// How long a node with an empty directory listens before it founds a cluster. Members contact a known
/// address every 0.2 s while they have a leader, and every 1.6 s without.
const LISTENS: Duration = Duration::from_secs(3);

/// The refusal of a message from a removed node.
pub(crate) fn removed(node: &wire::NodeIdentity) -> String {
    format!("node {} at {} {REMOVED}", node.node_id, node.address)
}

/// The reports of other nodes about this node.
#[derive(Debug, Default)]
pub(super) struct Belonging {
    is_removed: watch::Sender<bool>,
    /// A member of another cluster that takes this node for a member of its own.
    claim: watch::Sender<Option<Claim>>,
}

/// The sender of a claim, and the member that it expects at this address.
#[derive(Clone, Debug)]
struct Claim {
    from: String,
    node_id: u32,
}

impl Belonging {
    /// Evaluates why another node refuses the node `id`.
    pub(super) fn hear_refusal(&self, id: u32, why: &str) {
        if why.contains(REMOVED) && why.contains(&format!("node {id} at ")) {
            self.note_removed(id);
        }
    }

    pub(super) fn note_removed(&self, id: u32) {
        let is_news = self.is_removed.send_if_modified(|is_removed| !std::mem::replace(is_removed, true));
        if is_news {
            tracing::warn!(
                node = id,
                "this node was removed from its cluster, and answers no calls any more"
            );
        }
    }

    pub(super) fn is_removed(&self) -> bool {
        *self.is_removed.borrow()
    }

    /// Waits until the node is removed.
    pub(super) fn removal(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut is_removed = self.is_removed.subscribe();
        async move {
            if is_removed.wait_for(|is_removed| *is_removed).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Shared {
    /// Refuses calls on a removed node: it receives no new entries, and its replies would be outdated.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Stopped`], which makes clients try another node.
    pub(crate) fn check_belongs(&self) -> Result<()> {
        if !self.me.belonging().is_removed() {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Stopped, "this node was removed from its cluster; ask another one"))
    }

    /// Checks the sender of a message, and the member that the sender expects here.
    pub(crate) fn hear_sender(&self, header: Option<&wire::PeerHeader>) {
        let Some(from) = header.and_then(|header| header.from.as_ref()) else { return };
        let (me, node_id) = (self.me.now(), header.map_or(0, |header| header.to_node_id));
        // Invitations and greetings name no id.
        if node_id != 0 && !from.cluster_id.is_empty() && from.cluster_id != me.cluster_id {
            let claim = Claim { from: from.address.clone(), node_id };
            self.me.belonging().claim.send_if_modified(|known| {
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
    pub(super) async fn listen_for_members(&self) -> Result<()> {
        let mut claim = self.me.belonging().claim.subscribe();
        tracing::info!(
            "the directory is empty: for a moment this node listens whether a cluster knows its address"
        );
        let claim = match seams::timeout(LISTENS, claim.wait_for(Option::is_some)).await {
            Ok(Ok(claim)) => claim.clone(),
            _ => None,
        };
        claim.map_or(Ok(()), |claim| Err(claimed(&self.me.now(), &claim)))
    }

    /// Ends this node if it has founded a cluster alone, and members of another cluster that knows its
    /// address appear later.
    pub(super) async fn end_when_claimed(&self) {
        let mut claim = self.me.belonging().claim.subscribe();
        let Ok(claim) = claim.wait_for(Option::is_some).await.map(|claim| claim.clone()) else { return };
        let is_alone = self.group().is_ok_and(|group| group.is_alone() && group.view().highest_id() <= 1);
        if let Some(claim) = claim.filter(|_| is_alone) {
            self.fail(claimed(&self.me.now(), &claim));
        }
    }
}

fn claimed(me: &Identity, claim: &Claim) -> Error {
    let Claim { from, node_id } = claim;
    let what = match me.stage {
        Stage::Waiting => "its directory is empty",
        _ => "it has begun a cluster of its own, alone",
    };
    let text = format!(
        "the node at {from} knows {0} as node {node_id} of its cluster, and this node is not that one: {what}. Is the disk of node {node_id} \
         not mounted? If it is lost, take the node out with `pentad --endpoints {from} cluster remove {node_id}`, and start an empty \
         directory here with --join {from}. A new cluster at this address begins with --new-cluster",
        me.address
    );
    Error::new(ErrorKind::Mismatch, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f23_a_node_hears_that_it_was_removed_and_not_that_others_were() {
        let belonging = Belonging::default();
        let node = |node_id| wire::NodeIdentity { node_id, address: "a:1".into(), ..Default::default() };
        belonging.hear_refusal(2, &removed(&node(3)));
        belonging.hear_refusal(2, "node 2 at a:1 belongs to another cluster");
        assert!(!belonging.is_removed());
        belonging.hear_refusal(2, &removed(&node(2)));
        assert!(belonging.is_removed());
    }
}
