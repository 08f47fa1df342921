//! Members change one step at a time: a change follows a committed one, and keeps one of its sets of voters.
//! Or it adds or removes one voter, after its leader has committed an entry of its own. No id returns.

use super::Ledger;
use super::durability::is_on_majority;
use crate::raft::types::{LogId, Membership};
use crate::simulation::executor::fail;

/// A leader appends `new` to a log that ends with `previous`.
pub(super) fn check(ledger: &Ledger, previous: Option<LogId>, new: &Membership) {
    let Some((&id, old)) = ledger.memberships_in(previous).next() else { return };
    if !is_on_majority(old, |log| log.has(id)) {
        fail("membership", format!("the members change before {id} is committed"));
    }
    let before = old.get_joint_config();
    let after = new.get_joint_config();
    let is_one_voter =
        matches!((&before[..], &after[..]), ([old], [new]) if old.symmetric_difference(new).count() == 1);
    if is_one_voter {
        let leader = previous.map(|previous| previous.leader_id);
        let first =
            *ledger.entries.keys().find(|id| Some(id.leader_id) == leader).expect("it has appended one");
        if !is_on_majority(old, |log| log.has(first)) {
            fail(
                "membership",
                format!("a voter changes before {first}, the leader's first entry, is committed"),
            );
        }
    } else if !before.iter().any(|voters| after.contains(voters)) {
        fail("membership", format!("the voters change from {before:?} to {after:?} in one step"));
    }
    for (added, _) in new.nodes().filter(|(node, _)| old.get_node(node).is_none()) {
        if ledger.memberships_in(previous).any(|(_, former)| former.get_node(added).is_some()) {
            fail("membership", format!("a new member gets the id {added} of a removed one"));
        }
    }
}
