//! Counts the entries and votes that are on their way to the disk, and keeps the times that they took.
//!
//! openraft's election timer also runs while a vote waits for the disk. After a slow sync it has expired on every node,
//! and the next election would begin before the answers to this one arrive. So a node neither asks for a pre-vote nor
//! grants one while it saves a vote, and for a moment afterwards. Once a majority is free again, all its votes are
//! counted, however long they took. A [handover](crate::raft::Group::hand_over) causes the same pause.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::env;
use crate::planted::{Bug, planted};

/// A vote stays fresh for as long as it took to save, so fast disks lose no time. This much suffices for its answer.
const FRESH_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(in crate::raft) struct Writes {
    waiting_bytes: AtomicU64,
    finished: AtomicU64,
    sync_ms: AtomicU32,
    pre_votes_resume_at: Mutex<Option<Instant>>,
}

impl Writes {
    /// Counts a write of `bytes` as waiting. Returns whether the log was idle.
    pub(super) fn begin(&self, bytes: u64) -> bool {
        self.waiting_bytes.fetch_add(bytes, Relaxed) == 0
    }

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

    pub(super) fn note_saved_vote(&self, took: Duration) {
        *self.pre_votes_resume_at() = Some(env::now() + took.min(FRESH_MAX));
    }

    pub(in crate::raft) fn pause_pre_votes(&self, time: Duration) {
        let mut resume_at = self.pre_votes_resume_at();
        *resume_at = resume_at.max(Some(env::now() + time));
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
