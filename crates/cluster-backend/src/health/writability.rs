//! Decides whether the cluster accepts writes, as far as one node knows, and gives the reason for operators.
//!
//! The leader judges itself, and puts the results into its status:
//!
//! - `why_no_commits` says why it commits nothing at all.
//! - `refuses_puts` also covers the other causes: a full disk or a full store, under which deletes go on, and
//!   a certificate that clients refuse.
//!
//! Any node can then judge the cluster. `check_commits` asks only the leader, for `/readyz`. `writability_of`
//! uses the status of all members, and also warns if few voters are left.
//!
//! A follower answers heartbeats even while it takes no entries, so answers alone prove nothing. The leader
//! therefore also tracks how long each member has lacked committed entries. It reports that it commits
//! nothing, and `/readyz` fails on all nodes, in three cases. `silent_max` is three seconds by default.
//!
//! - No majority has answered for `silent_max`.
//! - The majority that answers depends on voters that are behind, as `members.rs` defines it.
//! - Entries have waited for `silent_max`, and the leader has applied none in that time.
//!
//! An idle cluster writes no probes, so a hung disk shows only `silent_max` after the next write.

use std::time::Duration;

use pentad_protocol::wire;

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
        if let Some(why) = silent_majority(state, self.node.timing.silent_max()) {
            return Some(why);
        }
        // A full disk comes before a stall, because it may be the cause of the stall and is the more useful
        // message.
        if let Some(why) = group.space().refuses_puts() {
            return Some(why);
        }
        if let Some(why) = self.why_no_commits(state) {
            return Some(why);
        }
        if let Some(fault) = self.node.host.certificate_fault() {
            return Some(format!("clients refuse the certificate of the leader: {fault}"));
        }
        // The store may have a size bound, and have reached it.
        group.replica().store().size_status()?.why_full.map(String::from)
    }

    /// The reason why this leader commits nothing; `None` if it commits, or if this node is not the leader.
    pub(crate) fn why_no_commits(&self, state: &State) -> Option<String> {
        if !state.is_leader() {
            return None;
        }
        let silent_max = self.node.timing.silent_max();
        silent_majority(state, silent_max).or_else(|| stall(state, silent_max))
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
                None => format!("the leader, {}, does not answer", name_of(leader)),
                Some(status) if status.why_no_commits.is_empty() => return Ok(()),
                Some(status) => status.why_no_commits,
            },
        };
        Err(Error::new(ErrorKind::Unavailable, why_not))
    }
}

/// Describes a leader that no majority has answered for `silent_max`; `None` if a majority answers.
fn silent_majority(state: &State, silent_max: Duration) -> Option<String> {
    let confirmed_ago = state.confirmed?;
    // An only voter asks nobody, so the age of its last confirmation means nothing.
    if confirmed_ago <= silent_max || !state.has_several_voters() {
        return None;
    }
    Some(format!("the leader has not heard from a majority of the voters for {} s", confirmed_ago.as_secs()))
}

/// Describes a leader that a majority answers, and that still commits nothing; `None` if it commits. These
/// are the second and the third case of the header. The type `Stall` is narrower: it means that the log or
/// the store of one node hangs.
pub(crate) fn stall(state: &State, silent_max: Duration) -> Option<String> {
    if planted(Bug::AnswersCountAsCommits) {
        return None;
    }
    voters_behind(state, silent_max).or_else(|| waiting_writes(state, silent_max))
}

/// Describes a leader that lacks a majority, because some of the voters that answer are behind.
fn voters_behind(state: &State, silent_max: Duration) -> Option<String> {
    let followers = voters(state).filter(|member| state.leader != Some(member.info.id));
    let (responsive, silent): (Vec<_>, Vec<_>) =
        followers.partition(|member| member.is_responsive(silent_max));
    let mut behind = Vec::new();
    for member in responsive {
        if is_behind(state, member, silent_max) {
            behind.push(describe_problem(member, &problem(member).unwrap_or_default()));
        }
    }
    let voter_count = voters(state).count();
    let able_count = voter_count - silent.len() - behind.len();
    if behind.is_empty() || able_count >= majority_of(voter_count) {
        return None;
    }
    Some(describe_too_few(able_count, voter_count, describe_silent(&silent).into_iter().chain(behind)))
}

/// Describes a leader whose entries have waited for `silent_max` while it has applied none.
fn waiting_writes(state: &State, silent_max: Duration) -> Option<String> {
    if state.stalled <= silent_max {
        return None;
    }
    let mut why = format!("writes wait, and the leader has completed none for {} s", state.stalled.as_secs());
    for member in voters(state).filter(|member| member.has_slow_disk()) {
        why += &format!("; the disk of {} is slow", name_of(member));
    }
    Some(why)
}

/// Whether the cluster accepts writes. `answers` has the status of each member, in the order of
/// `state.members`, or `None` for a member that has not answered.
pub(crate) fn writability_of(state: &State, answers: &[Option<wire::StatusResponse>]) -> wire::Writability {
    let Census { voter_count, silent_voters, behind_count, problems } = Census::take(state, answers);
    let needed = majority_of(voter_count);
    let answering = voter_count - silent_voters.len();
    // The voters that can store a write.
    let able = answering - behind_count;
    let mut causes: Vec<String> =
        describe_silent(&silent_voters).into_iter().chain(problems.iter().cloned()).collect();

    // Of the three reasons below, the first that applies is reported. Too few answers come first, because
    // they also explain a missing leader.
    let not_writable = |why_not: String| wire::Writability { why_not, ..Default::default() };
    if answering < needed {
        return not_writable(format!(
            "{answering} of {voter_count} voters answer, and {needed} are needed; {}",
            causes.join("; ")
        ));
    }
    if let Some(why_not) = leader_problem(state, answers, problems) {
        return not_writable(why_not);
    }
    if able < needed {
        return not_writable(describe_too_few(able, voter_count, causes));
    }

    // The cluster accepts writes. If it has lost voters, the warning says how many more would stop it.
    if able < voter_count {
        let spare = able - needed;
        if spare == 0 {
            causes.push("writes stop when another voter is lost".to_owned());
        } else {
            causes.push(format!("writes stop when {} more voters are lost", spare + 1));
        }
    }
    wire::Writability { is_writable: true, warning: causes.join("; "), ..Default::default() }
}

/// The members, counted by their answers to a request for their status.
#[derive(Default)]
struct Census<'s> {
    voter_count: usize,
    /// The voters that have not answered.
    silent_voters: Vec<&'s MemberState>,
    /// The number of voters that have answered, but are behind.
    behind_count: usize,
    /// A description of each member that has answered, and is behind or has a problem. Learners are included.
    problems: Vec<String>,
}

impl<'s> Census<'s> {
    fn take(state: &'s State, answers: &[Option<wire::StatusResponse>]) -> Self {
        let mut census = Self::default();
        for ((member, answer), health) in
            state.members.iter().zip(answers).zip(combine_health(state, answers))
        {
            let has_answered = answer.is_some();
            if member.is_voter {
                census.voter_count += 1;
                if !has_answered {
                    census.silent_voters.push(member);
                } else if health.is_behind {
                    census.behind_count += 1;
                }
            }
            let is_unhealthy = health.is_behind || !health.problem.is_empty();
            if has_answered && is_unhealthy {
                census.problems.push(describe_problem(member, &health.problem));
            }
        }
        census
    }
}

/// The reason why there is no leader that answers, or why the leader refuses puts; `None` if it accepts them.
/// The `problems` of the members help to explain a missing leader.
fn leader_problem(
    state: &State,
    answers: &[Option<wire::StatusResponse>],
    problems: Vec<String>,
) -> Option<String> {
    let leader = state.members.iter().zip(answers).find(|(member, _)| state.leader == Some(member.info.id));
    let why_leaderless = match leader {
        None => "the cluster has no leader at the moment; its voters are electing one".to_owned(),
        Some((member, None)) => {
            let name = name_of(member);
            format!("the last leader, {name}, does not answer; the others are electing a new one")
        }
        Some((_, Some(status))) if status.puts_refused.is_empty() => return None,
        Some((_, Some(status))) => return Some(status.puts_refused.clone()),
    };
    Some([vec![why_leaderless], problems].concat().join("; "))
}

fn voters(state: &State) -> impl Iterator<Item = &MemberState> {
    state.members.iter().filter(|member| member.is_voter)
}

fn majority_of(voter_count: usize) -> usize {
    voter_count / 2 + 1
}

/// Says that only `able` voters can store a write, which is no majority.
fn describe_too_few(able: usize, voter_count: usize, causes: impl IntoIterator<Item = String>) -> String {
    let needed = majority_of(voter_count);
    let causes = Vec::from_iter(causes).join("; ");
    format!("{able} of {voter_count} voters can store a write, and {needed} are needed; {causes}")
}

/// Names the members that do not answer; `None` if there are none.
fn describe_silent(silent: &[&MemberState]) -> Option<String> {
    let names: Vec<String> = silent.iter().map(|member| name_of(member)).collect();
    (!names.is_empty()).then(|| format!("no answer from {}", names.join(", ")))
}

/// Names a member with its problem. An empty `problem` means that the member is merely behind.
fn describe_problem(member: &MemberState, problem: &str) -> String {
    format!("{} {}", name_of(member), if problem.is_empty() { "lacks committed entries" } else { problem })
}

fn name_of(member: &MemberState) -> String {
    format!("node {} at {}", member.info.id, member.info.address)
}

#[cfg(test)]
mod tests;
