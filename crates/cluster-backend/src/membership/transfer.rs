//! Moves the leadership to another voter. Everything here runs on the leader.
//!
//! A *handover* is one attempt: the leader asks one voter to stand for election, and waits for the next
//! leader. It can fail, or another node can win. So `hand_over_leadership` makes up to three handovers. It
//! serves the removal of a leader, a leader with a full disk, and `transfer`, the request of an operator.
//!
//! Invariant: a transfer to a named node succeeds only if that node leads.

use std::cmp::Reverse;
use std::sync::Arc;

use pentad_protocol::wire;

use super::Membership;
use super::changes::member;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::{Group, State};

/// How many handovers a transfer may take. Writes pause during each.
const HANDOVERS_MAX: usize = 3;

impl Membership {
    /// Transfers the leadership to the given voter, or to the most up-to-date one. Returns the new leader.
    pub(crate) async fn transfer(self: &Arc<Self>, to: Option<u32>) -> Result<wire::LeaderHint> {
        let (group, _) = self.as_leader()?;
        if to == Some(self.node.me.now().node_id) {
            // There is nothing to transfer if this node really leads. A leader that is cut off may have a
            // successor without knowing it, so a majority has to confirm.
            let (_, state) = self.as_confirmed_leader().await?;
            return state
                .leader_hint()
                .ok_or_else(|| Error::new(ErrorKind::Unavailable, "no leader is known"));
        }
        let Some(id) = to else { return self.hand_over_leadership(&group, None).await };

        // A transfer stops all writes until its target has taken over, so the target must not be far behind.
        // An unknown id passes here, and `hand_over_leadership` refuses it.
        let lag_max = self.node.timing.silent_max();
        let keeps_up =
            |state: &State| state.member(id).is_none_or(|member| member.replication.lag <= lag_max);
        let has_caught_up = group.wait_for(lag_max * 2, keeps_up).await.is_some();
        if !has_caught_up {
            let text = format!("node {id} lags behind, and cannot lead yet; check `members`");
            return Err(Error::new(ErrorKind::Refused, text));
        }
        let leader = self.hand_over_leadership(&group, to).await?;
        if leader.id != id {
            let text = format!("node {} became the leader instead of node {id}; try again", leader.id);
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        Ok(leader)
    }

    /// Transfers the leadership, and waits until another node has it. If a voter does not take over in time,
    /// the handover is repeated, to another voter if the caller named none.
    pub(crate) async fn hand_over_leadership(
        &self,
        group: &Group,
        to: Option<u32>,
    ) -> Result<wire::LeaderHint> {
        let me = self.node.me.now().node_id;
        // The target of each handover so far.
        let mut asked = Vec::new();
        loop {
            let state = group.state();
            if let Some(leader) = state.leader_hint().filter(|leader| leader.id != me) {
                return Ok(leader);
            }
            if asked.len() == HANDOVERS_MAX {
                let text = format!(
                    "no other node became the leader in time (asked: {asked:?}); check `members`, and try \
                     again"
                );
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            let target = match to {
                Some(id) if member(&state, id)?.is_voter => id,
                Some(id) => {
                    let text = format!("node {id} is a learner; promote it first");
                    return Err(Error::new(ErrorKind::Refused, text));
                }
                None => self.next_leader(&state, &asked)?,
            };
            asked.push(target);
            match group.hand_over(target).await {
                // The target cannot be reached, and the caller accepts any other voter.
                Err(error) if error.kind() == ErrorKind::Refused && to.is_none() => {
                    tracing::info!(%error, "the handover goes to another voter");
                }
                result => result?,
            }
            // If this node has won the election itself, it has not heard from the voters in its new term yet.
            // Wait until one of them responds, so that the next handover has a target.
            let can_go_on = |state: &State| !state.is_leader() || self.next_leader(state, &asked).is_ok();
            group.wait_for(self.node.timing.silent_max(), can_go_on).await;
        }
    }

    /// Chooses the target of a handover among the other voters that respond. `asked` has the earlier targets.
    fn next_leader(&self, state: &State, asked: &[u32]) -> Result<u32> {
        let me = self.node.me.now().node_id;
        let silent_max = self.node.timing.silent_max();
        let others = state.members.iter().filter(|member| member.is_voter && member.info.id != me);
        let responsive = others.filter(|member| member.is_responsive(silent_max));
        // In this order: the fewest earlier attempts, a small lag in applying entries, and the longest log.
        let best = responsive.max_by_key(|member| {
            let times_asked = asked.iter().filter(|id| **id == member.info.id).count();
            let keeps_up = member.replication.lag <= self.node.timing.election_max;
            (Reverse(times_asked), keeps_up, member.matched)
        });
        let Some(best) = best else {
            let text = "no other voter answers, so no other node can become the leader";
            return Err(Error::new(ErrorKind::Refused, text));
        };
        Ok(best.info.id)
    }
}
