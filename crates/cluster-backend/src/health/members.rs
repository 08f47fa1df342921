//! Describes the condition of each member for operators: its version, its lag, and its problem.

use std::time::Duration;

use pentad_protocol::wire::complete as wire;

use super::Health;
use crate::raft::{MemberState, Stall, State};

/// A greater lag is a problem.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(10);
/// The words that follow the name of a member whose snapshots come too late.
pub(crate) const OUTRUN: &str = "cannot keep up with the writes: the log grows faster than its link carries, or than the leader can keep it";
const FULL_DISK: &str = "has a nearly full disk";

impl Health {
    /// The condition of all members if this node leads, and otherwise of this node alone.
    pub(crate) fn member_health(&self, state: &State) -> Vec<wire::MemberHealth> {
        let me = self.node.me.now().node_id;
        let is_low = self.node.group().is_ok_and(|group| group.space().is_low());
        let own_problem =
            is_low.then(|| FULL_DISK.to_owned()).or(state.own_stall.as_ref().map(Stall::to_string));
        let cause = |id| if id == me { own_problem.clone() } else { None };
        let known = state.members.iter().filter(|member| state.is_leader() || member.info.id == me);
        let health = known.map(|member| wire::MemberHealth {
            id: member.info.id,
            version: member.replication.version.clone(),
            lag_ms: state
                .is_leader()
                .then(|| u64::try_from(member.replication.lag.as_millis()).unwrap_or(u64::MAX)),
            problem: cause(member.info.id).or_else(|| problem(member)).unwrap_or_default(),
            is_behind: member.info.id != me && is_behind(state, member, self.node.timing.silent_max()),
        });
        health.collect()
    }
}

/// Combines the leader's report on each member with the member's own report. `answers` has the order of the members.
pub(crate) fn combine_health(
    state: &State,
    answers: &[Option<wire::StatusResponse>],
) -> Vec<wire::MemberHealth> {
    let members = || state.members.iter().map(|member| member.info.id).zip(answers);
    let leader = members().find(|(id, _)| state.leader == Some(*id)).and_then(|(_, answer)| answer.as_ref());
    let combined = members().map(|(id, own)| {
        let report =
            |status: &wire::StatusResponse| status.health.iter().find(|health| health.id == id).cloned();
        let mut health = leader.and_then(report).unwrap_or(wire::MemberHealth { id, ..Default::default() });
        if let Some(own) = own {
            health.version.clone_from(&own.version);
            // A member knows causes that the leader does not, such as its full disk.
            let problem = report(own).unwrap_or_default().problem;
            if health.problem.is_empty() {
                health.problem = problem;
            } else if problem == FULL_DISK && health.problem != FULL_DISK {
                health.problem = format!("{problem}, and {}", health.problem);
            } else if problem.starts_with(Stall::WORDS) && !health.problem.starts_with(Stall::WORDS) {
                health.problem = format!("{}, and {problem}", health.problem);
            }
        }
        health
    });
    combined.collect()
}

/// Whether a member lacks committed entries and does not get them soon, so that no commit can count on it.
pub(crate) fn is_behind(state: &State, member: &MemberState, silent_max: Duration) -> bool {
    let replication = &member.replication;
    member.matched < state.committed
        && (replication.is_set_back
            || replication.snapshot_refusal.is_some()
            || replication.log_lag > silent_max)
}

/// The problem of a member, as the words that follow its name.
pub(crate) fn problem(member: &MemberState) -> Option<String> {
    let replication = &member.replication;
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

fn catch_up_progress(member: &MemberState) -> Option<String> {
    let catch_up = member.replication.catch_up?;
    let progress = if member.matched >= Some(catch_up.index) {
        format!("receives the log after its snapshot ({} s behind)", member.replication.lag.as_secs())
    } else {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        let done = mib(catch_up.reused_bytes + catch_up.sent_bytes);
        format!("receives a snapshot ({done} of {} MiB)", mib(catch_up.snapshot_bytes))
    };
    Some(if catch_up.is_outrun { format!("{progress}, and {OUTRUN}") } else { progress })
}
