//! Receives the appends and applies of all nodes, and hands them to the invariants.
//!
//! In unit tests, a node's Raft log calls `observe_append`, and its state machine calls `observe_apply`.
//! Outside a simulation they check nothing. Inside one, they compare the event with the ledger, and then add
//! the event to it. A failed check ends the run.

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

/// Checks the `entries` that a node appends. `last_log_id` reads the id of the entry before them.
///
/// Returns the entries, because the check consumes the iterator.
pub(crate) fn observe_append(
    last_log_id: impl FnOnce() -> io::Result<Option<LogId>>,
    entries: impl IntoIterator<Item = Entry>,
) -> Vec<Entry> {
    let entries: Vec<Entry> = entries.into_iter().collect();
    if is_running() {
        let mut previous = last_log_id().expect("the log is readable");
        for entry in &entries {
            observe_entry(previous, entry);
            previous = Some(entry.log_id);
        }
    }
    entries
}

/// Checks one appended entry, which follows the entry `previous` in its log.
fn observe_entry(previous: Option<LogId>, entry: &Entry) {
    let cluster = cluster();
    let ledger = &mut *cluster.ledger.borrow_mut();
    let id = entry.log_id;
    // Some node has appended this entry before, so this entry must be an exact copy.
    if ledger.entries.contains_key(&id) {
        return log_matching::check(ledger, previous, entry);
    }

    // The entry is new, so the caller is the node that has created it.
    ledger.entries.insert(id, AppendedEntry { previous, payload: entry.payload.clone() });
    if let Payload::Membership(members) = &entry.payload {
        tracing::info!(%id, voters = ?members.get_joint_config(), nodes = members.nodes().count(), "new members");
        count("memberships");
        membership::check(ledger, previous, members);
        ledger.memberships.insert(id, members.clone());
    }

    // The first entry of a new leader shows an election. The founder writes the very first entry without one.
    let begins_term = previous.is_some_and(|previous| previous.leader_id != id.leader_id);
    if begins_term {
        tracing::info!(%id, "a new leader");
        count("elections");
        election_safety::check(ledger, id);
        leader_completeness::check(ledger, id);
        one_lease::check(id.leader_id);
        ledger.leaders.insert(id.leader_id);
    }
}

/// Checks an entry that a node has just applied to `store`, with this `result`.
pub(crate) fn observe_apply(entry: &Entry, result: &CommandResults, store: &Store) {
    if !is_running() {
        return;
    }
    let cluster = cluster();
    let ledger = &mut *cluster.ledger.borrow_mut();
    let index = entry.log_id.index;
    state_machine_safety::check(ledger, entry, result);

    let earlier_apply = ledger.applied.insert(index, (entry.log_id, result.clone()));
    if earlier_apply.is_none() {
        count("committed entries");
        sequences::check(ledger, entry, result);
        // This check recovers a copy of each log, which is slow. So it covers one entry in ten.
        if chance(100) {
            durability::check(ledger, entry.log_id);
        }
    }
    // A digest reads the whole store, so the nodes compute one only at every fourth index.
    if index.is_multiple_of(4) {
        equal_digests::check(ledger, index, store);
    }
}

/// Compares the present store of a node with the other stores at the same index. A run calls this for each
/// member after the faults.
pub(in crate::simulation) fn observe_store(node: &RaftBackend) {
    let Ok(group) = node.node.group() else { return };
    let progress = group.replica().progress();
    if let Some(applied) = progress.applied {
        equal_digests::check(&mut cluster().ledger.borrow_mut(), applied.index, &group.replica().store());
    }
    if progress.installs > 0 {
        count("final stores from snapshots");
    }
    // The leader compares the replicas too, and must not have found a difference.
    if let Some(differing) = node.health.differences.nodes(|_| true).first() {
        fail("equal digests", format!("the comparison of replicas reports node {differing}"));
    }
}
