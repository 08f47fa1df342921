//! Describes the condition of each member for operators: its version, its lag, and its problem.
//!
//! Two nodes know something about a member. The leader knows how the member follows the log. Only the member
//! itself reports that its disk is nearly full, or that it is stalled. So there are two steps:
//!
//! 1. Each node puts what it knows into its status, with `Health::member_health`.
//! 2. A node that lists the members asks each of them for its status, and merges the reports with
//!    `combine_health`.
//!
//! A report judges a member in two independent ways:
//!
//! - The *problem* is a phrase that follows the name of the member in a message, such as "lags 12 s behind".
//!   It is empty for a healthy member. That *lag* is the age of the oldest committed entry that the member
//!   has not applied.
//! - A member is *behind* if no commit can count on it. Here only its log matters, because a commit needs no
//!   member to apply the entry. So a member with a slow store can lag without being behind.

use std::time::Duration;

use pentad_protocol::wire;

use super::Health;
use crate::raft::{MemberState, Stall, State};

/// A greater lag is a problem.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(10);
/// The problem of a member that catches up from a snapshot more slowly than the log grows.
pub(crate) const OUTRUN: &str = "cannot keep up with the writes: the log grows faster than its link carries, or than the leader can keep it";
/// The problem of a member that has too little space for puts.
const FULL_DISK: &str = "has a nearly full disk";

impl Health {
    /// The condition of all members if this node leads, and otherwise of this node alone.
    pub(crate) fn member_health(&self, state: &State) -> Vec<wire::MemberHealth> {
        let me = self.node.me.now().node_id;
        let is_disk_low = self.node.group().is_ok_and(|group| group.space().is_low());
        let own_problem = if is_disk_low {
            Some(FULL_DISK.to_owned())
        } else {
            state.own_stall.as_ref().map(Stall::to_string)
        };

        let mut reports = Vec::new();
        for member in &state.members {
            let is_me = member.info.id == me;
            if !is_me && !state.is_leader() {
                continue;
            }
            let local_problem = if is_me { own_problem.clone() } else { None };
            let lag_ms = u64::try_from(member.replication.lag.as_millis()).unwrap_or(u64::MAX);
            reports.push(wire::MemberHealth {
                id: member.info.id,
                version: member.replication.version.clone(),
                // Only the leader measures the lag.
                lag_ms: state.is_leader().then_some(lag_ms),
                problem: local_problem.or_else(|| problem(member)).unwrap_or_default(),
                is_behind: !is_me && is_behind(state, member, self.node.timing.silent_max()),
            });
        }
        reports
    }
}

/// Combines the leader's report on each member with the member's own report. `answers` has the status of each
/// member, in the order of `state.members`, or `None` for a member that has not answered.
pub(crate) fn combine_health(
    state: &State,
    answers: &[Option<wire::StatusResponse>],
) -> Vec<wire::MemberHealth> {
    let answers_by_id = || state.members.iter().map(|member| member.info.id).zip(answers);
    let leader_status =
        answers_by_id().find(|(id, _)| state.leader == Some(*id)).and_then(|(_, answer)| answer.as_ref());

    let mut combined = Vec::new();
    for (id, own_status) in answers_by_id() {
        let leader_report = leader_status.and_then(|status| report_on(id, status));
        let mut health = leader_report.unwrap_or(wire::MemberHealth { id, ..Default::default() });
        if let Some(own_status) = own_status {
            health.version.clone_from(&own_status.version);
            let own_report = report_on(id, own_status).unwrap_or_default();
            health.problem = merge_problems(health.problem, own_report.problem);
        }
        combined.push(health);
    }
    combined
}

fn report_on(id: u32, status: &wire::StatusResponse) -> Option<wire::MemberHealth> {
    status.health.iter().find(|health| health.id == id).cloned()
}

/// Merges the problem that the leader sees with the problem that the member reports itself. If the leader
/// sees one, the member adds only a full disk or a stall that is not named yet.
fn merge_problems(seen_by_leader: String, own: String) -> String {
    if seen_by_leader.is_empty() {
        own
    } else if own == FULL_DISK && seen_by_leader != FULL_DISK {
        format!("{own}, and {seen_by_leader}")
    } else if describes_stall(&own) && !describes_stall(&seen_by_leader) {
        format!("{seen_by_leader}, and {own}")
    } else {
        seen_by_leader
    }
}

fn describes_stall(problem: &str) -> bool {
    problem.starts_with(Stall::WORDS)
}

/// Whether a member lacks committed entries and does not get them soon, so that no commit can count on it.
/// `silent_max` is how long the member may lack an entry; three seconds by default.
pub(crate) fn is_behind(state: &State, member: &MemberState, silent_max: Duration) -> bool {
    let replication = &member.replication;
    let lacks_committed_entries = member.matched < state.committed;
    let has_lost_entries = replication.is_set_back;
    let refuses_snapshot = replication.snapshot_refusal.is_some();
    let has_lagged_long = replication.log_lag > silent_max;
    lacks_committed_entries && (has_lost_entries || refuses_snapshot || has_lagged_long)
}

/// The problem that the replication to a member shows, if any. Of several problems, the first below is
/// reported.
pub(crate) fn problem(member: &MemberState) -> Option<String> {
    let replication = &member.replication;
    if let Some(version) = replication.old_version {
        return Some(version.to_string());
    }
    if let Some(refusal) = &replication.snapshot_refusal {
        return Some(format!("refuses the snapshot that it needs ({})", refusal.why));
    }
    if replication.is_set_back {
        return Some(
            "has lost log entries that it had acknowledged, and does not have them back yet".to_owned(),
        );
    }
    if let Some(progress) = catch_up_progress(member) {
        return Some(progress);
    }
    (replication.lag > LAG_MAX).then(|| format!("lags {} s behind", replication.lag.as_secs()))
}

/// The progress of a member that catches up: it first receives a snapshot, and then the log after that
/// snapshot.
fn catch_up_progress(member: &MemberState) -> Option<String> {
    let catch_up = member.replication.catch_up?;
    let has_snapshot = member.matched >= Some(catch_up.index);
    let progress = if has_snapshot {
        format!("receives the log after its snapshot ({} s behind)", member.replication.lag.as_secs())
    } else {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        let done = mib(catch_up.reused_bytes + catch_up.sent_bytes);
        format!("receives a snapshot ({done} of {} MiB)", mib(catch_up.snapshot_bytes))
    };
    Some(if catch_up.is_outrun { format!("{progress}, and {OUTRUN}") } else { progress })
}
