//! Knows who leads, also while the disk hangs, and ends the calls that wait for a former leader.
//!
//! openraft syncs its vote for a new leader before it reports any further state in its metrics. On a hung
//! disk, the metrics therefore name the former leader for ever, which may be this node. So the group also
//! records the newest sender of an append in `heard_leader`, and believes the newer of the two sources. A
//! `LeaderId` is a term and a node, and a greater one is newer.
//!
//! A waiting write or read index checks at each heartbeat whether the leader has changed. If so, the wait
//! ends with an error, and its caller turns to the new leader. A write is repeated there under its request
//! id.

use std::pin::Pin;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{RaftMetrics, ServerState};
use tokio::time::Instant;

use super::handle::Group;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::types::{LeaderId, Types};

impl Group {
    /// Records the sender of an append. Only an elected leader sends one.
    pub(in crate::raft) fn note_leader(&self, leader: LeaderId) {
        if planted(Bug::LeaderKnownAfterSync) {
            return;
        }
        self.heard_leader.send_if_modified(|heard| {
            let is_newer = *heard < Some(leader);
            *heard = Some(leader).max(*heard);
            is_newer
        });
        // The present leader still sends appends to this node, so a report of this node's removal may have
        // been premature.
        if self.newest_leader() == Some(leader) {
            self.revoke_false_removal();
        }
    }

    /// The leader that has sent an append, if `metrics` do not show it as the leader yet.
    pub(super) fn unsynced_leader(&self, metrics: &RaftMetrics<Types>) -> Option<LeaderId> {
        let heard = (*self.heard_leader.borrow())?;
        let vote = &metrics.vote;
        // In openraft, a vote is `committed` once its candidate is known to have won.
        let is_shown_as_candidate = heard == vote.leader_id && !vote.committed;
        if heard > vote.leader_id || is_shown_as_candidate { Some(heard) } else { None }
    }

    /// Whether this node is the leader, to its knowledge. Cheaper than [`Group::state`], because every call
    /// asks.
    pub(crate) fn is_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Leader && self.unsynced_leader(&metrics).is_none()
    }

    /// The newest leader that this node knows, from openraft or from an append.
    fn newest_leader(&self) -> Option<LeaderId> {
        let vote = self.raft.metrics().borrow_watched().vote;
        let synced_leader = vote.committed.then_some(vote.leader_id);
        synced_leader.max(*self.heard_leader.borrow())
    }

    /// Waits for a call that depends on the present leader. Returns `None` at the deadline.
    ///
    /// # Errors
    ///
    /// The errors of the call, or [`ErrorKind::Unavailable`] if another node leads by now. The outcome of a
    /// write is then unknown.
    pub(crate) async fn while_leader_stays<T>(
        &self,
        deadline: Instant,
        mut call: Pin<&mut impl Future<Output = Result<T>>>,
    ) -> Option<Result<T>> {
        let leader_at_start = self.newest_leader();
        // Most calls end before the first check, and so cost one timer and no subscription.
        loop {
            let check_at = deadline.min(env::now() + self.timing.heartbeat);
            if let Ok(result) = env::timeout_at(check_at, call.as_mut()).await {
                return Some(result);
            }
            if check_at == deadline {
                return None;
            }
            if self.newest_leader() > leader_at_start && !planted(Bug::WaitsForFormerLeader) {
                let text = "the leader has changed, and the former one has not answered";
                return Some(Err(Error::new(ErrorKind::Unavailable, text).with_unknown_outcome()));
            }
        }
    }
}
