//! Determines whether a cluster accepts writes, which operators need to know first. `cluster status` and
//! `cluster members` print it as their first line.
//!
//! A current node reports this with its list of members. For an older node, the command derives it from that
//! list: a majority of the voters must be reachable, and the leader among them.

use pentad_client::Failure;
use pentad_client::wire::{MemberStatus, MembersResponse};

/// Whether a cluster accepts writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Writability {
    /// `None` if unknown.
    pub(super) is_writable: Option<bool>,
    /// Why the cluster accepts no writes, or why that is unknown; empty if it accepts writes.
    pub(super) why_not: String,
    /// A condition that may soon prevent writes; empty if there is none.
    pub(super) warning: String,
}

impl Writability {
    pub(super) fn sentence(&self) -> String {
        match self.is_writable {
            Some(true) if self.warning.is_empty() => "the cluster accepts writes".to_owned(),
            Some(true) => format!("the cluster accepts writes; {}", self.warning),
            Some(false) => format!("the cluster accepts no writes: {}", self.why_not),
            None => format!("it is unknown whether the cluster accepts writes: {}", self.why_not),
        }
    }
}

/// The writability according to a request for the members. It is unknown if that request has failed.
pub(super) fn of(answer: Result<MembersResponse, Failure>) -> Writability {
    match answer {
        Ok(MembersResponse { writability: Some(reported), .. }) => Writability {
            is_writable: Some(reported.is_writable),
            why_not: reported.why_not,
            warning: reported.warning,
        },
        Ok(answer) => derive_from_members(&answer),
        Err(failure) => Writability { is_writable: None, why_not: failure.message, warning: String::new() },
    }
}

/// Derives the answer from the reachable members, for nodes of older versions that do not send it.
fn derive_from_members(answer: &MembersResponse) -> Writability {
    // The status `Active` marks a voter. Learners do not count for a majority.
    let voters = || answer.members.iter().filter(|member| member.status() == MemberStatus::Active);
    let voter_count = voters().count();
    let reachable = voters().filter(|member| member.reachable).count();
    let majority = voter_count / 2 + 1;
    let is_leader_reachable = voters().any(|member| answer.leader_id == Some(member.id) && member.reachable);
    let why_not = if reachable < majority {
        format!("{reachable} of {voter_count} voters answer, and {majority} are needed")
    } else if !is_leader_reachable {
        "no leader answers".to_owned()
    } else {
        String::new()
    };
    Writability { is_writable: Some(why_not.is_empty()), why_not, warning: String::new() }
}

#[cfg(test)]
mod tests {
    use pentad_client::wire;

    use super::*;

    #[test]
    fn an_older_node_says_enough_to_count() {
        // The sentence for the voters 1, 2 and 3, from an answer without the field `writability`.
        let sentence = |leader_id, reachable: [bool; 3]| {
            let member = |(id, reachable)| wire::Member {
                id,
                reachable,
                status: MemberStatus::Active.into(),
                ..Default::default()
            };
            let members = (1..).zip(reachable).map(member).collect();
            of(Ok(MembersResponse { members, leader_id, ..Default::default() })).sentence()
        };
        assert_eq!(sentence(Some(1), [true, true, false]), "the cluster accepts writes");
        assert_eq!(
            sentence(Some(1), [true, false, false]),
            "the cluster accepts no writes: 1 of 3 voters answer, and 2 are needed"
        );
        assert_eq!(
            sentence(Some(1), [false, true, true]),
            "the cluster accepts no writes: no leader answers"
        );
    }
}
