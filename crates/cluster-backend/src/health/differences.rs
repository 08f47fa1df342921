//! `Differences`: the replicas that a leader has found to differ, for its log and its status.
//!
//! `maintenance/replica_check.rs` compares the replicas. Usually a majority of them agrees, and the others are
//! *outvoted*. They stay in the list until they are removed, or this node restarts. Without a majority, for
//! example while one of three members is down, all compared replicas are *suspects*. They stay in the list
//! only until a majority decides between them, or until only one of them is still a member.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The replicas that differ, by node id.
#[derive(Debug, Default)]
pub(crate) struct Differences(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    outvoted: BTreeSet<u32>,
    suspects: BTreeSet<u32>,
}

impl Differences {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The members whose replicas are outvoted or suspects, in ascending order.
    pub(crate) fn nodes(&self, is_member: impl Fn(u32) -> bool) -> Vec<u32> {
        let state = self.state();
        let members_of =
            |ids: &BTreeSet<u32>| Vec::from_iter(ids.iter().copied().filter(|id| is_member(*id)));
        let mut nodes = BTreeSet::from_iter(members_of(&state.outvoted));
        let suspects = members_of(&state.suspects);
        if suspects.len() > 1 {
            nodes.extend(suspects);
        }
        Vec::from_iter(nodes)
    }

    /// Records that the replicas of `nodes` differ from a majority, and logs each of them the first time.
    /// `place` says where, as words that continue the message.
    pub(crate) fn note_outvoted(&self, nodes: &[u32], place: &str) {
        let mut state = self.state();
        // If the suspects differ in another place, the next comparison of that place notes them again.
        state.suspects.clear();
        for &node in nodes {
            let is_new = state.outvoted.insert(node);
            if is_new {
                tracing::error!(
                    node,
                    "the replica of this node differs from the others {place}. Remove the node with `pentad \
                     cluster remove {node}`, and add an empty directory"
                );
            }
        }
    }

    /// Records that the replicas of `nodes` differ from each other without a majority, and logs that the first
    /// time.
    pub(crate) fn note_suspects(&self, nodes: &[u32], place: &str) {
        let mut state = self.state();
        // An outvoted replica explains the difference, so it makes no other replica a suspect.
        let suspects = BTreeSet::from_iter(nodes.iter().copied().filter(|id| !state.outvoted.contains(id)));
        if suspects.len() > 1 && suspects != state.suspects {
            tracing::error!(
                nodes = ?suspects,
                "the replicas of these nodes differ {place}, and no majority says which is right. Start the \
                 members that are down before you remove one of these nodes"
            );
            state.suspects = suspects;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Differences;

    #[test]
    fn suspects_are_listed_until_a_majority_or_a_removal_decides() {
        let differences = Differences::default();
        differences.note_suspects(&[3, 1], "here");
        assert_eq!(differences.nodes(|_| true), [1, 3]);
        assert!(differences.nodes(|id| id != 3).is_empty(), "node 3 was removed");

        differences.note_outvoted(&[3], "here");
        assert_eq!(differences.nodes(|_| true), [3]);

        // The third member is down again.
        differences.note_suspects(&[3, 1], "here");
        assert_eq!(differences.nodes(|_| true), [3]);
    }
}
