//! `cluster recover`: makes a new cluster from a surviving node when the majority of the old one is lost.
//!
//! Invariant: nothing is changed before the operator has confirmed that data may be missing.

use pentad_client::wire::{LogId, MemberInfo, Membership};
use pentad_cluster_backend::Survivor;
use serde_json::json;

use crate::args::Global;
use crate::error::{Failure, Result};
use crate::output::Output;
use crate::text::human::counted;

/// Describes the data of the node, and makes the cluster if `yes` is set.
pub(super) fn run(global: &Global, yes: bool) -> Result<()> {
    let path = global.store()?;
    let survivor = Survivor::open(path)?;
    let id = survivor.id();
    let membership = survivor.membership();
    let last = survivor.last_entry();
    if survivor.is_majority() {
        let text =
            format!("node {id} is the only voter of its cluster, so nothing needs to be recovered: start it");
        return Err(Failure::Refused(text));
    }
    if !yes {
        print_state(global, id, &membership, &last, false)?;
        return Err(Failure::Refused(warning(id, &membership)));
    }
    survivor.recover()?;
    print_state(global, id, &membership, &last, true)?;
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

fn is_voter(membership: &Membership, member: &MemberInfo) -> bool {
    membership.voters.iter().any(|voters| voters.ids.contains(&member.id))
}

fn print_state(
    global: &Global,
    id: u32,
    membership: &Membership,
    last: &LogId,
    is_recovered: bool,
) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        let members = membership.members.iter().map(|member| {
            json!({ "id": member.id, "address": member.address, "voter": is_voter(membership, member) })
        });
        output.json(&json!({
            "node": id,
            "term": last.term,
            "last_log": last.index,
            "members": members.collect::<Vec<_>>(),
            "recovered": is_recovered,
        }))?;
        return output.finish();
    }
    output.line(&format!(
        "node {id} has the log up to term {}, entry {}, of a cluster of",
        last.term, last.index
    ))?;
    for member in &membership.members {
        let role = if is_voter(membership, member) { "voter" } else { "learner" };
        let own = if member.id == id { ", this one" } else { "" };
        output.line(&format!("  node {} at {}, {role}{own}", member.id, member.address))?;
    }
    output.finish()
}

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
