//! Durability: when a node applies an entry, a majority would still have it after a power cut.

use std::path::Path;

use super::Ledger;
use crate::raft::DurableLog;
use crate::raft::types::{LogId, Membership, NodeId};
use crate::simulation::cluster::{LOG, cluster, machine_at};
use crate::simulation::executor::fail;

pub(super) fn check(ledger: &Ledger, id: LogId) {
    // The leader counts the voters of its newest membership, which may be newer than the entry.
    let (since, _) = ledger.memberships_in(Some(id)).next().expect("a log begins with members");
    if !ledger.memberships.range(since..).any(|(_, members)| is_on_majority(members, |log| log.has(id))) {
        fail("durability", format!("{id} is applied, and not on the disks of a majority"));
    }
}

/// Whether `holds` is true of the synced logs of a majority, in both sets of voters during a change.
pub(super) fn is_on_majority(members: &Membership, holds: impl Fn(&DurableLog) -> bool) -> bool {
    let holds_at = |voter: &&NodeId| {
        let address = &members.get_node(voter).expect("a voter is a member").address;
        let disk = &cluster().process(machine_at(address)).storage.disk;
        DurableLog::open(disk, Path::new(LOG)).is_some_and(|log| holds(&log))
    };
    // Opening a log is slow, so the search stops as soon as it has found a majority.
    let mut sets = members.get_joint_config().iter();
    sets.all(|voters| voters.iter().filter(holds_at).nth(voters.len() / 2).is_some())
}
