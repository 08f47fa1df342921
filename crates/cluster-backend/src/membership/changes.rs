//! Membership changes on the leader, one at a time.
//!
//! The leader refuses to promote a learner that does not answer. A change adds or removes one voter, so one
//! entry is enough. A separate task performs it, independent of the caller. Older versions take two steps,
//! and the next leader completes a change that one of them left half done.
//!
//! Invariants:
//! - An id is never reused, not even after its member was removed.
//! - A node with the id, address or store of a member that is not that member is refused until the member is
//!   removed.
//! - A change that would leave the cluster without a responding majority is refused.
//! - A change that has begun runs to its end, even if its caller is gone.

use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::wire;
use pentad_protocol::wire::MemberInfo;

use super::Membership;
use super::join::address_mismatch;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Certainty, Group, MemberState, State};

/// How long a learner may take to catch up before its promotion fails.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
/// The maximum number of missing log entries with which a learner can become a voter.
const BEHIND_MAX: u64 = 1_000;

impl Membership {
    /// The Raft group and its state, if this node is the leader.
    pub(super) fn as_leader(&self) -> Result<(Group, State)> {
        let group = self.node.group()?;
        let state = group.state();
        if state.is_leader() {
            return Ok((group, state));
        }
        let leader = state.leader_hint();
        let text = match &leader {
            Some(leader) => {
                format!("this node is not the leader; the leader is node {} at {}", leader.id, leader.address)
            }
            None => "no leader is known at the moment; an election needs a majority of the voters".to_owned(),
        };
        Err(Error::new(ErrorKind::NotLeader, text).with_leader(leader))
    }

    /// The Raft group and its state, after a majority has confirmed that this node leads. Without a majority, a change
    /// would wait in the log and take effect when nobody expects it any more.
    pub(super) async fn as_confirmed_leader(&self) -> Result<(Group, State)> {
        let (group, _) = self.as_leader()?;
        let confirmed = env::timeout(group.patience(), group.read_index(Certainty::Confirmed));
        let answer = confirmed.await;
        if !matches!(&answer, Ok(Ok(_))) {
            // The node may have lost the leadership in the meantime.
            let (_, state) = self.as_leader()?;
            if let Ok(Err(error)) = answer
                && error.kind() != ErrorKind::Unavailable
            {
                return Err(error);
            }
            let voters = state.members.iter().filter(|member| member.is_voter).count();
            let text = format!(
                "the members cannot be changed: no majority of the {voters} voters answers. Nothing was changed; start the others first"
            );
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        self.as_leader()
    }

    /// Makes a change in a task of its own, so that its second step does not depend on a waiting caller.
    async fn change<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let changing = Arc::clone(&self.changing).lock_owned().await;
        let made = env::spawn(async move {
            let made = change.await;
            drop(changing);
            made
        });
        let ended = || Error::new(ErrorKind::Stopped, "the node is shutting down").with_unknown_outcome();
        made.await.unwrap_or_else(|_| Err(ended()))
    }

    /// Admits a node that asks to join.
    pub(crate) async fn admit_node(
        self: &Arc<Self>,
        node: wire::NodeIdentity,
        level: u32,
        becomes_voter: bool,
    ) -> Result<wire::JoinResponse> {
        let membership = Arc::clone(self);
        self.change(async move { membership.admit_node_now(node, level, becomes_voter).await }).await
    }

    async fn admit_node_now(
        &self,
        node: wire::NodeIdentity,
        level: u32,
        becomes_voter: bool,
    ) -> Result<wire::JoinResponse> {
        let (group, state) = self.as_confirmed_leader().await?;
        let cluster_id = self.node.me.now().cluster_id.clone();
        if !node.cluster_id.is_empty() && node.cluster_id != cluster_id {
            let text = format!(
                "the node at {} belongs to another cluster; an empty directory can join this one",
                node.address
            );
            return Err(Error::new(ErrorKind::Mismatch, text));
        }
        let id = self.admit(&group, &state, node, level, becomes_voter).await?;
        Ok(wire::JoinResponse { cluster_id, node_id: id })
    }

    /// The id of a node. A node that is not a member yet becomes a learner.
    async fn admit(
        &self,
        group: &Group,
        state: &State,
        node: wire::NodeIdentity,
        level: u32,
        becomes_voter: bool,
    ) -> Result<u32> {
        if let Some(id) = existing_id(state, &node)? {
            return Ok(id);
        }
        let me = self.node.me.now();
        if state.member(me.node_id).is_some_and(|member| member.info.address != me.address) {
            let text =
                "the leader is still recording its own address; nothing was changed. Try again in a moment";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        let id = next_id(group, state, self.node.timing.silent_max()).await?;
        // The store has applied the whole log now.
        group.admit_level(&node.address, level)?;
        group.add_learner(as_member(id, node, becomes_voter)).await?;
        Ok(id)
    }

    /// Invites the node at an address as a learner of this cluster.
    pub(crate) async fn add(self: &Arc<Self>, address: &str, becomes_voter: bool) -> Result<()> {
        let membership = Arc::clone(self);
        let address = address.to_owned();
        self.change(async move { membership.add_now(&address, becomes_voter).await }).await
    }

    async fn add_now(&self, address: &str, becomes_voter: bool) -> Result<()> {
        let (group, state) = self.as_confirmed_leader().await?;
        let (node, answer) = self.greeting_of(address).await?;
        let cluster_id = self.node.me.now().cluster_id.clone();
        if !node.cluster_id.is_empty() && node.cluster_id != cluster_id {
            return Err(Error::new(
                ErrorKind::Mismatch,
                format!("the node at {address} belongs to another cluster"),
            ));
        }
        if node.address != address {
            return Err(address_mismatch(address, &node.address));
        }
        let id = self.admit(&group, &state, node, answer.level, becomes_voter).await?;
        self.invite(address, id, becomes_voter).await.map(drop)
    }

    /// Promotes a learner to a voter when it has caught up.
    pub(crate) async fn promote(self: &Arc<Self>, id: u32) -> Result<()> {
        let (group, state) = self.as_leader()?;
        if member(&state, id)?.is_voter {
            return Ok(());
        }
        // Wait without the lock, so that other members can be changed in the meantime.
        // A learner that has the log and is silent will not report that it has applied it.
        let is_silent = |state: &State| {
            !state.member(id).is_some_and(|member| member.is_responsive(self.node.timing.silent_max()))
        };
        let is_decided =
            |state: &State| has_caught_up(state, id) && (state.has_applied_log(id) || is_silent(state));
        group.wait_for(CATCH_UP_MAX, |state| !state.is_leader() || is_decided(state)).await;
        let membership = Arc::clone(self);
        self.change(async move { membership.promote_now(id).await }).await
    }

    async fn promote_now(&self, id: u32) -> Result<()> {
        let (group, _) = self.as_leader()?;
        let me = self.node.me.now().node_id;
        let silent_max = self.node.timing.silent_max();
        // A member that was added or returned a moment ago may not have responded to the leader yet.
        let settled =
            |state: &State| !state.is_leader() || may_be_promoted(state, id, me, silent_max).is_ok();
        group.wait_for(silent_max, settled).await;
        let (group, state) = self.as_confirmed_leader().await?;
        if member(&state, id)?.is_voter {
            return Ok(());
        }
        may_be_promoted(&state, id, me, silent_max)?;
        group.promote(id).await
    }

    /// Removes a member. If it is this node, transfers the leadership first, and returns an error that names
    /// the new leader.
    pub(crate) async fn remove(self: &Arc<Self>, id: u32) -> Result<()> {
        let membership = Arc::clone(self);
        self.change(async move { membership.remove_now(id).await }).await
    }

    async fn remove_now(&self, id: u32) -> Result<()> {
        let (group, state) = self.as_confirmed_leader().await?;
        let is_voter = member(&state, id)?.is_voter;
        let me = self.node.me.now().node_id;
        let silent_max = self.node.timing.silent_max();
        if is_voter {
            check_voter_removal(&group, &state, id, me, silent_max).await?;
        }
        if id == me {
            let leader = self.hand_over_leadership(&group, None).await?;
            let text = format!("node {} is the new leader; the removal of node {id} goes to it", leader.id);
            return Err(Error::new(ErrorKind::NotLeader, text).with_leader(Some(leader)));
        }
        group.remove(id).await
    }
}

/// Refuses the removal of the voter `id` if no voter would remain, or no responding majority.
async fn check_voter_removal(
    group: &Group,
    state: &State,
    id: u32,
    me: u32,
    silent_max: Duration,
) -> Result<()> {
    let remaining = |state: &State| voters_without(state, id, me, silent_max);
    if remaining(state).all == 0 {
        return Err(Error::new(ErrorKind::Refused, "the last voter cannot be removed; stop it instead"));
    }
    // A member that has just become a voter may not have responded to the leader yet.
    if group.wait_for(silent_max, |state| remaining(state).has_majority()).await.is_none() {
        let VoterCount { all, responsive } = remaining(&group.state());
        let text = format!(
            "without node {id} the cluster would have {all} voters, of which {responsive} answer: that is no majority. Start the others first"
        );
        return Err(Error::new(ErrorKind::Refused, text));
    }
    Ok(())
}

fn as_member(id: u32, node: wire::NodeIdentity, becomes_voter: bool) -> wire::MemberInfo {
    let wire::NodeIdentity { address, store_id, incarnation, .. } = node;
    wire::MemberInfo { id, address, store_id, incarnation, becomes_voter }
}

/// The id of a node that is already a member. An error if the node resembles a member but is not it.
fn existing_id(state: &State, node: &wire::NodeIdentity) -> Result<Option<u32>> {
    if node.address.is_empty() || node.store_id.len() != 16 || node.incarnation.len() != 16 {
        return Err(Error::new(
            ErrorKind::InvalidInput,
            "a joining node must send its address and the id of its store",
        ));
    }
    for MemberState { info, .. } in &state.members {
        let is_store = info.store_id == node.store_id && info.incarnation == node.incarnation;
        let is_address = info.address == node.address;
        let is_id = info.id == node.node_id;
        if is_store && is_address {
            return Ok(Some(info.id));
        }
        let (why, advice) = if info.store_id == node.store_id {
            ("its directory is a copy of the directory of", "Start with an empty directory")
        } else if is_address {
            // A node that lost its disk has already been started with an empty directory.
            (
                "that address belongs to another directory, registered as",
                "If that directory is lost, remove the node",
            )
        } else if is_id {
            ("its id belongs to another directory, registered as", "Start with an empty directory")
        } else {
            continue;
        };
        let MemberInfo { id, address, .. } = info;
        let advice = match is_address {
            true => {
                format!(
                    "{advice}: run `cluster remove {id}` against another member. Then start this one again"
                )
            }
            false => advice.to_owned(),
        };
        let text =
            format!("the node at {} cannot join: {why} node {id} at {address}. {advice}", node.address);
        return Err(Error::new(ErrorKind::Mismatch, text));
    }
    Ok(None)
}

/// An id that no node has ever had.
async fn next_id(group: &Group, state: &State, limit: Duration) -> Result<u32> {
    // Only the store knows the ids of removed members, and it may lag behind the log.
    if let Some(last) = state.last_log
        && !planted(Bug::IdFromLaggingStore)
    {
        let text = "the leader is still applying its log; nothing was changed. Try again in a moment";
        env::timeout(limit, group.view().applied(last))
            .await
            .map_err(|_| Error::new(ErrorKind::Unavailable, text))??;
    }
    let present = state.members.iter().map(|member| u64::from(member.info.id)).max().unwrap_or(0);
    let former = if planted(Bug::IdReused) { 0 } else { group.view().highest_id() };
    let next = present.max(former) + 1;
    u32::try_from(next).map_err(|_| Error::new(ErrorKind::LimitExceeded, "all node ids are used up"))
}

pub(super) fn member(state: &State, id: u32) -> Result<&MemberState> {
    state
        .member(id)
        .ok_or_else(|| Error::new(ErrorKind::InvalidInput, format!("there is no node {id} in the cluster")))
}

fn has_caught_up(state: &State, id: u32) -> bool {
    let matched = state.member(id).and_then(|member| member.matched);
    matched.is_some_and(|matched| matched + BEHIND_MAX >= state.last_log.unwrap_or(0))
}

/// Checks whether a learner may become a voter: it has applied the log, it responds, and a majority of the new set of
/// voters responds. If a cluster promotes a dead node to its second or fourth voter, it can lose its majority
/// for good.
pub(crate) fn may_be_promoted(state: &State, id: u32, me: u32, silent_max: Duration) -> Result<()> {
    let refused = |text: String| Err(Error::new(ErrorKind::Refused, text));
    let learner = member(state, id)?;
    if !has_caught_up(state, id) {
        return refused(format!(
            "node {id} has not caught up with the log; check that it is running, and try again"
        ));
    }
    if !learner.is_responsive(silent_max) {
        return refused(format!("node {id} does not answer; start it, and try again"));
    }
    if !state.has_applied_log(id) {
        return refused(format!("node {id} has not caught up: it has not applied its log yet; try again"));
    }
    let others = voters_without(state, id, me, silent_max);
    let promoted = VoterCount { all: others.all + 1, responsive: others.responsive + 1 };
    if !promoted.has_majority() {
        let VoterCount { all, responsive } = promoted;
        return refused(format!(
            "with node {id} the cluster would have {all} voters, of which {responsive} answer: that is no majority. Start the others first"
        ));
    }
    Ok(())
}

/// The size of a set of voters, and how many of them respond.
struct VoterCount {
    all: usize,
    responsive: usize,
}

impl VoterCount {
    fn has_majority(&self) -> bool {
        self.responsive > self.all / 2
    }
}

/// Counts the voters other than `id`. The leader, `me`, counts as responsive.
fn voters_without(state: &State, id: u32, me: u32, silent_max: Duration) -> VoterCount {
    let others = || state.members.iter().filter(|member| member.is_voter && member.info.id != id);
    let responsive = |other: &&MemberState| other.info.id == me || other.is_responsive(silent_max);
    VoterCount { all: others().count(), responsive: others().filter(responsive).count() }
}

#[cfg(test)]
mod tests;
