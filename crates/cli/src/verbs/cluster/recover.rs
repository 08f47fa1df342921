//! `cluster recover`: makes a new cluster from a surviving node when the majority of the old one is lost.
//!
//! The verb works on the directory of a stopped node. The operator runs it twice:
//!
//! 1. Without `--yes`, it prints the node's last log entry and its old cluster, and fails with a warning. The
//!    operator compares these entries to choose the survivor with the newest log.
//! 2. With `--yes`, it makes the node the only member of a new cluster.
//!
//! Invariant: nothing is changed before the operator has confirmed that data may be missing.

use pentad_client::wire::{LogId, MemberInfo, Membership};
use pentad_cluster_backend::Survivor;
use serde_json::json;

use crate::args::Global;
use crate::error::{Failure, Result};
use crate::terminal::output::Output;
use crate::text::human::counted;

/// The node and its old cluster, before the recovery.
struct NodeState {
    id: u32,
    membership: Membership,
    last_entry: LogId,
}

/// Describes the data of the node, and makes the cluster if the operator has confirmed that with `--yes`.
pub(super) fn run(global: &Global, is_confirmed: bool) -> Result<()> {
    let path = global.store()?;
    let survivor = Survivor::open(path)?;
    let id = survivor.id();
    let state = NodeState { id, membership: survivor.membership(), last_entry: survivor.last_entry() };
    if survivor.is_majority() {
        let text =
            format!("node {id} is the only voter of its cluster, so nothing needs to be recovered: start it");
        return Err(Failure::Refused(text));
    }
    if !is_confirmed {
        print_state(global, &state, Recovery::Refused)?;
        return Err(Failure::Refused(warning(id, &state.membership)));
    }

    survivor.recover()?;
    print_state(global, &state, Recovery::Done)?;
    if !global.json {
        let mut output = Output::new();
        output.line(&format!(
            "recovered: node {id} is a new single-node cluster. Start it with `pentad serve --store {}`, \
             and let the other nodes join it with empty directories",
            path.display()
        ))?;
        output.finish()?;
    }
    Ok(())
}

/// During a change of membership there are two sets of voters. A member of either set is a voter.
fn is_voter(membership: &Membership, member: &MemberInfo) -> bool {
    membership.voters.iter().any(|voters| voters.ids.contains(&member.id))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Recovery {
    Done,
    Refused,
}

/// Prints the last log entry and the members of the old cluster. Only JSON shows `recovery`.
fn print_state(global: &Global, state: &NodeState, recovery: Recovery) -> Result<()> {
    let id = state.id;
    let NodeState { membership, last_entry, .. } = state;
    let mut output = Output::new();
    if global.json {
        let members = membership.members.iter().map(|member| {
            json!({ "id": member.id, "address": member.address, "voter": is_voter(membership, member) })
        });
        output.json(&json!({
            "node": id,
            "term": last_entry.term,
            "last_log": last_entry.index,
            "members": members.collect::<Vec<_>>(),
            "recovered": recovery == Recovery::Done,
        }))?;
        return output.finish();
    }
    output.line(&format!(
        "node {id} has the log up to term {}, entry {}, of a cluster of",
        last_entry.term, last_entry.index
    ))?;
    for member in &membership.members {
        let role = if is_voter(membership, member) { "voter" } else { "learner" };
        let marker = if member.id == id { ", this one" } else { "" };
        output.line(&format!("  node {} at {}, {role}{marker}", member.id, member.address))?;
    }
    output.finish()
}

/// The risks that the operator must know before passing `--yes`.
fn warning(id: u32, membership: &Membership) -> String {
    let voters = membership.members.iter().filter(|member| is_voter(membership, member)).count() as u64;
    format!(
        "node {id} would start a new cluster with its own data, and leave the old one of {}. Before you \
         pass --yes:
- Start the other nodes instead, if enough of them can still be started: a majority loses nothing.
- Run this on every surviving node. Recover the one with the highest term; break a tie by the \
         highest entry. Writes that only lost nodes had are gone. Writes that were never acknowledged may \
         appear.
- Check `pentad token list` afterwards: a token is valid again if only lost nodes knew that it \
         was revoked.
- Remove the directories of all other nodes. If a majority of them restarts, the old cluster runs \
         beside the new one",
        counted(voters, "voter", "voters")
    )
}
