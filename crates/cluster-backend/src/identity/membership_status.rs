//! `MembershipStatus`: two facts that a node learns about itself while it runs. Neither is stored.
//!
//! **The node was removed from its cluster.** It then refuses its clients. It learns of the removal in one of
//! two ways:
//!
//! - It applies the log entry that removes it: `note_removed`.
//! - A member that has applied that entry refuses a message from this node, and says why: `note_refused`.
//!   Members accept the messages until then, because the next leader may drop an uncommitted entry.
//!
//! **Another cluster claims its address.** A member of that cluster sends it messages that are meant for one
//! of its members. This happens, for example, if a member has lost its directory and starts again with an
//! empty one.
//!
//! Invariant: only a committed removal ends a membership. Older versions also report an uncommitted removal,
//! so a node takes the report back if a leader still counts on it: `note_member`.

use pentad_protocol::wire;
use tokio::sync::watch;

/// Part of the message to a removed node. Older versions use the same words and no other signal, so this text
/// must not change.
const REMOVED: &str = "was removed from the cluster";

/// The text with which a member refuses a message from the removed node `node`.
pub(crate) fn removed(node: &wire::NodeIdentity) -> String {
    format!("node {} at {} {REMOVED}", node.node_id, node.address)
}

/// The membership status, as other nodes report it.
#[derive(Debug, Default)]
pub(crate) struct MembershipStatus {
    is_removed: watch::Sender<bool>,
    /// The first claim on this address, if there was one. Tasks can subscribe to wait for it.
    pub(crate) claim: watch::Sender<Option<Claim>>,
}

/// A message from another cluster that takes this node for one of its members.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    /// The address of the sender.
    pub(crate) from: String,
    /// The id of the member that the sender expects at this address.
    pub(crate) node_id: u32,
}

impl MembershipStatus {
    /// Takes the text with which another node has refused this node, and records a removal if the text
    /// reports one.
    pub(crate) fn note_refused(&self, own_id: u32, refusal: &str) {
        // Both patterns come from the function `removed`.
        let reports_removal = refusal.contains(REMOVED);
        if reports_removal && refusal.contains(&format!("node {own_id} at ")) {
            self.note_removed(own_id);
        }
    }

    /// Records that this node was removed, and logs that once.
    pub(crate) fn note_removed(&self, own_id: u32) {
        let is_first = self.is_removed.send_if_modified(|is_removed| {
            let was_removed = std::mem::replace(is_removed, true);
            !was_removed
        });
        if is_first {
            tracing::warn!(
                node = own_id,
                "this node was removed from its cluster, and no longer answers calls"
            );
        }
    }

    /// Records that this node is a member, which takes back a false report of its removal.
    pub(crate) fn note_member(&self, own_id: u32) {
        let was_removed = self.is_removed.send_replace(false);
        if was_removed {
            tracing::info!(
                node = own_id,
                "this node is still a member of its cluster, and answers calls again"
            );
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

        // This is node 2. Neither the removal of node 3 nor a refusal for another reason counts.
        membership_status.note_refused(2, &removed(&node(3)));
        membership_status.note_refused(2, "node 2 at a:1 belongs to another cluster");
        assert!(!membership_status.is_removed());

        membership_status.note_refused(2, &removed(&node(2)));
        assert!(membership_status.is_removed());
    }
}
