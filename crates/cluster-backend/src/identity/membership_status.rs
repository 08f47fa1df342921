//! The membership status of this node, as other nodes report it: the node was removed from its cluster, or
//! another cluster claims its address.
//!
//! A removed node refuses its clients. It learns of its removal when it applies that entry, or from a member
//! that has applied it and so refuses its messages. Until then members accept them, because the next leader
//! may drop the entry.
//!
//! Invariant: only a committed removal ends a member. Older versions also report an uncommitted one, so a node
//! takes a report back when a leader still counts on it.

use pentad_protocol::wire;
use tokio::sync::watch;

/// Part of the message to a removed node. Older versions use the same words and no other signal, so this text
/// must not change.
const REMOVED: &str = "was removed from the cluster";

/// The refusal of a message from a removed node.
pub(crate) fn removed(node: &wire::NodeIdentity) -> String {
    format!("node {} at {} {REMOVED}", node.node_id, node.address)
}

/// The membership status, as other nodes report it.
#[derive(Debug, Default)]
pub(crate) struct MembershipStatus {
    is_removed: watch::Sender<bool>,
    /// A member of another cluster that takes this node for a member of its own.
    pub(crate) claim: watch::Sender<Option<Claim>>,
}

/// The sender of a claim, and the member that it expects at this address.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) from: String,
    pub(crate) node_id: u32,
}

impl MembershipStatus {
    /// Evaluates why another node refuses the node `id`.
    pub(crate) fn note_refused(&self, id: u32, why: &str) {
        if why.contains(REMOVED) && why.contains(&format!("node {id} at ")) {
            self.note_removed(id);
        }
    }

    pub(crate) fn note_removed(&self, id: u32) {
        let is_first = self.is_removed.send_if_modified(|is_removed| !std::mem::replace(is_removed, true));
        if is_first {
            tracing::warn!(node = id, "this node was removed from its cluster, and no longer answers calls");
        }
    }

    pub(crate) fn note_member(&self, id: u32) {
        if self.is_removed.send_replace(false) {
            tracing::info!(node = id, "this node is still a member of its cluster, and answers calls again");
        }
    }

    pub(crate) fn is_removed(&self) -> bool {
        *self.is_removed.borrow()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f23_a_node_hears_that_it_was_removed_and_not_that_others_were() {
        let membership_status = MembershipStatus::default();
        let node = |node_id| wire::NodeIdentity { node_id, address: "a:1".into(), ..Default::default() };
        membership_status.note_refused(2, &removed(&node(3)));
        membership_status.note_refused(2, "node 2 at a:1 belongs to another cluster");
        assert!(!membership_status.is_removed());
        membership_status.note_refused(2, &removed(&node(2)));
        assert!(membership_status.is_removed());
    }
}
