//! Keeps a node from leading while its disk hangs.
//!
//! A node is *stalled* if work has waited for seconds, and its log or its store has finished none. It then stands
//! for no election. A stalled leader hands over if another voter has been ahead of it for as long, and for longer
//! than the election would take on that voter's disk. So a long entry, or disks that are all slow, move no leadership.
//!
//! Invariant: the watcher runs beside the heartbeats and touches no file, so a leader that is heard is also watched.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use openraft::AsyncRuntime as _;

use super::handle::{Group, in_task_set};
use super::state::{Stall, State};
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};

/// The pause between two checks.
const ROUND: Duration = Duration::from_millis(200);
/// No shorter wait is a stall, even with short elections. Busy disks pause for a second or two.
const STALL_MIN: Duration = Duration::from_secs(3);
/// After a stall of the log this long, the watches of a follower end, so that they continue on another node.
const WATCH_STALL_MAX: Duration = Duration::from_secs(10);

/// The syncs between a handover and the first write of the new leader.
const SYNCS_PER_ELECTION: u32 = 5;
/// A leader waits at most this much longer because its successor is slow.
const ELECTION_COST_MAX: Duration = Duration::from_secs(30);

/// Measures how long work has waited at one position. It counts rounds, so a pause of the process adds nothing.
#[derive(Default)]
struct Wait {
    position: Option<u64>,
    time: Duration,
}

impl Wait {
    /// Counts one more round, or starts again at zero if no work waits or the position has moved. Returns the wait.
    fn after_round(&mut self, is_waiting: bool, position: Option<u64>) -> Duration {
        let has_moved = std::mem::replace(&mut self.position, position) != position;
        self.time = if is_waiting && !has_moved { self.time + ROUND } else { Duration::ZERO };
        self.time
    }
}

#[derive(Default)]
struct Watcher {
    log: Wait,
    store: Wait,
    /// How long another voter has been ahead of this leader.
    overtaken: Wait,
    /// The last term in which this leader has handed over.
    handed_over: Option<u64>,
}

impl Group {
    /// Watches for stalls until the group is dropped.
    pub(super) fn watch_stalls(&self) {
        let parts = Arc::downgrade(&self.0);
        let watching = async move {
            let mut watcher = Watcher::default();
            loop {
                env::sleep(ROUND).await;
                let Some(parts) = parts.upgrade() else { return };
                if let Err(error) = watcher.check(&Self(parts)).await {
                    tracing::debug!(%error, "cannot hand over the leadership");
                }
            }
        };
        drop(in_task_set(self.tasks.as_ref(), || env::RaftRuntime::spawn(watching)));
    }

    pub(super) fn stall(&self) -> Option<Stall> {
        *self.stall.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails on a follower that has long received no commits, because its disk hangs.
    pub(crate) fn check_follows(&self) -> Result<()> {
        match self.stall() {
            Some(stall @ Stall::Log(time)) if time > WATCH_STALL_MAX && !self.is_leader() => {
                Err(Error::new(ErrorKind::Unavailable, format!("this node {stall}; ask another one")))
            }
            _ => Ok(()),
        }
    }
}

impl Watcher {
    /// Counts one round for the log and the store. Returns the stall if either has waited for at least `limit`.
    fn measure_stall(&mut self, group: &Group, state: &State, limit: Duration) -> Option<Stall> {
        let writes = group.log.writes();
        let finished = Some(writes.finished());
        if self.log.position != finished {
            writes.note_sync(self.log.time);
        }
        let log = self.log.after_round(writes.are_waiting(), finished);
        let store = self.store.after_round(state.applied < state.committed, state.applied);
        if log >= limit { Some(Stall::Log(log)) } else { (store >= limit).then_some(Stall::Store(store)) }
    }

    /// Publishes the stall of this node, keeps a stalled node out of elections, and makes a stalled leader hand over.
    async fn check(&mut self, group: &Group) -> Result<()> {
        let state = group.state();
        let limit = group.timing.silent_max().max(STALL_MIN);
        let stall = self.measure_stall(group, &state, limit);
        *group.stall.lock().unwrap_or_else(PoisonError::into_inner) = stall;

        let may_lead = stall.is_none() || group.is_alone() || planted(Bug::StalledNodeCampaigns);
        let switches = group.raft.runtime_config();
        if switches.is_elect_enabled() != may_lead {
            switches.elect(may_lead);
        }

        let position = state.member(group.me.now().node_id).and_then(|me| me.matched).min(state.applied);
        let successor = voter_ahead(&state, position, group.timing.election_max);
        let overtaken = self.overtaken.after_round(successor.is_some(), position);
        let (Some(stall), Some(node)) = (stall, successor) else { return Ok(()) };
        if overtaken < limit + state.election_cost(node) || self.handed_over == Some(state.term) {
            return Ok(());
        }
        self.handed_over = Some(state.term);
        if !planted(Bug::StalledLeaderStays) {
            tracing::warn!(node, "this leader {stall}, and hands over");
            // The heartbeats end with this call. If the successor does not take over, the others elect a leader.
            group.request_takeover(node).await?;
        }
        Ok(())
    }
}

/// The responsive voter that has applied the most entries beyond the leader's `position`.
fn voter_ahead(state: &State, position: Option<u64>, silent_max: Duration) -> Option<u32> {
    let others =
        state.members.iter().filter(|member| member.is_voter && state.leader != Some(member.info.id));
    others
        .filter(|member| member.is_responsive(silent_max) && member.replication.applied > position)
        .max_by_key(|member| (member.replication.applied.min(member.matched), member.matched))
        .map(|member| member.info.id)
}

impl State {
    /// How long the disk of `successor` would hold up the writes if it took over.
    pub(crate) fn election_cost(&self, successor: u32) -> Duration {
        if planted(Bug::HandsOverToSlowDisk) {
            return Duration::ZERO;
        }
        let sync_time = self.member(successor).map_or(Duration::ZERO, |member| member.replication.sync_time);
        (sync_time * SYNCS_PER_ELECTION).min(ELECTION_COST_MAX)
    }
}
