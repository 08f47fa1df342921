//! Commits membership changes through openraft. The callers have checked that a change is safe.
//!
//! Every change goes through `Group::change`. It runs the change in a task of its own, and retries while
//! openraft refuses it as too early.
//!
//! A change is one log entry. Leaders of older versions made a change of the voters in two steps, with a
//! joint configuration in between. If such a leader dies after the first step, `finish_change` takes the
//! second.
//!
//! Invariant: a change that has begun continues even if its caller stops waiting. A caller that waits too
//! long gets an error with an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use pentad_protocol::wire;

use super::handle::{Group, stopped};
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::convert::member_from_wire;
use crate::raft::types::{Member, NodeId, Types};

#[cfg(test)]
use crate::raft::types::Membership;

/// The pause before a change that came too early is retried.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Whether a change was refused for a temporary reason: another change is in progress, or the leader has not
/// committed an entry of its own term yet.
pub(super) fn is_too_early(error: &RaftError<Types, ClientWriteError<Types>>) -> bool {
    use ChangeMembershipError::{InProgress, UncommittedLeaderLog};
    let RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) = error else { return false };
    matches!(error, InProgress(_) | UncommittedLeaderLog(_))
}

impl Group {
    /// Adds a learner. Returns when the change is committed.
    pub(crate) async fn add_learner(&self, member: wire::MemberInfo) -> Result<()> {
        let (id, member) = member_from_wire(member);
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(id, member)]))).await
    }

    /// Replaces the data of a member, for example its address.
    pub(crate) async fn set_member(&self, member: wire::MemberInfo) -> Result<()> {
        let (id, member) = member_from_wire(member);
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, member)]))).await
    }

    /// Promotes a learner to a voter.
    pub(crate) async fn promote(&self, id: u32) -> Result<()> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([NodeId(id)]))).await
    }

    /// Removes a voter or learner.
    pub(crate) async fn remove(&self, id: u32) -> Result<()> {
        let ids = BTreeSet::from([NodeId(id)]);
        let is_voter = self.state().member(id).is_some_and(|member| member.is_voter);
        let change =
            if is_voter { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        self.change(change).await
    }

    /// Completes the second step of a change that a former leader left half done.
    pub(crate) async fn finish_change(&self) -> Result<()> {
        // An empty change: openraft completes the pending one, and removes members that are only in the old
        // set of voters.
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await
    }

    /// Lets this node serve clients again after a false report of its removal, if the membership still has
    /// it. Older versions report a removal before it is committed. Call this when a present leader treats
    /// this node as a member.
    pub(crate) fn revoke_false_removal(&self) {
        let status = self.me.membership_status();
        let me = self.me.now().node_id;
        if status.is_removed() && self.state().member(me).is_some() && !planted(Bug::FalseRemovalKept) {
            status.note_member(me);
        }
    }

    /// Stops a change after its first step, like a leader that dies at that moment.
    #[cfg(test)]
    pub(crate) async fn change_by_half(&self) {
        let present = self.membership().expect("it has members");
        let voters: BTreeSet<NodeId> = present.voter_ids().collect();
        let nodes: BTreeMap<NodeId, Member> = present.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let joint = Membership::new(vec![voters.clone(), voters], nodes).expect("all of them are known");
        let decided = self.raft.append_membership(joint, openraft::EntryPayload::Blank, []).await;
        decided.expect("it is decided");
    }

    /// Makes a change, and waits for its commit for twice the time that an election or a commit may take.
    fn change(&self, change: ChangeMembers<NodeId, Member>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let group = self.clone();
            // In a task of its own, so that the change continues after the timeout.
            let task = env::spawn(async move { group.change_with_retries(change).await });
            match env::timeout(self.patience() * 2, task).await {
                Ok(Ok(result)) => result,
                // The runtime has dropped the task.
                Ok(Err(_)) => Err(stopped(&"it is shutting down").with_unknown_outcome()),
                Err(_) => {
                    let text = "the membership change was not committed in time: a majority of the voters \
                         does not answer. The change takes effect when they do, unless the leader changes \
                         first";
                    Err(Error::new(ErrorKind::TimedOut, text).with_unknown_outcome())
                }
            }
        })
    }

    /// Hands `change` to openraft, and repeats it for a limited time while it comes too early.
    async fn change_with_retries(&self, change: ChangeMembers<NodeId, Member>) -> Result<()> {
        // A new leader first has to commit its first entry, and to complete a half-done change. Until then
        // openraft refuses changes before it writes anything.
        let deadline = env::now() + self.patience();
        // `finish_change` sends the empty change.
        let is_new_change = !matches!(&change, ChangeMembers::AddVoterIds(ids) if ids.is_empty());
        // A removed voter leaves the cluster, and does not stay as a learner.
        let retain_as_learner = false;
        loop {
            // A node can lead during its own removal and just after it, but may only complete that removal.
            let is_removed = self.state().member(self.me.now().node_id).is_none();
            let is_forbidden = is_removed || (self.is_leaving() && is_new_change);
            if is_forbidden && !planted(Bug::RemovedLeaderChangesMembers) {
                let text = "the leader is being removed; nothing was changed. Try again in a moment";
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            match self.raft.change_membership(change.clone(), retain_as_learner).await {
                Ok(_) => return Ok(()),
                Err(error) if is_too_early(&error) && env::now() < deadline => {
                    env::sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(self.write_error(error)),
            }
        }
    }
}
