//! `Writes`: tracks the entries and votes that the Raft log is writing to the disk. It has two jobs.
//!
//! First, it counts the writes. The log calls `begin` when it queues a write, and `finish` when the write has
//! ended. The log uses the counts to limit its queue, and the stall watcher uses them to notice a disk that
//! hangs.
//!
//! Second, it pauses pre-votes after a vote was saved. openraft's election timer also runs while a vote waits
//! for the disk. After a slow sync the timer has expired on every node, so the next election would begin
//! before the answers to the current election arrive. A node therefore neither asks for a pre-vote nor grants
//! one while it saves a vote, and for a moment afterwards. Once a majority has finished saving, all its votes
//! are counted, however long they took. A [handover](crate::raft::Group::hand_over) of the leadership also
//! pauses pre-votes.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::env;
use crate::planted::{Bug, planted};

/// The longest pause of pre-votes after a saved vote. It suffices for the answer to reach the candidate.
const PAUSE_AFTER_VOTE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(in crate::raft) struct Writes {
    /// The bytes of the writes that have begun and not finished.
    waiting_bytes: AtomicU64,
    /// The number of finished writes.
    finished: AtomicU64,
    /// The duration of the last sync, as the stall watcher has measured it.
    sync_ms: AtomicU32,
    /// The end of the last pause of pre-votes; `None` before the first pause.
    pre_votes_resume_at: Mutex<Option<Instant>>,
}

impl Writes {
    /// Counts a write of `bytes` as waiting. Returns whether the log was idle.
    pub(super) fn begin(&self, bytes: u64) -> bool {
        let waiting_before = self.waiting_bytes.fetch_add(bytes, Relaxed);
        waiting_before == 0
    }

    /// Counts a write as finished. `bytes` must be the number that was passed to `begin`.
    pub(super) fn finish(&self, bytes: u64) {
        self.finished.fetch_add(1, Relaxed);
        self.waiting_bytes.fetch_sub(bytes, Relaxed);
    }

    pub(super) fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes.load(Relaxed)
    }

    pub(in crate::raft) fn are_waiting(&self) -> bool {
        self.waiting_bytes() > 0
    }

    /// Pauses pre-votes for as long as the vote took to save, so that a fast disk loses almost no time.
    pub(super) fn note_saved_vote(&self, took: Duration) {
        *self.pre_votes_resume_at() = Some(env::now() + took.min(PAUSE_AFTER_VOTE_MAX));
    }

    /// Pauses pre-votes for `duration` from now. A pause that ends later stays in force.
    pub(in crate::raft) fn pause_pre_votes(&self, duration: Duration) {
        let mut resume_at = self.pre_votes_resume_at();
        *resume_at = resume_at.max(Some(env::now() + duration));
    }

    /// Whether another election may be under way, which a pre-vote must not disturb.
    pub(in crate::raft) fn are_pre_votes_paused(&self) -> bool {
        self.pre_votes_resume_at().is_some_and(|at| env::now() < at) && !planted(Bug::ElectionIgnoresDisk)
    }

    fn pre_votes_resume_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.pre_votes_resume_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::raft) fn note_sync(&self, took: Duration) {
        self.sync_ms.store(u32::try_from(took.as_millis()).unwrap_or(u32::MAX), Relaxed);
    }

    /// About how long the last sync took; 0 for a fast disk.
    pub(in crate::raft) fn sync_ms(&self) -> u32 {
        self.sync_ms.load(Relaxed)
    }

    /// The number of finished writes.
    pub(in crate::raft) fn finished(&self) -> u64 {
        self.finished.load(Relaxed)
    }
}
