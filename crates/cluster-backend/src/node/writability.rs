//! Decides whether the cluster accepts writes, as far as one node can tell, and gives the reason for
//! operators.

use pentad_client::wire::latest as wire;

use super::shared::Shared;
use crate::raft::{Group, MemberState, State};

#[cfg(test)]
#[path = "writability_tests.rs"]
mod tests;

impl Shared {
    /// The reason why this leader refuses puts; `None` if it accepts them, or if this node is not the leader.
    pub(crate) fn refuses_puts(&self, group: &Group, state: &State) -> Option<String> {
        if !state.is_leader() {
            return None;
        }
        let silent = state.confirmed.filter(|ago| *ago > self.timing.silent_max());
        match silent {
            Some(ago) if !group.is_alone() => Some(format!(
                "the leader has not heard from a majority of the voters for {} s",
                ago.as_secs()
            )),
            _ => group.room().refuses_puts(),
        }
    }
}

/// Whether the cluster accepts writes, based on the status of each member.
pub(crate) fn judge(state: &State, answers: &[Option<wire::StatusResponse>]) -> wire::Writability {
    let members = || state.members.iter().zip(answers);
    let voters = members().filter(|(member, _)| member.is_voter).count();
    let silent: Vec<String> = members()
        .filter(|(member, answer)| member.is_voter && answer.is_none())
        .map(|(member, _)| named(member))
        .collect();
    let (answering, needed, silent_names) = (voters - silent.len(), voters / 2 + 1, silent.join(", "));
    let refuses = |why_not: String| wire::Writability { why_not, ..Default::default() };
    if answering < needed {
        return refuses(format!(
            "{answering} of {voters} voters answer, and {needed} are needed; no answer from {silent_names}"
        ));
    }
    let leader = members().find(|(member, _)| state.leader == Some(member.info.id));
    match leader {
        None => return refuses("the cluster has no leader at the moment; its voters elect one".to_owned()),
        Some((member, None)) => {
            let name = named(member);
            return refuses(format!(
                "{name}, which led until now, does not answer; the others elect a leader"
            ));
        }
        Some((_, Some(answer))) if !answer.puts_refused.is_empty() => {
            return refuses(answer.puts_refused.clone());
        }
        Some(_) => {}
    }
    let warning = match (silent.len(), answering - needed) {
        (0, _) => String::new(),
        (_, 0) => format!("no answer from {silent_names}; writes stop when another voter is lost"),
        (_, spare) => {
            format!("no answer from {silent_names}; writes stop when {} more voters are lost", spare + 1)
        }
    };
    wire::Writability { is_writable: true, warning, ..Default::default() }
}

fn named(member: &MemberState) -> String {
    format!("node {} at {}", member.info.id, member.info.address)
}
