//! Keeps a node from leading while its disk hangs.
//!
//! A node is *stalled* if work has waited for seconds, and its log or its store has finished none. Such a
//! node still sends heartbeats, so Raft alone would never replace it. A watcher task therefore does this five
//! times a second:
//!
//! 1. It measures how long the log and the store have made no progress, and publishes a stall.
//! 2. It keeps a stalled node out of elections.
//! 3. It makes a stalled leader hand over, if another voter has been ahead of the leader for the time of a
//!    stall plus the time that an election would take on that voter's disk. So a long entry, or disks that
//!    are all slow, move no leadership.
//!
//! Step 1 has two further uses. It estimates how long a sync takes on this disk, which a follower reports to
//! its leader. And `check_follows` turns clients away from a follower whose log has stalled for ten seconds.
//!
//! Invariant: the watcher runs beside the heartbeats and touches no file, so a leader that is heard is also
//! watched.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use openraft::AsyncRuntime as _;

use super::handle::{Group, in_task_set};
use super::state::{Stall, State};
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};

/// The pause between two rounds of checks.
const ROUND: Duration = Duration::from_millis(200);
/// No shorter wait is a stall, even with short elections. Busy disks pause for a second or two.
const STALL_MIN: Duration = Duration::from_secs(3);
/// After its log has stalled for this long, a follower ends the watches of its clients, so that they continue
/// on another node.
const WATCH_STALL_MAX: Duration = Duration::from_secs(10);

/// The syncs between a handover and the first write of the new leader.
const SYNCS_PER_ELECTION: u32 = 5;
/// A leader waits at most this much longer because its successor is slow.
const ELECTION_COST_MAX: Duration = Duration::from_secs(30);

/// Measures how long work has waited at one position. It counts rounds, so a pause of the process adds
/// nothing.
#[derive(Default)]
struct Wait {
    /// A number that changes with every progress, as of the previous round. For the log it is the count of
    /// finished writes, and otherwise the index of an entry.
    position: Option<u64>,
    /// How long work has waited without such a change.
    time: Duration,
}

impl Wait {
    /// Counts one more round, or starts again at zero if no work waits or the position has moved. Returns the
    /// wait.
    fn after_round(&mut self, is_waiting: bool, position: Option<u64>) -> Duration {
        let has_moved = std::mem::replace(&mut self.position, position) != position;
        self.time = if is_waiting && !has_moved { self.time + ROUND } else { Duration::ZERO };
        self.time
    }
}

/// The memory of the watcher task between two rounds.
#[derive(Default)]
struct Watcher {
    /// How long writes to the Raft log have waited while none has finished.
    log: Wait,
    /// How long committed entries have waited while the store has applied none.
    store: Wait,
    /// How long another voter has been ahead of this leader, while this leader has not advanced.
    overtaken: Wait,
    /// The last term in which this leader has handed over. It does so only once in a term.
    handover_term: Option<u64>,
}

impl Group {
    /// Watches for stalls until the group is dropped.
    pub(super) fn watch_stalls(&self) {
        // The reference is weak, so that the task does not keep the group alive.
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

    /// The stall of this node, as of the last round.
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
    /// Counts one round for the log and the store. Returns the stall if either has waited for at least
    /// `limit`.
    fn measure_stall(&mut self, group: &Group, state: &State, limit: Duration) -> Option<Stall> {
        let writes = group.log.writes();
        let finished = Some(writes.finished());
        if self.log.position != finished {
            // A write has finished, so the wait up to here estimates how long a sync takes on this disk.
            writes.note_sync(self.log.time);
        }
        let log_wait = self.log.after_round(writes.are_waiting(), finished);
        let has_entries_to_apply = state.applied < state.committed;
        let store_wait = self.store.after_round(has_entries_to_apply, state.applied);
        if log_wait >= limit {
            Some(Stall::Log(log_wait))
        } else if store_wait >= limit {
            Some(Stall::Store(store_wait))
        } else {
            None
        }
    }

    /// Publishes the stall of this node, keeps a stalled node out of elections, and makes a stalled leader
    /// hand over.
    async fn check(&mut self, group: &Group) -> Result<()> {
        let state = group.state();
        let limit = group.timing.silent_max().max(STALL_MIN);
        let stall = self.measure_stall(group, &state, limit);
        *group.stall.lock().unwrap_or_else(PoisonError::into_inner) = stall;

        // A lone member has no replacement, so it may stand for election even while it is stalled.
        let may_lead = stall.is_none() || group.is_alone() || planted(Bug::StalledNodeCampaigns);
        let raft_config = group.raft.runtime_config();
        if raft_config.is_elect_enabled() != may_lead {
            raft_config.elect(may_lead);
        }

        // Only a leader knows the progress of the others, so a follower finds no successor. The position of
        // the leader is the last entry that it has both stored and applied, so it stands still whether the
        // log or the store hangs.
        let own_matched = state.member(group.me.now().node_id).and_then(|me| me.matched);
        let own_position = own_matched.min(state.applied);
        let successor = voter_ahead(&state, own_position, group.timing.election_max);
        let overtaken_for = self.overtaken.after_round(successor.is_some(), own_position);
        let (Some(stall), Some(node)) = (stall, successor) else { return Ok(()) };
        let is_too_early = overtaken_for < limit + state.election_cost(node);
        let has_handed_over = self.handover_term == Some(state.term);
        if is_too_early || has_handed_over {
            return Ok(());
        }
        self.handover_term = Some(state.term);
        if !planted(Bug::StalledLeaderStays) {
            tracing::warn!(node, "this leader {stall}, and hands over");
            // The heartbeats end with this call. If the successor does not take over, the others elect a
            // leader.
            group.request_takeover(node).await?;
        }
        Ok(())
    }
}

/// The best successor of the leader: among the responsive voters that have applied entries beyond the
/// leader's `position`, the voter that has both stored and applied the most.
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
