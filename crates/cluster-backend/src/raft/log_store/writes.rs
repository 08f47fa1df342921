//! Counts the entries and votes that are on their way to the disk, and keeps the times that they took.
//!
//! openraft's election timer also runs while a vote waits for the disk. After a slow sync it has expired on every node,
//! and the next election would begin before the answers to this one arrive. So a node neither asks for a pre-vote nor
//! grants one while it saves a vote, and for a moment afterwards. Once a majority is free again, all its votes are
//! counted, however long they took.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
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
    vote_is_fresh_until: Mutex<Option<Instant>>,
}

impl Writes {
    /// Returns whether the log was idle.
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
        let until = env::now() + took.min(FRESH_MAX);
        *self.vote_is_fresh_until.lock().unwrap_or_else(PoisonError::into_inner) = Some(until);
    }

    /// Whether the election of the last vote may not have counted it yet.
    pub(in crate::raft) fn has_fresh_vote(&self) -> bool {
        let until = *self.vote_is_fresh_until.lock().unwrap_or_else(PoisonError::into_inner);
        until.is_some_and(|until| env::now() < until) && !planted(Bug::ElectionIgnoresDisk)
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
