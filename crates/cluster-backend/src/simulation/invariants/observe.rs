//! Receives the appends and applies of all nodes, and hands them to the invariants.

use std::io;

use pentad_engine::Store;

use super::ledger::AppendedEntry;
use super::{
    durability, election_safety, equal_digests, leader_completeness, log_matching, membership, one_lease,
    sequences, state_machine_safety,
};
use crate::backend::RaftBackend;
use crate::raft::types::{CommandResults, Entry, LogId, Payload};
use crate::simulation::cluster::cluster;
use crate::simulation::executor::{chance, count, fail, is_running};

/// A node appends `entries` to a log that ends with `last`. Returns the entries.
pub(crate) fn observe_append(
    last: impl FnOnce() -> io::Result<Option<LogId>>,
    entries: impl IntoIterator<Item = Entry>,
) -> Vec<Entry> {
    let entries: Vec<Entry> = entries.into_iter().collect();
    if is_running() {
        let mut previous = last().expect("the log is readable");
        for entry in &entries {
            appended(previous, entry);
            previous = Some(entry.log_id);
        }
    }
    entries
}

fn appended(previous: Option<LogId>, entry: &Entry) {
    let cluster = cluster();
    let ledger = &mut *cluster.ledger.borrow_mut();
    let id = entry.log_id;
    if ledger.entries.contains_key(&id) {
        return log_matching::check(ledger, previous, entry);
    }
    ledger.entries.insert(id, AppendedEntry { previous, payload: entry.payload.clone() });
    if let Payload::Membership(members) = &entry.payload {
        tracing::info!(%id, voters = ?members.get_joint_config(), nodes = members.nodes().count(), "new members");
        count("memberships");
        membership::check(ledger, previous, members);
        ledger.memberships.insert(id, members.clone());
    }
    // The founder writes the first entry without an election.
    if previous.is_some_and(|previous| previous.leader_id != id.leader_id) {
        tracing::info!(%id, "a new leader");
        count("elections");
        election_safety::check(ledger, id);
        leader_completeness::check(ledger, id);
        one_lease::check(id.leader_id);
        ledger.leaders.insert(id.leader_id);
    }
}

/// A node has applied this entry to `store`.
pub(crate) fn observe_apply(entry: &Entry, result: &CommandResults, store: &Store) {
    if !is_running() {
        return;
    }
    let cluster = cluster();
    let ledger = &mut *cluster.ledger.borrow_mut();
    let index = entry.log_id.index;
    state_machine_safety::check(ledger, entry, result);
    let is_first = ledger.applied.insert(index, (entry.log_id, result.clone())).is_none();
    if is_first {
        count("committed entries");
        sequences::check(ledger, entry, result);
        // The check recovers a copy of each log, which takes too long for every entry.
        if chance(100) {
            durability::check(ledger, entry.log_id);
        }
    }
    // A digest reads the whole store.
    if index.is_multiple_of(4) {
        equal_digests::check(ledger, index, store);
    }
}

/// Compares the present store of a node with the others.
pub(in crate::simulation) fn observe_store(node: &RaftBackend) {
    let Ok(group) = node.node.group() else { return };
    let progress = group.view().progress();
    if let Some(applied) = progress.applied {
        equal_digests::check(&mut cluster().ledger.borrow_mut(), applied.index, &group.view().store());
    }
    if progress.installs > 0 {
        count("final stores from snapshots");
    }
    if let Some(other) = node.health.differences.nodes().first() {
        fail("equal digests", format!("the comparison of replicas reports node {other}"));
    }
}
