//! The range tombstones in the log.
//!
//! Invariant: a range tombstone is deleted from the log only after all segments are gone that may have an
//! entry which it hides. These are the segments that existed when the last hidden entry had left the index
//! and its garbage queue. Later segments have no such entries.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use super::batch::Batch;
use super::job::Job;
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{Error, Result};
use crate::format::keyspace::prefix_bounds;
use crate::format::range::RangeId;
use crate::format::range::{RANGES, RangeKey};
use crate::index::{Entries, Index, View};
use crate::numbers::{SegmentId, Sequence};
use crate::planted::{NewerBug, planted};
use crate::state::store_state::Core;

/// A range tombstone in the log.
#[derive(Clone, Debug)]
pub(crate) struct Standing {
    pub(crate) id: RangeId,
    /// The key of its system entry.
    pub(crate) key: Vec<u8>,
    pub(crate) rest: Rest,
}

/// Where hidden entries may remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    /// In the index.
    InIndex,
    /// In the garbage queue, until every view in use includes this commit.
    Waiting(Sequence),
    /// Only in segments before this one.
    Before(SegmentId),
}

/// The range tombstones in the log.
#[derive(Debug, Default)]
pub(crate) struct StandingRanges(Mutex<Vec<Standing>>);

impl StandingRanges {
    pub(crate) fn new(standing: Vec<Standing>) -> Self {
        Self(Mutex::new(standing))
    }

    fn list(&self) -> MutexGuard<'_, Vec<Standing>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a range tombstone that a commit has written.
    pub(crate) fn push(&self, range: &RangeKey) {
        self.list().push(Standing { id: range.id, key: range.encode(), rest: Rest::InIndex });
    }
}

/// The range tombstones in the system entries of an index, oldest first. Also returns whether one may be
/// missing because an entry is unreadable.
pub(crate) fn ranges_told<E: Entries>(index: &Index<E>) -> (Vec<RangeKey>, bool) {
    let (lower, upper) = prefix_bounds(RANGES);
    let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
    let (mut ranges, mut is_lost) = (Vec::new(), false);
    index.each_system(bounds, |entry| match entry.ok().and_then(RangeKey::decode) {
        Some(range) => ranges.push(range),
        None => is_lost = true,
    });
    (ranges, is_lost)
}

impl Core {
    /// Removes the entries of deleted ranges from the index that no view in use sees. The caller must exclude
    /// compactions. Takes time in proportion to the ranges, and a merge of the index.
    pub(crate) fn sweep_ranges(&self) {
        if self.standing_ranges.list().iter().all(|one| matches!(one.rest, Rest::Before(_))) {
            return;
        }
        // Collects older garbage first, so that none of it is still queued when its versions are gone.
        let horizon = self.collect_dead();
        let swept = self.index.sweep_ranges(horizon, &mut |version| self.count_dead(version));
        let newest = self.published.sequence();
        let mut list = self.standing_ranges.list();
        for standing in list.iter_mut().filter(|one| swept.contains(&one.id)) {
            standing.rest = Rest::Waiting(newest);
        }
        let Some(shared) = &self.shared else { return };
        // Keys in the range may have been overwritten meanwhile, and the replaced versions are in the garbage
        // queue.
        let horizon = self.collect_dead();
        let next = SegmentId(shared.next_segment.load(Ordering::Relaxed));
        for standing in list.iter_mut() {
            if matches!(standing.rest, Rest::Waiting(until) if until <= horizon.sequence) {
                standing.rest = Rest::Before(next);
            }
        }
    }

    /// Drops the garbage that no view in use sees. Returns the oldest view.
    fn collect_dead(&self) -> View {
        let horizon = self.horizon();
        self.index.collect(horizon, &mut |version| self.count_dead(version));
        horizon
    }

    /// The same for a caller that does not exclude compactions. If one is running, the work waits until the
    /// next time.
    pub(crate) fn sweep_ranges_if_free(&self) {
        if let Ok(_compacting) = self.compacting.try_lock() {
            self.sweep_ranges();
        }
    }

    /// Deletes the range tombstones from the log that hide nothing any more. Call this after a compaction.
    pub(crate) fn retire_ranges(&self) -> Result<()> {
        let table = self.segments.held();
        let framed = table.all().filter(|segment| segment.kind.has_frames());
        let Some(oldest) = framed.map(|segment| segment.id).min() else { return Ok(()) };
        let is_over = |one: &Standing| {
            let is_clean = matches!(one.rest, Rest::Before(clean) if clean <= oldest);
            is_clean || planted(NewerBug::RangeRetiredTooEarly)
        };
        let over: Vec<Standing> =
            self.standing_ranges.list().iter().filter(|one| is_over(one)).cloned().collect();
        if over.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        over.iter().for_each(|one| batch.contents.delete_system(&one.key));
        self.run(Job::Commit(Box::new(batch)))?;
        self.standing_ranges.list().retain(|one| over.iter().all(|over| over.id != one.id));
        Ok(())
    }

    /// The error for a store in which a range tombstone may be lost.
    pub(crate) fn lost_range(dir: &std::path::Path) -> Error {
        let text = "an entry that may say which range of keys was deleted cannot be read any more, so deleted keys could come back";
        Error::damaged(dir, 0, text)
    }
}
