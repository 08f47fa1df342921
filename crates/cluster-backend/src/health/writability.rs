//! Decides whether the cluster accepts writes, as far as one node knows, and gives the reason for operators.
//!
//! Followers report their applied index and their version with their answers to appends. The leader samples
//! the end of its log, and so knows the age of the oldest committed entry that a member has not applied. A
//! follower answers heartbeats even while it takes no entries, so answers alone prove nothing. The leader
//! reports that it commits nothing, and `/readyz` fails on all nodes, in three cases:
//!
//! - No majority has answered for three seconds.
//! - The majority that answers depends on voters that lack committed entries. These voters were rolled back,
//!   refuse a snapshot, or have lacked an entry for three seconds.
//! - Entries have waited for three seconds, and the leader has applied none in that time.
//!
//! An idle cluster writes no probes, so a hung disk shows three seconds after the next write.

use std::time::Duration;

use pentad_protocol::wire::complete as wire;

use super::Health;
use super::members::{combine_health, is_behind, problem};
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, MemberState, State};

impl Health {
    /// The reason why this leader refuses puts; `None` if it accepts them, or if this node is not the leader.
    pub(crate) fn refuses_puts(&self, group: &Group, state: &State) -> Option<String> {
        if !state.is_leader() {
            return None;
        }
        // A full disk can also be the cause of a stall, and says more.
        let silent = silence(state, self.node.timing.silent_max());
        silent
            .or_else(|| group.space().refuses_puts())
            .or_else(|| self.why_no_commits(state))
            .or_else(|| {
                let why = self.node.host.certificate_fault()?;
                Some(format!("clients refuse the certificate of the leader: {why}"))
            })
            .or_else(|| group.view().store().size_status()?.why_full.map(String::from))
    }

    /// The reason why this leader commits nothing; `None` if it commits, or if this node is not the leader.
    pub(crate) fn why_no_commits(&self, state: &State) -> Option<String> {
        if !state.is_leader() {
            return None;
        }
        silence(state, self.node.timing.silent_max()).or_else(|| stall(state, self.node.timing.silent_max()))
    }

    /// Asks the leader whether it commits.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] with the reason why it does not.
    pub(crate) async fn check_commits(&self) -> Result<()> {
        let group = self.node.group()?;
        let state = group.state();
        let why_not = match state.leader.and_then(|id| state.member(id)) {
            None => "no leader is known at the moment".to_owned(),
            Some(leader) => match self.status_of(&group, &leader.info).await {
                None => format!("the leader, {}, does not answer", named(leader)),
                Some(status) if status.why_no_commits.is_empty() => return Ok(()),
                Some(status) => status.why_no_commits,
            },
        };
        Err(Error::new(ErrorKind::Unavailable, why_not))
    }
}

/// Describes a leader that no majority answers.
fn silence(state: &State, silent_max: Duration) -> Option<String> {
    let ago = state.confirmed.filter(|ago| *ago > silent_max && state.has_several_voters())?;
    Some(format!("the leader has not heard from a majority of the voters for {} s", ago.as_secs()))
}

/// Describes a leader that a majority answers, and that still commits nothing. A follower also answers
/// heartbeats while it takes no entries.
pub(crate) fn stall(state: &State, silent_max: Duration) -> Option<String> {
    if planted(Bug::AnswersCountAsCommits) {
        return None;
    }
    let voters = || state.members.iter().filter(|member| member.is_voter);
    let others = voters().filter(|member| state.leader != Some(member.info.id));
    let (responsive, silent): (Vec<_>, Vec<_>) = others.partition(|member| member.is_responsive(silent_max));
    let behind = responsive.into_iter().filter(|member| is_behind(state, member, silent_max));
    let behind: Vec<String> =
        behind.map(|member| described(member, &problem(member).unwrap_or_default())).collect();
    let all = voters().count();
    let able = voters().count() - silent.len() - behind.len();
    if able <= all / 2 && !behind.is_empty() {
        return Some(too_few(able, all, no_answer(&silent).into_iter().chain(behind)));
    }
    if state.stalled <= silent_max {
        return None;
    }
    let mut why = format!("writes wait, and the leader has completed none for {} s", state.stalled.as_secs());
    for member in voters().filter(|member| member.has_slow_disk()) {
        why += &format!("; the disk of {} is slow", named(member));
    }
    Some(why)
}

/// Whether the cluster accepts writes, based on the status of each member.
pub(crate) fn writability_of(state: &State, answers: &[Option<wire::StatusResponse>]) -> wire::Writability {
    let members = || state.members.iter().zip(answers);
    let voters = members().filter(|(member, _)| member.is_voter).count();
    let silent = members().filter(|(member, answer)| member.is_voter && answer.is_none());
    let silent: Vec<&MemberState> = silent.map(|(member, _)| member).collect();
    let answering = voters - silent.len();
    let needed = voters / 2 + 1;
    // The voters that answer and are not behind.
    let mut able = answering;
    let mut problems = Vec::new();
    for ((member, answer), health) in members().zip(combine_health(state, answers)) {
        if answer.is_some() && (health.is_behind || !health.problem.is_empty()) {
            if member.is_voter && health.is_behind {
                able -= 1;
            }
            problems.push(described(member, &health.problem));
        }
    }
    let refuses = |why_not: String| wire::Writability { why_not, ..Default::default() };
    let mut causes: Vec<String> = no_answer(&silent).into_iter().chain(problems.iter().cloned()).collect();
    if answering < needed {
        return refuses(format!(
            "{answering} of {voters} voters answer, and {needed} are needed; {}",
            causes.join("; ")
        ));
    }
    if let Some(why_not) = leader_problem(state, answers, problems) {
        return refuses(why_not);
    }
    match able.checked_sub(needed) {
        None => return refuses(too_few(able, voters, causes)),
        Some(_) if able == voters => {}
        Some(0) => causes.push("writes stop when another voter is lost".to_owned()),
        Some(spare) => causes.push(format!("writes stop when {} more voters are lost", spare + 1)),
    }
    wire::Writability { is_writable: true, warning: causes.join("; "), ..Default::default() }
}

/// Why no leader accepts writes, if that is so. The `problems` of the members help to explain a missing leader.
fn leader_problem(
    state: &State,
    answers: &[Option<wire::StatusResponse>],
    problems: Vec<String>,
) -> Option<String> {
    let leader = state.members.iter().zip(answers).find(|(member, _)| state.leader == Some(member.info.id));
    let why_leaderless = match leader {
        None => "the cluster has no leader at the moment; its voters are electing one".to_owned(),
        Some((member, None)) => {
            let name = named(member);
            format!("the last leader, {name}, does not answer; the others are electing a new one")
        }
        Some((_, Some(answer))) if answer.puts_refused.is_empty() => return None,
        Some((_, Some(answer))) => return Some(answer.puts_refused.clone()),
    };
    Some([vec![why_leaderless], problems].concat().join("; "))
}

fn too_few(able: usize, voters: usize, causes: impl IntoIterator<Item = String>) -> String {
    let needed = voters / 2 + 1;
    let causes = Vec::from_iter(causes).join("; ");
    format!("{able} of {voters} voters can store a write, and {needed} are needed; {causes}")
}

fn no_answer(silent: &[&MemberState]) -> Option<String> {
    let names: Vec<String> = silent.iter().map(|member| named(member)).collect();
    (!names.is_empty()).then(|| format!("no answer from {}", names.join(", ")))
}

/// Names a member that has a problem or is behind.
fn described(member: &MemberState, problem: &str) -> String {
    format!("{} {}", named(member), if problem.is_empty() { "lacks committed entries" } else { problem })
}

fn named(member: &MemberState) -> String {
    format!("node {} at {}", member.info.id, member.info.address)
}

#[cfg(test)]
mod tests;
