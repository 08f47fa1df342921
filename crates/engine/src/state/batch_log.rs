//! The two ends of the batch log: the range of recent commits that watches and programs can still read by
//! sequence.
//!
//! Each commit extends the range at its end. The retention and explicit prunes move its beginning, the
//! retention watermark. The commits themselves are frames in the log, where `log/commit_search.rs` finds them
//! by sequence.
//!
//! Invariants: the retention watermark never moves back, and a commit is added before it is published.

use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::{Mutex, MutexGuard};
use crate::log::commit_search::CommitLocation;
use crate::numbers::Sequence;

#[derive(Debug)]
pub(crate) struct BatchLog {
    /// The oldest retained commit, or the next one if there is none.
    retention_watermark: AtomicU64,
    /// The sequence of the next commit.
    next: AtomicU64,
    /// The last known position of the oldest retained commit. The lock is held while the retention watermark
    /// is moved.
    oldest_location: Mutex<Option<CommitLocation>>,
}

impl BatchLog {
    /// Retains the commits from `retention_watermark` on. `next` is the sequence that the next commit will
    /// take.
    pub(crate) fn new(retention_watermark: Sequence, next: Sequence) -> Self {
        Self {
            retention_watermark: AtomicU64::new(retention_watermark.0),
            next: AtomicU64::new(next.0.max(retention_watermark.0)),
            oldest_location: Mutex::default(),
        }
    }

    /// Adds the commit `sequence`, which must follow the last one.
    pub(crate) fn push(&self, sequence: Sequence) {
        debug_assert_eq!(self.next(), sequence, "no hole in the batch log");
        self.next.store(sequence.next().0, Ordering::Release);
    }

    pub(crate) fn next(&self) -> Sequence {
        Sequence(self.next.load(Ordering::Acquire))
    }

    /// The oldest retained commit, or the next one if there is none.
    pub(crate) fn oldest_or_next(&self) -> Sequence {
        Sequence(self.retention_watermark.load(Ordering::Acquire))
    }

    /// The oldest retained commit. Returns `None` if there is none up to `published`, the last visible
    /// commit.
    pub(crate) fn oldest(&self, published: Sequence) -> Option<Sequence> {
        let oldest = self.oldest_or_next();
        if self.retains(oldest) && oldest <= published { Some(oldest) } else { None }
    }

    pub(crate) fn retains(&self, sequence: Sequence) -> bool {
        sequence >= self.oldest_or_next() && sequence < self.next()
    }

    /// Drops the commits before `retention_watermark`.
    pub(crate) fn prune(&self, retention_watermark: Sequence) {
        let clamped = retention_watermark.min(self.next());
        self.retention_watermark.fetch_max(clamped.0, Ordering::AcqRel);
    }

    /// Locks the cached position of the oldest retained commit. The position may be out of date, so the
    /// caller must compare its sequence with the retention watermark.
    pub(crate) fn oldest_location(&self) -> MutexGuard<'_, Option<CommitLocation>> {
        self.oldest_location.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
