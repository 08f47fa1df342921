//! Hands the leadership to another voter in one election, also on slow disks.
//!
//! The target asks for votes only after it has synced its log and its own vote. The other voters would campaign
//! meanwhile, and the higher id would win. So the leader repeats its request at every heartbeat, and each request keeps
//! the voters out of other elections for a moment.
//!
//! Invariant: the requests end after a bounded time, so a target whose disk hangs only delays the next election.

use std::time::Duration;

use futures_util::future::BoxFuture;

use super::handle::{Group, stopped};
use super::state::State;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::types::NodeId;

impl Group {
    /// Asks `to` to become the leader, and waits for the next leader. [`Group::state`] shows which node that is.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Refused`] if `to` cannot be reached.
    pub(crate) async fn hand_over(&self, to: u32) -> Result<()> {
        let before = self.state();
        let begun = env::now();
        // The disks may have become slow just now, so their last syncs count at once.
        let limit = || self.patience().max(self.timing.silent_max() + self.state().election_cost(to));
        let has_voted = |state: &State| state.term > before.term;
        // An earlier handover may have left this mark.
        self.followers.take_missed_handover(to);
        while env::now() - begun < limit() && self.state().stopped.is_none() {
            self.request_takeover(to).await?;
            if self.wait_for(self.timing.heartbeat, has_voted).await.is_some() {
                break;
            }
            if self.followers.take_missed_handover(to) {
                let text =
                    format!("node {to} cannot be reached, so it cannot become the leader; check `members`");
                return Err(Error::new(ErrorKind::Refused, text));
            }
        }
        self.wait_for(self.patience(), |state| has_voted(state) && state.leader.is_some()).await;
        Ok(())
    }

    /// Asks `to` once to become the leader. That node stands for election if it has the whole log.
    pub(crate) fn request_takeover(&self, to: u32) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.yield_to_successor();
            self.raft.trigger().transfer_leader(NodeId(to)).await.map_err(|error| stopped(&error))
        })
    }

    /// Keeps this node out of other elections until the next request of the handover is overdue.
    pub(in crate::raft) fn yield_to_successor(&self) {
        if !planted(Bug::HandoverIgnoresDisk) {
            self.log.writes().pause_pre_votes(self.timing.election_min);
        }
    }

    /// How long an election or a commit may take, on disks as slow as that of this node.
    pub(crate) fn patience(&self) -> Duration {
        self.timing.silent_max() + self.state().election_cost(self.me.now().node_id)
    }
}
