//! The published state: the last visible commit and the end of the log.
//!
//! Invariant: both are published only after the indexes and the batch log have the commit. So a reader that
//! loads them finds the commit, and gets the two numbers of the same commit. A reader writes nothing, and
//! retries if a commit is published at that very moment. This is a sequence lock (H.-J. Boehm, "Can seqlocks
//! get along with programming language memory models?", 2012).

use crate::env::sync::atomic::{AtomicU64, Ordering, fence};
use crate::env::sync::spin;
use crate::numbers::{LogOffset, Sequence};

#[derive(Debug)]
pub(crate) struct Published {
    /// Odd while the next two fields change.
    version: AtomicU64,
    sequence: AtomicU64,
    tail: AtomicU64,
    /// A copy of `tail` that is stored last. So the sequence never lags behind an entry before this offset.
    settled_tail: AtomicU64,
}

impl Published {
    pub(crate) fn new(sequence: Sequence, tail: LogOffset) -> Self {
        Self {
            version: AtomicU64::new(0),
            sequence: AtomicU64::new(sequence.0),
            tail: AtomicU64::new(tail.0),
            settled_tail: AtomicU64::new(tail.0),
        }
    }

    /// The last visible commit.
    #[inline]
    pub(crate) fn sequence(&self) -> Sequence {
        Sequence(self.sequence.load(Ordering::Acquire))
    }

    /// The end of the log after the last visible commit.
    #[inline]
    pub(crate) fn tail(&self) -> LogOffset {
        LogOffset(self.tail.load(Ordering::Acquire))
    }

    /// Whether the entry at this offset of the log is visible. Also `false` while its commit is being published.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn includes(&self, offset: LogOffset) -> bool {
        offset.0 < self.settled_tail.load(Ordering::Acquire)
    }

    /// The last visible commit, and the end of the log after it.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn both(&self) -> (Sequence, LogOffset) {
        loop {
            let before = self.version.load(Ordering::Acquire);
            let both = (self.sequence(), self.tail());
            fence(Ordering::Acquire);
            if before.is_multiple_of(2) && self.version.load(Ordering::Relaxed) == before {
                return both;
            }
            std::hint::cold_path();
            spin();
        }
    }

    /// Makes everything up to `sequence` visible. Only one caller at a time.
    pub(crate) fn publish(&self, sequence: Sequence, tail: LogOffset) {
        let version = self.version.load(Ordering::Relaxed);
        self.version.store(version + 1, Ordering::Relaxed);
        fence(Ordering::Release);
        self.tail.store(tail.0, Ordering::Release);
        self.sequence.store(sequence.0, Ordering::Release);
        self.version.store(version + 2, Ordering::Release);
        self.settled_tail.store(tail.0, Ordering::Release);
    }
}

#[cfg(all(test, loom))]
mod tests;
