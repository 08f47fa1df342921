//! Prints the answers that the `cluster` verbs have received, as lines for people or with `--json` as JSON.
//!
//! There is one function for each kind of answer: [`members`], [`status`], [`leader`] and [`snapshot`]. The
//! lines of the first two begin with a sentence on whether the cluster accepts writes.
//!
//! The protocol sends an absent text as the empty string. `non_empty` turns it into `None`, and so into
//! `null` in JSON.
//!
//! The numbers `last_log`, `committed`, `applied`, `matched`, `snapshot` and `purged` are indexes in the Raft
//! log. Only `sequence` counts the commits of the store.

use pentad_client::Failure;
use pentad_client::wire::{LeaderHint, MemberHealth, MemberStatus, MembersResponse, Role, StatusResponse};
use serde_json::{Value, json};

use super::writability::{self, Writability};
use crate::args::Global;
use crate::error::Result;
use crate::terminal::output::Output;
use crate::text::human::counted;

/// The least widths of the first two columns in the table of members.
const ID_WIDTH_MIN: usize = 5;
const ADDRESS_WIDTH_MIN: usize = 24;

fn role_word(role: Role) -> &'static str {
    match role {
        Role::Unspecified => "none",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Learner => "learner",
    }
}

fn status_word(status: MemberStatus) -> &'static str {
    match status {
        MemberStatus::Unspecified => "unknown",
        MemberStatus::Promotable => "promotable",
        MemberStatus::ReadOnly => "read-only",
        MemberStatus::Active => "active",
    }
}

/// Says how often the node has caught up through a snapshot instead of the log.
fn snapshots_from_others(count: u64) -> String {
    format!("{} from other nodes since the start", counted(count, "snapshot", "snapshots"))
}

fn or_dash(number: Option<u64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| number.to_string())
}

fn health_of(answer: &MembersResponse, id: u32) -> MemberHealth {
    answer.health.iter().find(|health| health.id == id).cloned().unwrap_or_default()
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

pub(super) fn members(global: &Global, answer: &MembersResponse) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        output.json(&members_json(answer))?;
    } else {
        output.line(&writability::of(Ok(answer.clone())).sentence())?;
        print_member_table(&mut output, answer)?;
    }
    output.finish()
}

fn members_json(answer: &MembersResponse) -> Value {
    let objects = answer.members.iter().map(|member| {
        let health = health_of(answer, member.id);
        json!({
            "id": member.id,
            "address": member.address,
            "role": role_word(member.role()),
            "status": status_word(member.status()),
            "applied": member.applied_index,
            "matched": member.matched_index,
            "reachable": member.reachable,
            "version": non_empty(&health.version),
            "lag_ms": health.lag_ms,
            "problem": non_empty(&health.problem),
        })
    });
    Value::Array(objects.collect())
}

fn print_member_table(output: &mut Output, answer: &MembersResponse) -> Result<()> {
    let members = &answer.members;
    let id_width = members.iter().map(|member| member.id.to_string().len()).fold(ID_WIDTH_MIN, usize::max);
    let address_width = members.iter().map(|member| member.address.len()).fold(ADDRESS_WIDTH_MIN, usize::max);
    output.line(&format!(
        "{:<id_width$} {:<address_width$} {:<10} {:<11} {:<16} VERSION",
        "ID", "ADDRESS", "ROLE", "STATUS", "APPLIED"
    ))?;
    for member in members {
        let applied =
            if member.reachable { or_dash(member.applied_index) } else { "does not answer".to_owned() };
        output.line(&format!(
            "{:<id_width$} {:<address_width$} {:<10} {:<11} {applied:<16} {}",
            member.id,
            member.address,
            role_word(member.role()),
            status_word(member.status()),
            non_empty(&health_of(answer, member.id).version).unwrap_or("-"),
        ))?;
    }
    Ok(())
}

/// Prints the status of one node. The `members` of its cluster add the versions of all nodes, and whether the
/// cluster accepts writes. The status is printed even if the request for the members has failed.
pub(super) fn status(
    global: &Global,
    answer: &StatusResponse,
    members: Result<MembersResponse, Failure>,
) -> Result<()> {
    let health = members.as_ref().map(|members| members.health.clone()).unwrap_or_default();
    let writability = writability::of(members);
    let mut output = Output::new();
    if global.json {
        output.json(&status_json(answer, &health, &writability))?;
    } else {
        output.line(&writability.sentence())?;
        print_status_lines(&mut output, answer, &health)?;
    }
    output.finish()
}

/// The id of a node; `None` for the id 0, which means that the node is in no cluster yet.
fn assigned_id(node_id: u32) -> Option<u32> {
    (node_id != 0).then_some(node_id)
}

fn status_json(answer: &StatusResponse, health: &[MemberHealth], writability: &Writability) -> Value {
    let node = answer.node.clone().unwrap_or_default();
    let cluster = hex::encode(&node.cluster_id);
    let version_by_id = health.iter().map(|member| (member.id.to_string(), non_empty(&member.version)));
    json!({
        "id": assigned_id(node.node_id),
        "address": node.address,
        "role": role_word(answer.role()),
        "term": answer.term,
        "leader": answer.leader_id,
        "leader_address": non_empty(&answer.leader_address),
        "last_log": answer.last_log_index,
        "committed": answer.committed_index,
        "applied": answer.applied_index,
        "snapshot": answer.snapshot_index,
        "purged": answer.purged_index,
        "snapshots_installed": answer.snapshots_installed,
        "sequence": answer.applied_sequence,
        "keys": answer.live_keys,
        "version": answer.version,
        "member": answer.is_member,
        "cluster": non_empty(&cluster),
        "writable": writability.is_writable,
        "why_not": non_empty(&writability.why_not),
        "warning": non_empty(&writability.warning),
        "versions": Value::from_iter(version_by_id),
        "differing": answer.differing,
    })
}

fn print_status_lines(output: &mut Output, answer: &StatusResponse, health: &[MemberHealth]) -> Result<()> {
    let node = answer.node.clone().unwrap_or_default();
    let cluster = hex::encode(&node.cluster_id);
    let id = match assigned_id(node.node_id) {
        Some(id) => id.to_string(),
        None => "in no cluster yet".to_owned(),
    };
    let leader = match (answer.leader_id, non_empty(&answer.leader_address)) {
        (Some(id), Some(address)) => format!("{id} at {address}"),
        (Some(id), None) => id.to_string(),
        (None, _) => "unknown".to_owned(),
    };
    let version_of = |member: &MemberHealth| {
        format!("node {}: {}", member.id, non_empty(&member.version).unwrap_or("unknown"))
    };
    let versions = health.iter().map(version_of).collect::<Vec<_>>().join(", ");
    for (name, value) in [
        ("node", id),
        ("address", node.address),
        ("cluster", non_empty(&cluster).unwrap_or("-").to_owned()),
        ("role", role_word(answer.role()).to_owned()),
        ("term", answer.term.to_string()),
        ("leader", leader),
        ("last log entry", or_dash(answer.last_log_index)),
        ("committed", or_dash(answer.committed_index)),
        ("applied", or_dash(answer.applied_index)),
        ("snapshot", or_dash(answer.snapshot_index)),
        ("purged", or_dash(answer.purged_index)),
        ("installed", snapshots_from_others(answer.snapshots_installed)),
        ("sequence", answer.applied_sequence.to_string()),
        ("keys", answer.live_keys.to_string()),
        ("version", answer.version.clone()),
        ("versions", non_empty(&versions).unwrap_or("-").to_owned()),
    ] {
        output.line(&format!("{name:<15} {value}"))?;
    }
    for diverged_id in &answer.differing {
        let text = format!(
            "node {diverged_id} has diverged from other replicas: see the log of the node that answered"
        );
        output.line(&format!("{:<15} {text}", "differing"))?;
    }
    Ok(())
}

/// Prints the leader after a transfer of leadership.
pub(super) fn leader(global: &Global, leader: Option<&LeaderHint>) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        output.json(&json!({
            "leader": leader.map(|leader| leader.id),
            "address": leader.map(|leader| leader.address.clone()),
        }))?;
    } else if let Some(leader) = leader {
        output.line(&format!("node {} at {} is the leader", leader.id, leader.address))?;
    } else {
        output.line("no leader is known")?;
    }
    output.finish()
}

/// Prints the log index of a node's newest snapshot.
pub(super) fn snapshot(global: &Global, index: Option<u64>) -> Result<()> {
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "index": index }))?;
    } else if let Some(index) = index {
        output.line(&format!("the newest snapshot is at entry {index}"))?;
    } else {
        output.line("there is nothing to take a snapshot of yet")?;
    }
    output.finish()
}
