//! `Followers`: what a leader has learned about the other members: their disks, versions, progress and
//! refusals.
//!
//! The code that sends appends calls `begin_stream` for each new stream, and `note_answer` for each answer on
//! it. The code that sends snapshots records refusals and the progress of a *catch-up*, which is the transfer
//! of a snapshot and of the entries after it. The group reads all this, for example for its status.
//!
//! A member is *set back* while it lacks entries that it had acknowledged, for example after a start from an
//! older image of its disk. Suppose that it has acknowledged entry 90, and answers on a later stream with a
//! conflict at entry 80. `note_answer` then counts one loss, and the member is set back until it matches
//! entry 90 again.
//!
//! A node can lead several times. Each of these *leaderships* has its own `LeaderId`.
//!
//! Invariant: an acknowledgement counts only for the leadership that received it, because a later leader may
//! replace the entry.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_protocol::wire::{self, append_response};
use tokio::time::Instant;

use crate::raft::convert::Wire as _;
use crate::raft::group::state::{CatchUp, Refusal, Replication};
use crate::raft::lost_entries::shows_loss;
use crate::raft::types::{LeaderId, LogId};

/// All members that this node has led, by their ids.
#[derive(Debug, Default)]
pub(in crate::raft) struct Followers(Mutex<BTreeMap<u32, Follower>>);

#[derive(Debug, Default)]
struct Follower {
    /// Whether the member has reported a full disk in its last answer.
    is_full: bool,
    /// The time of the last answer on any stream of appends.
    answered_at: Option<Instant>,
    /// The newest leadership that has begun a stream to the member.
    leader: Option<LeaderId>,
    /// The last entry that the member has acknowledged to `leader`.
    acknowledged: Option<LogId>,
    /// The part that the state of the group shows.
    replication: Replication,
    /// Whether a request to hand over the leadership has failed to reach the member.
    has_missed_handover: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct AppendStream {
    /// The id of the member.
    node: u32,
    /// The leadership that has begun the stream.
    leader: LeaderId,
    /// The last entry that the member had acknowledged before the stream began.
    pub(in crate::raft) acknowledged: Option<LogId>,
    /// Whether the stream has had a match or a conflict as an answer.
    is_answered: bool,
}

impl Followers {
    /// Registers a stream of appends from the leadership `leader` to the member `node`.
    pub(super) fn begin_stream(&self, node: u32, leader: LeaderId) -> AppendStream {
        let mut followers = self.lock();
        let follower = followers.entry(node).or_default();
        if follower.leader < Some(leader) {
            // A newer leadership starts with an empty `replication`. Only the count of losses carries over.
            let log_losses = follower.replication.log_losses;
            follower.replication = Replication { log_losses, ..Replication::default() };
            follower.leader = Some(leader);
            follower.acknowledged = None;
        }
        // A stream of an older leadership must not use the acknowledgements of the newer leadership.
        let acknowledged = if follower.leader == Some(leader) { follower.acknowledged } else { None };
        AppendStream { node, leader, acknowledged, is_answered: false }
    }

    /// Records an answer that arrived on `stream`. Every answer shows that the member is alive, and whether
    /// its disk is full. Progress counts only if the stream belongs to the newest leadership.
    pub(super) fn note_answer(&self, stream: &mut AppendStream, answer: &wire::AppendResponse) {
        let mut followers = self.lock();
        let follower = followers.entry(stream.node).or_default();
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
                // A member that had lost entries has recovered once it matches as far as it did before.
                if through >= follower.acknowledged {
                    follower.acknowledged = through;
                    replication.is_set_back = false;
                }
            }
            Some(append_response::Result::Conflict(at)) => {
                // `is_set_back` marks a member that has lost acknowledged entries. A loss counts once,
                // however many conflicts show it.
                if shows_loss(at.index, stream.acknowledged) && !replication.is_set_back {
                    replication.is_set_back = true;
                    replication.log_losses += 1;
                }
            }
            // A higher vote or a failure says nothing about the progress of the member.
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
        let mut followers = self.lock();
        let refusal = &mut followers.entry(node).or_default().replication.snapshot_refusal;
        let count = refusal.as_ref().map_or(0, |refusal| refusal.count).saturating_add(1);
        *refusal = Some(Refusal { why: why.to_owned(), count });
        count
    }

    /// Resets the count of refused snapshots, which also ends the pause before the next attempt.
    pub(super) fn forget_refusal(&self, node: u32) {
        self.lock().entry(node).or_default().replication.snapshot_refusal = None;
    }

    pub(super) fn note_missed_handover(&self, node: u32) {
        self.lock().entry(node).or_default().has_missed_handover = true;
    }

    /// Whether a request to hand over the leadership has failed to reach the member since the last call.
    pub(in crate::raft) fn take_missed_handover(&self, node: u32) -> bool {
        std::mem::take(&mut self.lock().entry(node).or_default().has_missed_handover)
    }

    /// Records that a member begins to receive the snapshot at `index`. The snapshot has `snapshot_bytes`, of
    /// which the member already has `reused_bytes`.
    pub(super) fn begin_catch_up(&self, node: u32, index: u64, snapshot_bytes: u64, reused_bytes: u64) {
        let mut followers = self.lock();
        let catch_up = &mut followers.entry(node).or_default().replication.catch_up;
        *catch_up = Some(CatchUp {
            index,
            snapshot_bytes,
            reused_bytes,
            sent_bytes: 0,
            begun: crate::env::now(),
            last_log: None,
            // If the writes have outrun an earlier transfer, the mark stays for the next transfer.
            is_outrun: catch_up.is_some_and(|earlier| earlier.is_outrun),
        });
    }

    /// Changes the member's catch-up. Does nothing if the member is not catching up.
    pub(in crate::raft) fn update_catch_up(&self, node: u32, change: impl FnOnce(&mut CatchUp)) {
        if let Some(catch_up) = &mut self.lock().entry(node).or_default().replication.catch_up {
            change(catch_up);
        }
    }

    pub(in crate::raft) fn end_catch_up(&self, node: u32) {
        self.lock().entry(node).or_default().replication.catch_up = None;
    }

    pub(super) fn answered_at(&self, node: u32) -> Option<Instant> {
        self.lock().get(&node)?.answered_at
    }

    /// Whether a member has reported a full disk in its last answer.
    pub(in crate::raft) fn is_full(&self, node: u32) -> bool {
        self.lock().get(&node).is_some_and(|follower| follower.is_full)
    }

    pub(in crate::raft) fn replication(&self, node: u32) -> Replication {
        self.lock().get(&node).map(|follower| follower.replication.clone()).unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Follower>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
