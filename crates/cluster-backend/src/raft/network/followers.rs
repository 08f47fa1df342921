//! The leader's record of the answers of the other members: their disks, versions, progress and refusals.
//!
//! Invariant: an acknowledgement counts only for the leadership that received it, because a later leader may
//! replace the entry.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_protocol::wire::complete as wire;
use pentad_protocol::wire::complete::append_response;
use tokio::time::Instant;

use crate::raft::convert::Wire as _;
use crate::raft::group::state::{CatchUp, Refusal, Replication};
use crate::raft::lost_entries::shows_loss;
use crate::raft::types::{LeaderId, LogId};

/// The records of all members that this node has led.
#[derive(Debug, Default)]
pub(in crate::raft) struct Followers(Mutex<BTreeMap<u32, Follower>>);

#[derive(Debug, Default)]
struct Follower {
    is_full: bool,
    answered_at: Option<Instant>,
    leader: Option<LeaderId>,
    /// The last entry that the member has acknowledged to `leader`.
    acknowledged: Option<LogId>,
    replication: Replication,
    /// Whether a request of a handover has not reached the member.
    has_missed_handover: bool,
}

/// A stream of appends to one member.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppendStream {
    node: u32,
    leader: LeaderId,
    /// The last entry that the member had acknowledged before the stream began.
    pub(in crate::raft) acknowledged: Option<LogId>,
    is_answered: bool,
}

impl Followers {
    pub(super) fn begin_stream(&self, node: u32, leader: LeaderId) -> AppendStream {
        let mut all = self.all();
        let follower = all.entry(node).or_default();
        if follower.leader < Some(leader) {
            let log_losses = follower.replication.log_losses;
            follower.replication = Replication { log_losses, ..Replication::default() };
            follower.leader = Some(leader);
            follower.acknowledged = None;
        }
        let acknowledged = if follower.leader == Some(leader) { follower.acknowledged } else { None };
        AppendStream { node, leader, acknowledged, is_answered: false }
    }

    pub(super) fn note_answer(&self, stream: &mut AppendStream, answer: &wire::AppendResponse) {
        let mut all = self.all();
        let follower = all.entry(stream.node).or_default();
        follower.is_full = answer.is_full;
        follower.answered_at = Some(crate::env::now());
        if follower.leader != Some(stream.leader) {
            return;
        }
        let replication = &mut follower.replication;
        match &answer.result {
            Some(append_response::Result::Matched(matched)) => {
                // The caller reports a malformed id.
                let through = LogId::optional(matched.through).ok().flatten();
                if through >= follower.acknowledged {
                    follower.acknowledged = through;
                    replication.is_set_back = false;
                }
            }
            Some(append_response::Result::Conflict(at)) => {
                if shows_loss(at.index, stream.acknowledged) && !replication.is_set_back {
                    replication.is_set_back = true;
                    replication.log_losses += 1;
                }
            }
            _ => return,
        }
        replication.applied = answer.applied_index;
        replication.level = Some(answer.level);
        replication.sync_time = Duration::from_millis(answer.sync_ms.into());
        // Only the first answer of a stream has the version.
        if !stream.is_answered {
            stream.is_answered = true;
            replication.version.clone_from(&answer.version);
        }
    }

    /// Records that a member has refused a snapshot. Returns the number of its refusals in a row.
    pub(super) fn note_refusal(&self, node: u32, why: &str) -> u32 {
        let mut all = self.all();
        let refusal = &mut all.entry(node).or_default().replication.snapshot_refusal;
        let count = refusal.as_ref().map_or(0, |refusal| refusal.count).saturating_add(1);
        *refusal = Some(Refusal { why: why.to_owned(), count });
        count
    }

    pub(super) fn forget_refusal(&self, node: u32) {
        self.all().entry(node).or_default().replication.snapshot_refusal = None;
    }

    pub(super) fn note_missed_handover(&self, node: u32) {
        self.all().entry(node).or_default().has_missed_handover = true;
    }

    /// Whether a request of a handover has not reached the member since the last call.
    pub(in crate::raft) fn take_missed_handover(&self, node: u32) -> bool {
        std::mem::take(&mut self.all().entry(node).or_default().has_missed_handover)
    }

    /// Records that a member begins to receive the snapshot at `index`.
    pub(super) fn begin_catch_up(&self, node: u32, index: u64, snapshot_bytes: u64, reused_bytes: u64) {
        let mut all = self.all();
        let record = &mut all.entry(node).or_default().replication.catch_up;
        *record = Some(CatchUp {
            index,
            snapshot_bytes,
            reused_bytes,
            sent_bytes: 0,
            begun: crate::env::now(),
            last_log: None,
            is_outrun: record.is_some_and(|earlier| earlier.is_outrun),
        });
    }

    pub(in crate::raft) fn update_catch_up(&self, node: u32, change: impl FnOnce(&mut CatchUp)) {
        if let Some(catch_up) = &mut self.all().entry(node).or_default().replication.catch_up {
            change(catch_up);
        }
    }

    pub(in crate::raft) fn end_catch_up(&self, node: u32) {
        self.all().entry(node).or_default().replication.catch_up = None;
    }

    pub(super) fn answered_at(&self, node: u32) -> Option<Instant> {
        self.all().get(&node)?.answered_at
    }

    /// Whether a member has reported a full disk in its last answer.
    pub(in crate::raft) fn is_full(&self, node: u32) -> bool {
        self.all().get(&node).is_some_and(|follower| follower.is_full)
    }

    pub(in crate::raft) fn replication(&self, node: u32) -> Replication {
        self.all().get(&node).map(|follower| follower.replication.clone()).unwrap_or_default()
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u32, Follower>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
