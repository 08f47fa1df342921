//! Membership changes on the leader. `forward.rs` brings these requests to the leader.
//!
//! | method | who asks | change |
//! | --- | --- | --- |
//! | `admit_node` | the new node | It becomes a learner, and finds its id in the answer. |
//! | `add` | an operator | A waiting node becomes a learner, and gets its id in an invitation. |
//! | `promote` | an operator | A learner, which only receives the log, becomes a voter. |
//! | `remove` | an operator | A learner or a voter leaves the cluster. |
//!
//! Every change takes the same steps:
//!
//! 1. It takes the lock `Membership::changing`, and moves to a task of its own. The methods that end in
//!    `_locked` run there.
//! 2. A majority confirms that this node still leads.
//! 3. The leader checks that the change is safe.
//! 4. The Raft group commits the change. A change adds or removes at most one voter, so one entry is enough.
//!    Older versions take two steps, and the next leader completes a change that one of them left half done.
//!
//! In this file, `me` is this node, and a member *responds* if the leader has heard from it within
//! `silent_max`, three seconds by default.
//!
//! Versions before 0.1.1 may report a removal before its commit. So a removed node serves again if a leader
//! still sends it appends.
//!
//! Invariants:
//! - An id is never reused, not even after its member was removed.
//! - A node that shares the id, the address or the store of a member, but is not that member, is refused
//!   until the member is removed.
//! - A change that would leave the cluster without a responding majority is refused. So is the promotion of a
//!   learner that does not respond.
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
/// The length of the two random ids that identify the directory of a node: its store id and its incarnation.
const RANDOM_ID_BYTES: usize = 16;

/// How a new learner becomes a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promotion {
    /// The leader promotes it when it has caught up.
    Automatic,
    /// It stays a learner until an operator promotes it.
    Manual,
}

impl Promotion {
    /// The choice in the field `becomes_voter` of a request.
    pub(super) fn from_wire(becomes_voter: bool) -> Self {
        if becomes_voter { Self::Automatic } else { Self::Manual }
    }
}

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

    /// The Raft group and its state, after a majority has confirmed that this node leads. Without a majority,
    /// a change would wait in the log and take effect when nobody expects it any more.
    pub(super) async fn as_confirmed_leader(&self) -> Result<(Group, State)> {
        let (group, _) = self.as_leader()?;
        // The index does not matter. The leader gets it only after a majority has answered.
        let confirmation = env::timeout(group.patience(), group.read_index(Certainty::Confirmed)).await;
        if matches!(&confirmation, Ok(Ok(_))) {
            return self.as_leader();
        }

        // The node may have lost the leadership in the meantime.
        let (_, state) = self.as_leader()?;
        if let Ok(Err(error)) = confirmation
            && error.kind() != ErrorKind::Unavailable
        {
            return Err(error);
        }
        let voters = state.members.iter().filter(|member| member.is_voter).count();
        let text = format!(
            "the members cannot be changed: no majority of the {voters} voters answers. Nothing was changed; \
             start the others first"
        );
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Runs `change` under the lock of membership changes. It gets a task of its own, so that it runs to its
    /// end even if the caller stops waiting.
    async fn run_locked<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let change_guard = Arc::clone(&self.changing).lock_owned().await;
        let task = env::spawn(async move {
            let result = change.await;
            drop(change_guard);
            result
        });
        let stopped = || Error::new(ErrorKind::Stopped, "the node is shutting down").with_unknown_outcome();
        task.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Admits a node that asks to join, as a learner. `level` is the highest level of commands that its
    /// version knows.
    pub(crate) async fn admit_node(
        self: &Arc<Self>,
        node: wire::NodeIdentity,
        level: u32,
        promotion: Promotion,
    ) -> Result<wire::JoinResponse> {
        let membership = Arc::clone(self);
        self.run_locked(async move { membership.admit_node_locked(node, level, promotion).await }).await
    }

    async fn admit_node_locked(
        &self,
        node: wire::NodeIdentity,
        level: u32,
        promotion: Promotion,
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
        let id = self.ensure_member(&group, &state, node, level, promotion).await?;
        Ok(wire::JoinResponse { cluster_id, node_id: id })
    }

    /// Adds `node` as a learner, unless it is a member already. Returns its id in both cases, so a request
    /// whose answer or invitation was lost can be repeated.
    async fn ensure_member(
        &self,
        group: &Group,
        state: &State,
        node: wire::NodeIdentity,
        level: u32,
        promotion: Promotion,
    ) -> Result<u32> {
        if let Some(id) = existing_id(state, &node)? {
            return Ok(id);
        }
        let me = self.node.me.now();
        // This leader has moved, and the new member would find the old address in the membership.
        if state.member(me.node_id).is_some_and(|member| member.info.address != me.address) {
            let text =
                "the leader is still recording its own address; nothing was changed. Try again in a moment";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        let id = next_id(group, state, self.node.timing.silent_max()).await?;
        // This check reads from the store which commands the cluster has used. So it must follow `next_id`,
        // which waits until the store has applied the log.
        group.admit_level(&node.address, level)?;
        group.add_learner(as_member(id, node, promotion)).await?;
        Ok(id)
    }

    /// Adds the waiting node at `address` as a learner, and then sends it an invitation with its id.
    pub(crate) async fn add(self: &Arc<Self>, address: &str, promotion: Promotion) -> Result<()> {
        let membership = Arc::clone(self);
        let address = address.to_owned();
        self.run_locked(async move { membership.add_locked(&address, promotion).await }).await
    }

    async fn add_locked(&self, address: &str, promotion: Promotion) -> Result<()> {
        let (group, state) = self.as_confirmed_leader().await?;
        let (node, greeting) = self.greeting_of(address).await?;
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
        let id = self.ensure_member(&group, &state, node, greeting.level, promotion).await?;
        self.invite(address, id, promotion).await.map(drop)
    }

    /// Promotes a learner to a voter when it has caught up.
    pub(crate) async fn promote(self: &Arc<Self>, id: u32) -> Result<()> {
        let (group, state) = self.as_leader()?;
        if member(&state, id)?.is_voter {
            return Ok(());
        }
        // Wait without the lock, so that other members can be changed in the meantime. The wait also ends for
        // a learner that has the log and is silent, because it will never report that it has applied the log.
        let is_silent = |state: &State| {
            !state.member(id).is_some_and(|member| member.is_responsive(self.node.timing.silent_max()))
        };
        let is_wait_over =
            |state: &State| has_received_log(state, id) && (state.has_applied_log(id) || is_silent(state));
        // However the wait ends, `promote_locked` checks the learner again, and gives the reason for a
        // refusal.
        group.wait_for(CATCH_UP_MAX, |state| !state.is_leader() || is_wait_over(state)).await;
        let membership = Arc::clone(self);
        self.run_locked(async move { membership.promote_locked(id).await }).await
    }

    async fn promote_locked(&self, id: u32) -> Result<()> {
        let (group, _) = self.as_leader()?;
        let me = self.node.me.now().node_id;
        let silent_max = self.node.timing.silent_max();
        // A member that was added or returned a moment ago may not have responded to the leader yet.
        let is_wait_over =
            |state: &State| !state.is_leader() || may_be_promoted(state, id, me, silent_max).is_ok();
        group.wait_for(silent_max, is_wait_over).await;
        let (group, state) = self.as_confirmed_leader().await?;
        if member(&state, id)?.is_voter {
            return Ok(());
        }
        may_be_promoted(&state, id, me, silent_max)?;
        group.promote(id).await
    }

    /// Removes a member. A leader does not remove itself: it hands the leadership over, and returns a
    /// `NotLeader` error that names the new leader. The caller then repeats the request there.
    pub(crate) async fn remove(self: &Arc<Self>, id: u32) -> Result<()> {
        let membership = Arc::clone(self);
        self.run_locked(async move { membership.remove_locked(id).await }).await
    }

    async fn remove_locked(&self, id: u32) -> Result<()> {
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
    let state_with_majority = group.wait_for(silent_max, |state| remaining(state).has_majority()).await;
    if state_with_majority.is_none() {
        let VoterCount { all, responsive } = remaining(&group.state());
        let text = format!(
            "without node {id} the cluster would have {all} voters, of which {responsive} answer: that is no \
             majority. Start the others first"
        );
        return Err(Error::new(ErrorKind::Refused, text));
    }
    Ok(())
}

/// The entry of `node` in the membership.
fn as_member(id: u32, node: wire::NodeIdentity, promotion: Promotion) -> wire::MemberInfo {
    let wire::NodeIdentity { address, store_id, incarnation, .. } = node;
    wire::MemberInfo { id, address, store_id, incarnation, becomes_voter: promotion == Promotion::Automatic }
}

/// The id of `node` if it is a member already; `None` if it is new. Refuses a node that shares the store, the
/// address or the id of a member without being that member.
fn existing_id(state: &State, node: &wire::NodeIdentity) -> Result<Option<u32>> {
    let has_ids = node.store_id.len() == RANDOM_ID_BYTES && node.incarnation.len() == RANDOM_ID_BYTES;
    if node.address.is_empty() || !has_ids {
        return Err(Error::new(
            ErrorKind::InvalidInput,
            "a joining node must send its address and the id of its store",
        ));
    }
    for MemberState { info, .. } in &state.members {
        let is_same_directory = info.store_id == node.store_id && info.incarnation == node.incarnation;
        if is_same_directory && info.address == node.address {
            return Ok(Some(info.id));
        }
        check_no_conflict(node, info)?;
    }
    Ok(None)
}

/// Refuses a joining `node` that has the store, the address or the id of `member`, which is another node.
fn check_no_conflict(node: &wire::NodeIdentity, member: &MemberInfo) -> Result<()> {
    let MemberInfo { id, address, .. } = member;
    let has_same_address = *address == node.address;
    // In the message, the name of the member follows `why`.
    let (why, advice) = if member.store_id == node.store_id {
        ("its directory is a copy of the directory of", "Start with an empty directory")
    } else if has_same_address {
        // A node that lost its disk has already been started with an empty directory.
        (
            "that address belongs to another directory, registered as",
            "If that directory is lost, remove the node",
        )
    } else if *id == node.node_id {
        ("its id belongs to another directory, registered as", "Start with an empty directory")
    } else {
        return Ok(());
    };
    let full_advice = if has_same_address {
        format!("{advice}: run `cluster remove {id}` against another member. Then start this one again")
    } else {
        advice.to_owned()
    };
    let text =
        format!("the node at {} cannot join: {why} node {id} at {address}. {full_advice}", node.address);
    Err(Error::new(ErrorKind::Mismatch, text))
}

/// An id that no node has ever had. Waits at most `limit` for the store to apply the log.
async fn next_id(group: &Group, state: &State, limit: Duration) -> Result<u32> {
    // Only the store knows the ids of removed members, and it may lag behind the log.
    if let Some(last) = state.last_log
        && !planted(Bug::IdFromLaggingStore)
    {
        let text = "the leader is still applying its log; nothing was changed. Try again in a moment";
        env::timeout(limit, group.replica().applied(last))
            .await
            .map_err(|_| Error::new(ErrorKind::Unavailable, text))??;
    }
    let highest_present = state.members.iter().map(|member| u64::from(member.info.id)).max().unwrap_or(0);
    let highest_ever = if planted(Bug::IdReused) { 0 } else { group.replica().highest_id() };
    let next = highest_present.max(highest_ever) + 1;
    u32::try_from(next).map_err(|_| Error::new(ErrorKind::LimitExceeded, "all node ids are used up"))
}

/// The member `id`, or an error for the caller who named it.
pub(super) fn member(state: &State, id: u32) -> Result<&MemberState> {
    state
        .member(id)
        .ok_or_else(|| Error::new(ErrorKind::InvalidInput, format!("there is no node {id} in the cluster")))
}

/// Whether the member `id` lacks at most `BEHIND_MAX` entries of the log. It need not have applied them.
fn has_received_log(state: &State, id: u32) -> bool {
    let matched = state.member(id).and_then(|member| member.matched);
    matched.is_some_and(|matched| matched + BEHIND_MAX >= state.last_log.unwrap_or(0))
}

/// Checks whether a learner may become a voter: it has applied the log, it responds, and a majority of the
/// new set of voters responds. If a cluster promotes a dead node to its second or fourth voter, it can lose
/// its majority for good.
pub(crate) fn may_be_promoted(state: &State, id: u32, me: u32, silent_max: Duration) -> Result<()> {
    let refused = |text: String| Err(Error::new(ErrorKind::Refused, text));
    let learner = member(state, id)?;
    if !has_received_log(state, id) {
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
    // The learner responds, so it adds one to both counts.
    let promoted = VoterCount { all: others.all + 1, responsive: others.responsive + 1 };
    if !promoted.has_majority() {
        let VoterCount { all, responsive } = promoted;
        return refused(format!(
            "with node {id} the cluster would have {all} voters, of which {responsive} answer: that is no \
             majority. Start the others first"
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
