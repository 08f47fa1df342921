//! Moves the leadership to another voter.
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
            // A node that is cut off may not know its successor yet.
            let (_, state) = self.as_confirmed_leader().await?;
            return state
                .leader_hint()
                .ok_or_else(|| Error::new(ErrorKind::Unavailable, "no leader is known"));
        }
        let Some(id) = to else { return self.hand_over_leadership(&group, None).await };
        // A transfer stops all writes until its target has taken over.
        let limit = self.node.timing.silent_max();
        let keeps_up = |state: &State| state.member(id).is_none_or(|member| member.replication.lag <= limit);
        if group.wait_for(limit * 2, keeps_up).await.is_none() {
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

    /// Transfers the leadership, and waits until another node has it. If a voter does not take over in time, the
    /// handover is repeated, to another voter if the caller named none.
    pub(crate) async fn hand_over_leadership(
        &self,
        group: &Group,
        to: Option<u32>,
    ) -> Result<wire::LeaderHint> {
        let me = self.node.me.now().node_id;
        let mut asked = Vec::new();
        loop {
            let state = group.state();
            if let Some(leader) = state.leader_hint().filter(|leader| leader.id != me) {
                return Ok(leader);
            }
            if asked.len() == HANDOVERS_MAX {
                let text = format!(
                    "no other node became the leader in time (asked: {asked:?}); check `members`, and try again"
                );
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            let next = match to {
                Some(id) if member(&state, id)?.is_voter => id,
                Some(id) => {
                    let text = format!("node {id} is a learner; promote it first");
                    return Err(Error::new(ErrorKind::Refused, text));
                }
                None => self.next_leader(&state, &asked)?,
            };
            asked.push(next);
            match group.hand_over(next).await {
                Err(error) if error.kind() == ErrorKind::Refused && to.is_none() => {
                    tracing::info!(%error, "the handover goes to another voter");
                }
                handed_over => handed_over?,
            }
            // If this node has won the election itself, it has not heard from the voters yet.
            let can_go_on = |state: &State| !state.is_leader() || self.next_leader(state, &asked).is_ok();
            group.wait_for(self.node.timing.silent_max(), can_go_on).await;
        }
    }

    /// The most up-to-date voter among those that respond and were asked the fewest times.
    fn next_leader(&self, state: &State, asked: &[u32]) -> Result<u32> {
        let me = self.node.me.now().node_id;
        let silent_max = self.node.timing.silent_max();
        let others = state.members.iter().filter(|member| member.is_voter && member.info.id != me);
        let responsive = others.filter(|member| member.is_responsive(silent_max));
        let times = |id: u32| asked.iter().filter(|asked| **asked == id).count();
        let best = responsive.max_by_key(|member| {
            let keeps_up = member.replication.lag <= self.node.timing.election_max;
            (Reverse(times(member.info.id)), keeps_up, member.matched)
        });
        let nobody = || {
            Error::new(ErrorKind::Refused, "no other voter answers, so no other node can become the leader")
        };
        Ok(best.ok_or_else(nobody)?.info.id)
    }
}
