//! `Differences`: the replicas that a leader has found to differ, for its log and its status.
//!
//! `maintenance/replica_check.rs` compares the replicas, in rounds through all keys. Usually a majority of
//! them agrees, and the others are *outvoted*. An outvoted node stays in the list until it is removed, or
//! this node restarts.
//!
//! Without a majority, for example while one of three members is down, all compared replicas are *suspects*.
//! Some of them may be healthy, so a suspect leaves the list again when:
//!
//! - all other suspects were outvoted or removed,
//! - a whole round has passed without suspecting it, or
//! - this node no longer compares replicas.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The replicas that differ, by node id.
#[derive(Debug, Default)]
pub(crate) struct Differences(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    outvoted: BTreeSet<u32>,
    /// The suspects of this round and of the last one.
    suspects: BTreeSet<u32>,
    suspects_of_this_round: BTreeSet<u32>,
}

impl Differences {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The members whose replicas are outvoted or suspects, in ascending order.
    pub(crate) fn nodes(&self, is_member: impl Fn(u32) -> bool) -> Vec<u32> {
        let state = self.state();
        let mut nodes = state.outvoted.clone();
        nodes.retain(|id| is_member(*id));
        let mut suspects = &state.suspects - &state.outvoted;
        suspects.retain(|id| is_member(*id));
        if suspects.len() > 1 {
            nodes.extend(suspects);
        }
        Vec::from_iter(nodes)
    }

    /// Records that the replicas of `nodes` differ from a majority, and logs each of them the first time.
    /// `place` says where, as words that continue the message.
    pub(crate) fn note_outvoted(&self, nodes: &[u32], place: &str) {
        let mut state = self.state();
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

    /// Records that the replicas of `nodes` differ from each other without a majority. Logs that if one of
    /// them is a new suspect.
    pub(crate) fn note_suspects(&self, nodes: &[u32], place: &str) {
        let mut state = self.state();
        // An outvoted replica explains the difference, so it makes no other replica a suspect.
        let suspects = BTreeSet::from_iter(nodes.iter().copied().filter(|id| !state.outvoted.contains(id)));
        if suspects.len() < 2 {
            return;
        }
        if !suspects.is_subset(&state.suspects) {
            tracing::error!(
                nodes = ?suspects,
                "the replicas of these nodes differ {place}, and no majority says which is right. Find the \
                 damaged replica with `pentad verify` or a backup, before you remove a node"
            );
        }
        state.suspects.extend(&suspects);
        state.suspects_of_this_round.extend(suspects);
    }

    /// Ends a round, and forgets the suspects that it has not confirmed.
    pub(crate) fn end_round(&self) {
        let mut state = self.state();
        state.suspects = std::mem::take(&mut state.suspects_of_this_round);
    }

    /// For a node that no longer compares replicas, and so could never clear a suspect.
    pub(crate) fn forget_suspects(&self) {
        let mut state = self.state();
        state.suspects.clear();
        state.suspects_of_this_round.clear();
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

    #[test]
    fn only_an_outvoted_node_outlasts_a_round_without_a_difference_or_the_leadership() {
        let differences = Differences::default();
        differences.note_suspects(&[1, 2], "here");
        differences.note_outvoted(&[5], "there");
        differences.end_round();
        assert_eq!(differences.nodes(|_| true), [1, 2, 5]);
        differences.end_round();
        assert_eq!(differences.nodes(|_| true), [5]);

        differences.note_suspects(&[1, 2], "here");
        differences.forget_suspects();
        assert_eq!(differences.nodes(|_| true), [5]);
    }
}
