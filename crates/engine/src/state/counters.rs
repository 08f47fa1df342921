//! Counts commits, syncs and the work of compactions for the statistics.
//!
//! The group leader reports each group of commits. A compaction reports its beginning, each write, the swap
//! of its segments, and its end.
//!
//! The counters are independent, so a reader may see them at slightly different moments.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::numbers::LogOffset;
use crate::progress::Progress;

/// Counters since the store was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    commits: AtomicU64,
    /// The groups of commits that were written together.
    groups: AtomicU64,
    syncs: AtomicU64,
    /// The end of the log when the store was opened.
    tail_at_open: AtomicU64,
    /// The compactions that have swapped their segments.
    compactions: AtomicU64,
    /// The bytes that the running compaction has written; 0 if none is running.
    running_written_bytes: AtomicU64,
    /// The bytes that the running compaction is expected to write; 0 if none is running.
    running_expected_bytes: AtomicU64,
    compaction_read_bytes: AtomicU64,
    compaction_written_bytes: AtomicU64,
    compaction_reclaimed_bytes: AtomicU64,
    /// Bytes that recovery has dropped from the end of the log.
    pub(crate) torn_bytes: AtomicU64,
    /// Bytes of the frames that the open has replayed.
    pub(crate) replayed_bytes: AtomicU64,
}

impl Counters {
    /// Records a published group of `commits` commits, and the total number of syncs.
    pub(crate) fn group(&self, commits: u64, syncs: u64) {
        // Only the group leader changes these counters, so a separate load and store lose no update.
        self.commits.store(self.commits.load(Ordering::Relaxed) + commits, Ordering::Relaxed);
        self.groups.store(self.groups.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        self.syncs.store(syncs, Ordering::Relaxed);
    }

    /// Records the end of the log after the open.
    pub(crate) fn opened(&self, tail: LogOffset) {
        self.tail_at_open.store(tail.0, Ordering::Relaxed);
    }

    /// Bytes appended since the open, if the log now ends at `tail`.
    pub(crate) fn appended(&self, tail: LogOffset) -> u64 {
        tail.0.saturating_sub(self.tail_at_open.load(Ordering::Relaxed))
    }

    /// Records the start of a compaction that reads `read_bytes` and will write about `expected_bytes`.
    pub(crate) fn compaction_began(&self, read_bytes: u64, expected_bytes: u64) {
        self.running_written_bytes.store(0, Ordering::Relaxed);
        // At least 1, because 0 means that no compaction is running.
        self.running_expected_bytes.store(expected_bytes.max(1), Ordering::Relaxed);
        self.compaction_read_bytes.fetch_add(read_bytes, Ordering::Relaxed);
    }

    /// Records that the compaction has written `bytes` more.
    pub(crate) fn compaction_wrote(&self, bytes: u64) {
        self.running_written_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.compaction_written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records that a compaction has replaced its input segments, and has freed `reclaimed` bytes.
    pub(crate) fn compaction_swapped(&self, reclaimed: u64) {
        self.compactions.fetch_add(1, Ordering::Relaxed);
        self.compaction_reclaimed_bytes.fetch_add(reclaimed, Ordering::Relaxed);
    }

    /// Records that no compaction is running any more.
    pub(crate) fn compaction_ended(&self) {
        self.running_written_bytes.store(0, Ordering::Relaxed);
        self.running_expected_bytes.store(0, Ordering::Relaxed);
    }

    /// The progress of the running compaction; 0 of 0 if none is running.
    pub(crate) fn compaction_progress(&self) -> Progress {
        let done_bytes = self.running_written_bytes.load(Ordering::Relaxed);
        let total_bytes = self.running_expected_bytes.load(Ordering::Relaxed);
        Progress { done_bytes: done_bytes.min(total_bytes), total_bytes }
    }

    /// Bytes that compactions have read, written and freed.
    pub(crate) fn compacted(&self) -> [u64; 3] {
        [&self.compaction_read_bytes, &self.compaction_written_bytes, &self.compaction_reclaimed_bytes]
            .map(|counter| counter.load(Ordering::Relaxed))
    }

    /// The numbers of commits, groups, syncs and compactions.
    pub(crate) fn read(&self) -> [u64; 4] {
        [&self.commits, &self.groups, &self.syncs, &self.compactions]
            .map(|counter| counter.load(Ordering::Relaxed))
    }
}
