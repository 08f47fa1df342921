//! Reads the state of a group, and waits for changes of it.
//!
//! openraft publishes its state in a watch channel, which it calls *metrics*. `Group::state` combines the
//! metrics with the progress of the state machine, the reports of the followers, and the measured lag. The
//! result is a `State`, which has no type of openraft. The smaller methods here answer one question from the
//! metrics, without the cost of building a `State`.
//!
//! Only `Group::state` corrects the metrics for a new leader that openraft has not reported yet. While the
//! disk is slow, `term` can therefore be lower than the term in a `State`.
//!
//! All results are the knowledge of this node, and may be out of date. Reads of keys must instead use the
//! read index; see `read_index.rs`.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, RaftMetrics, ServerState};
use pentad_protocol::wire;

use super::handle::{Group, VERSION, stopped};
use super::state::{MemberState, Replication, State};
use crate::env;
use crate::error::Result;
use crate::planted::{Bug, planted};
use crate::raft::convert::member_to_wire;
use crate::raft::types::{LogId, Member, Membership, NodeId, Types};

impl Group {
    /// Takes a sample for the lag of the members. Call this several times per second.
    pub(crate) fn sample_lag(&self, state: &State) {
        self.lag.lock().unwrap_or_else(PoisonError::into_inner).sample(state, env::now());
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// Whether the newest set of voters lacks this node. On a leader, this means that its removal has begun.
    pub(super) fn is_leaving(&self) -> bool {
        let me = NodeId(self.me.now().node_id);
        let metrics = self.raft.metrics();
        let members = &metrics.borrow_watched().membership_config;
        members.get_joint_config().last().is_some_and(|voters| !voters.contains(&me))
            && !planted(Bug::LeaseOfLeavingLeader)
    }

    /// Whether this node leads a cluster of one, and has applied an entry of its own term. Its replica then
    /// has every acknowledged write: it acknowledges a write after applying it, and no other node can lead.
    pub(crate) fn is_current_alone(&self) -> bool {
        let applied = self.replica.progress().applied;
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.running_state.is_err() || metrics.state != ServerState::Leader {
            return false;
        }
        let is_only_member = metrics.membership_config.nodes().map(|(id, _)| *id).eq([metrics.id]);
        let Some(applied) = applied else { return false };
        let has_applied_own_term = applied.leader_id.term == metrics.current_term;
        // A membership counts from its append on. The other members are gone only when it is committed.
        let has_applied_membership = Some(applied) >= *metrics.membership_config.log_id();
        is_only_member && has_applied_own_term && has_applied_membership
    }

    /// Whether this node is the only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.raft.metrics().borrow_watched().membership_config.nodes().take(2).count() == 1
    }

    /// The metrics of openraft, corrected for a new leader. openraft reports a new leader only after a sync,
    /// which a slow disk delays, although that leader already sends appends.
    fn corrected_metrics(&self) -> RaftMetrics<Types> {
        let mut metrics = self.raft.metrics().borrow_watched().clone();
        if let Some(leader) = self.unsynced_leader(&metrics)
            && metrics.running_state.is_ok()
        {
            metrics.current_leader = Some(leader.node_id);
            metrics.current_term = leader.term;
            if matches!(metrics.state, ServerState::Leader | ServerState::Candidate) {
                metrics.state = ServerState::Follower;
            }
            // Only a leader has these three values.
            metrics.replication = None;
            metrics.heartbeat = None;
            metrics.last_quorum_acked = None;
        }
        metrics
    }

    /// How this node follows the log, given the last entry that it has `applied`.
    fn own_replication(&self, applied: Option<LogId>) -> Replication {
        let losses = self.lost_entries.losses(applied);
        Replication {
            version: VERSION.to_owned(),
            level: Some(crate::raft::LEVEL),
            applied: applied.map(|id| id.index),
            sync_time: Duration::from_millis(self.log.writes().sync_ms().into()),
            log_losses: losses.count,
            is_set_back: losses.is_set_back,
            ..Replication::default()
        }
    }

    /// The state of the member `id`. A node knows its own progress, and only a leader knows that of the
    /// others.
    fn member_state(
        &self,
        metrics: &RaftMetrics<Types>,
        id: NodeId,
        member: &Member,
        is_voter: bool,
        own_applied: Option<LogId>,
    ) -> MemberState {
        let replication = if id == metrics.id {
            self.own_replication(own_applied)
        } else if metrics.state == ServerState::Leader {
            Replication { old_version: self.versions.old_version(id.0), ..self.followers.replication(id.0) }
        } else {
            Replication::default()
        };
        // openraft has these two maps only on a leader. Their values are `None` until the member answers.
        let matched = metrics.replication.as_ref().and_then(|by_id| Some(by_id.get(&id)?.as_ref()?.index));
        let heard = metrics.heartbeat.as_ref().and_then(|by_id| Some(by_id.get(&id)?.as_ref()?.elapsed()));
        MemberState { info: member_to_wire(id, member), is_voter, matched, heard, replication }
    }

    /// The state of the group, as this node sees it now.
    pub(crate) fn state(&self) -> State {
        let metrics = self.corrected_metrics();
        let voters: BTreeSet<NodeId> = metrics.membership_config.voter_ids().collect();
        let applied = self.replica.progress().applied;
        let member_state = |(id, member): (&NodeId, &Member)| {
            self.member_state(&metrics, *id, member, voters.contains(id), applied)
        };
        let is_membership_committed =
            metrics.membership_config.log_id() == metrics.committed_membership_config.log_id();
        let is_joint = metrics.membership_config.get_joint_config().len() > 1;
        let mut state = State {
            role: role_of(metrics.state),
            term: metrics.current_term,
            leader: metrics.current_leader.map(|id| id.0),
            members: metrics.membership_config.nodes().map(member_state).collect(),
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.map(|id| id.index),
            applied: applied.map(|id| id.index),
            snapshot: metrics.snapshot.map(|id| id.index),
            purged: metrics.purged.map(|id| id.index),
            confirmed: metrics.last_quorum_acked.as_ref().map(|at| at.elapsed()),
            // `measure` sets this below, and also the lag of the members.
            stalled: Duration::ZERO,
            own_stall: self.stall(),
            members_index: metrics.membership_config.log_id().map(|id| id.index),
            is_changing: !is_membership_committed || is_joint,
            is_half_changed: is_membership_committed && is_joint,
            stopped: match &metrics.running_state {
                Err(error) => Some(error.to_string()),
                Ok(()) => self.contradiction.get().cloned(),
            },
        };
        self.lag.lock().unwrap_or_else(PoisonError::into_inner).measure(&mut state, env::now());
        state
    }

    /// Waits until the state meets `condition`, and returns that state. Returns `None` after `limit`, or if
    /// the group has stopped. The condition is checked again whenever the metrics change or a new leader is
    /// heard.
    pub(crate) fn wait_for<'a>(
        &'a self,
        limit: Duration,
        condition: impl Fn(&State) -> bool + Send + 'a,
    ) -> BoxFuture<'a, Option<State>> {
        Box::pin(async move {
            let mut metrics = self.raft.metrics();
            let mut heard_leader = self.heard_leader.subscribe();
            let deadline = env::now() + limit;
            loop {
                let state = self.state();
                if condition(&state) {
                    return Some(state);
                }
                if state.stopped.is_some() {
                    return None;
                }
                let changed = async {
                    tokio::select! {
                        biased;
                        changed = metrics.changed() => changed.ok(),
                        changed = heard_leader.changed() => changed.ok(),
                    }
                };
                // Give up at the deadline, and also if the sender of a channel is gone.
                let Ok(Some(())) = env::timeout_at(deadline, changed).await else { return None };
            }
        })
    }

    /// The members according to the log and the state machine. This asks openraft itself, so unlike the
    /// metrics the result is valid immediately after the start.
    pub(crate) fn known_members(&self) -> BoxFuture<'_, Result<Vec<wire::MemberInfo>>> {
        Box::pin(async move {
            let answer = self
                .raft
                .with_raft_state(|state| state.membership_state.effective().membership().clone())
                .await;
            let membership = answer.map_err(|error| stopped(&error))?;
            Ok(membership.nodes().map(|(id, member)| member_to_wire(*id, member)).collect())
        })
    }

    /// The newest membership according to the metrics, which may be uncommitted; `None` if they have none
    /// yet. Unlike `known_members`, this method does not wait for openraft.
    pub(in crate::raft) fn membership(&self) -> Option<Membership> {
        let stored = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        stored.log_id().is_some().then(|| stored.membership().clone())
    }
}

fn role_of(state: ServerState) -> wire::Role {
    match state {
        ServerState::Learner => wire::Role::Learner,
        ServerState::Follower => wire::Role::Follower,
        ServerState::Candidate => wire::Role::Candidate,
        ServerState::Leader => wire::Role::Leader,
        ServerState::Shutdown => wire::Role::Unspecified,
    }
}
