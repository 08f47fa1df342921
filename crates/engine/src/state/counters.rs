//! Counts commits, syncs and the work of compactions for the statistics.
//!
//! The counters are independent, so a reader may see them at slightly different moments.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::numbers::LogOffset;
use crate::progress::Progress;

/// Counters since the store was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    commits: AtomicU64,
    groups: AtomicU64,
    syncs: AtomicU64,
    /// The end of the log when the store was opened.
    opened_at: AtomicU64,
    compactions: AtomicU64,
    /// For the running compaction: bytes written, and bytes expected; both 0 if none is running.
    compacting: [AtomicU64; 2],
    /// Bytes that all compactions have read, written and freed.
    compacted: [AtomicU64; 3],
    /// Bytes that recovery has dropped from the end of the log.
    pub(crate) torn_bytes: AtomicU64,
    /// Bytes of the frames that the open has replayed.
    pub(crate) replayed_bytes: AtomicU64,
}

impl Counters {
    /// Records a published group of `commits` commits, and the total number of syncs.
    pub(crate) fn group(&self, commits: u64, syncs: u64) {
        // Only the group leader counts these, so a plain store loses nothing.
        self.commits.store(self.commits.load(Ordering::Relaxed) + commits, Ordering::Relaxed);
        self.groups.store(self.groups.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        self.syncs.store(syncs, Ordering::Relaxed);
    }

    /// Records the end of the log after the open.
    pub(crate) fn opened(&self, tail: LogOffset) {
        self.opened_at.store(tail.0, Ordering::Relaxed);
    }

    /// Bytes appended since the open, if the log now ends at `tail`.
    pub(crate) fn appended(&self, tail: LogOffset) -> u64 {
        tail.0.saturating_sub(self.opened_at.load(Ordering::Relaxed))
    }

    /// Records the start of a compaction that reads `bytes` and will write about `live`.
    pub(crate) fn compaction_began(&self, bytes: u64, live: u64) {
        let [written, expected] = &self.compacting;
        written.store(0, Ordering::Relaxed);
        expected.store(live.max(1), Ordering::Relaxed);
        self.compacted[0].fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records that the compaction has written `bytes` more.
    pub(crate) fn compaction_wrote(&self, bytes: u64) {
        self.compacting[0].fetch_add(bytes, Ordering::Relaxed);
        self.compacted[1].fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records a finished compaction that has freed `reclaimed` bytes.
    pub(crate) fn compaction_swapped(&self, reclaimed: u64) {
        self.compactions.fetch_add(1, Ordering::Relaxed);
        self.compacted[2].fetch_add(reclaimed, Ordering::Relaxed);
    }

    /// Records that no compaction is running any more.
    pub(crate) fn compaction_ended(&self) {
        self.compacting.iter().for_each(|bytes| bytes.store(0, Ordering::Relaxed));
    }

    /// The progress of the running compaction; 0 of 0 if none is running.
    pub(crate) fn compaction_progress(&self) -> Progress {
        let [done_bytes, total_bytes] =
            [&self.compacting[0], &self.compacting[1]].map(|n| n.load(Ordering::Relaxed));
        Progress { done_bytes: done_bytes.min(total_bytes), total_bytes }
    }

    /// Bytes that compactions have read, written and freed.
    pub(crate) fn compacted(&self) -> [u64; 3] {
        [0, 1, 2].map(|at: usize| self.compacted[at].load(Ordering::Relaxed))
    }

    /// The numbers of commits, groups, syncs and compactions.
    pub(crate) fn read(&self) -> [u64; 4] {
        [&self.commits, &self.groups, &self.syncs, &self.compactions]
            .map(|counter| counter.load(Ordering::Relaxed))
    }
}
