//! Counts the entries and votes that are on their way to the disk.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(in crate::raft) struct Writes {
    waiting_bytes: AtomicU64,
    finished: AtomicU64,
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

    /// The number of finished writes.
    pub(in crate::raft) fn finished(&self) -> u64 {
        self.finished.load(Relaxed)
    }
}
