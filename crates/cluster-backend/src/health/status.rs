//! `Health`: builds the status of this node, and collects the status of the other members.
//!
//! - `status` answers from what this node knows, without asking anybody.
//! - `members` asks all members for their status at the same time. From the answers it derives the role and
//!   the health of each member, and whether the cluster accepts writes.
//!
//! `Health` also keeps what background tasks have observed: some counters for the metrics, and the replicas
//! that differ.
//!
//! Invariant: a member counts as reachable only if it responds in time with the store id from the membership.
//! Another node that has taken over its address does not count.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures_util::future::join_all;
use pentad_protocol::wire;
use pentad_server::backend::{Members, empty_status};
use pentad_server::peers::STATUS_MAX;

use super::differences::Differences;
use super::members::combine_health;
use super::writability::writability_of;
use crate::error::Result;
use crate::raft::{Group, MemberState};
use crate::state::NodeState;
use crate::{env, peers};

pub(crate) struct Health {
    pub(crate) node: Arc<NodeState>,
    /// The replicas that a comparison of checksums has found to differ from the majority.
    pub(crate) differences: Differences,
    /// The number of new terms. Each had an election.
    pub(crate) elections: AtomicU64,
    pub(crate) leader_changes: AtomicU64,
    /// Snapshots taken by this node or received from others.
    pub(crate) snapshots: AtomicU64,
}

impl Health {
    pub(crate) fn new(node: Arc<NodeState>) -> Self {
        Self {
            node,
            differences: Differences::default(),
            elections: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            snapshots: AtomicU64::new(0),
        }
    }

    /// The present status of the node, including what it knows of the cluster.
    pub(crate) fn status(&self) -> wire::StatusResponse {
        let me = self.node.me.now();
        let status_without_cluster = empty_status(me.to_wire());
        let Ok(group) = self.node.group() else {
            return status_without_cluster;
        };
        let state = group.state();
        let store = group.replica().store();
        let leader = state.leader_hint();
        // The removal of a node ends the alarm about its replica.
        let differing = self.differences.nodes(|id| state.member(id).is_some());
        wire::StatusResponse {
            role: state.role.into(),
            term: state.term,
            leader_id: leader.as_ref().map(|leader| leader.id),
            leader_address: leader.map(|leader| leader.address).unwrap_or_default(),
            last_log_index: state.last_log,
            committed_index: state.committed,
            applied_index: state.applied,
            snapshot_index: state.snapshot,
            purged_index: state.purged,
            applied_sequence: store.sequence().0,
            live_keys: store.len(),
            confirmed_ms_ago: state.confirmed.map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
            is_member: state.member(me.node_id).is_some(),
            snapshots_installed: group.replica().progress().installs,
            puts_refused: self.refuses_puts(&group, &state).unwrap_or_default(),
            disk_free_bytes: Some(group.space().free_bytes()),
            // This is the random id of the engine's store, and not the incarnation in the node's identity.
            replica: store.incarnation().to_vec().into(),
            differing,
            health: self.member_health(&state),
            why_no_commits: self.why_no_commits(&state).unwrap_or_default(),
            former_cluster_ids: group.former_clusters(),
            ..status_without_cluster
        }
    }

    /// The status of a member; `None` if it does not answer in time, or if another node answers at its
    /// address.
    pub(crate) async fn status_of(
        &self,
        group: &Group,
        info: &wire::MemberInfo,
    ) -> Option<wire::StatusResponse> {
        if info.id == self.node.me.now().node_id {
            return Some(self.status());
        }
        // The member may have moved since the membership recorded its address.
        let address = group.addresses().now(info.id, &info.address);
        let channel = self.node.channel(&address).ok()?;
        let mut client = peers::cluster_client(channel);
        let answer = env::timeout(STATUS_MAX, client.status(wire::StatusRequest {})).await;
        let Ok(Ok(answer)) = answer else { return None };
        let status = answer.into_inner();
        let is_that_member = status.node.as_ref().is_some_and(|node| node.store_id == info.store_id);
        is_that_member.then_some(status)
    }

    /// The present members. Asks each of the others for its status.
    pub(crate) async fn members(&self) -> Result<wire::MembersResponse> {
        let (members, _) = self.members_and_answers().await?;
        Ok(members)
    }

    /// The present members, and the status of each in the same order. Asks each of the other members for its
    /// status.
    pub(crate) async fn members_and_answers(&self) -> Result<Members> {
        let group = self.node.group()?;
        let state = group.state();
        let me = self.node.me.now();
        let requests = state.members.iter().map(|member| self.status_of(&group, &member.info));
        let statuses = join_all(requests).await;
        let writability = writability_of(&state, &statuses);
        let members = state.members.iter().zip(&statuses).map(|(member, status)| wire::Member {
            id: member.info.id,
            address: group.addresses().now(member.info.id, &member.info.address),
            role: role_of(member, status.as_ref(), state.leader).into(),
            status: voting_status_of(member).into(),
            matched_index: member.matched,
            applied_index: status.as_ref().and_then(|status| status.applied_index),
            reachable: status.is_some(),
        });
        let response = wire::MembersResponse {
            members: members.collect(),
            leader_id: state.leader,
            cluster_id: me.cluster_id.clone(),
            writability: Some(writability),
            health: combine_health(&state, &statuses),
        };
        Ok((response, statuses))
    }
}

/// The role of a member. Only its own `status` can show that it is a candidate, so a silent voter that is not
/// the `leader` counts as a follower.
fn role_of(member: &MemberState, status: Option<&wire::StatusResponse>, leader: Option<u32>) -> wire::Role {
    if !member.is_voter {
        wire::Role::Learner
    } else if leader == Some(member.info.id) {
        wire::Role::Leader
    } else if status.is_some_and(|status| status.role() == wire::Role::Candidate) {
        wire::Role::Candidate
    } else {
        wire::Role::Follower
    }
}

/// Whether a member is a voter, a learner that will be promoted, or a learner for good.
fn voting_status_of(member: &MemberState) -> wire::MemberStatus {
    if member.is_voter {
        wire::MemberStatus::Active
    } else if member.info.becomes_voter {
        wire::MemberStatus::Promotable
    } else {
        wire::MemberStatus::ReadOnly
    }
}
