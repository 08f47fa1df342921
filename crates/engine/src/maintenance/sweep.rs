//! Removes dropped namespaces and deleted ranges from the index, and obsolete range tombstones from the log.
//!
//! Dropping a namespace or deleting a long range only hides the entries. A later *sweep* removes them from
//! the index, and counts their bytes as garbage. The compactor task sweeps before it compacts.
//!
//! The field `covered` of a range tombstone says where the hidden entries may remain, and goes through these
//! states:
//!
//! 1. `InIndex`: the index still has the entries, until a sweep finds that no view in use sees them.
//! 2. `InGarbageQueue(commit)`: keys of the range may have been overwritten before the sweep. Their replaced
//!    versions wait in the garbage queue of the index, until every view in use includes `commit`.
//! 3. `BeforeSegment(id)`: the entries remain only in the files of segments below `id`. Once compaction has
//!    removed all of those, `retire_ranges` deletes the tombstone.
//!
//! Invariants:
//! - A sweep removes only entries that no view in use sees.
//! - A range tombstone leaves the log only after every segment that may hold an entry which it covers. The
//!   inputs of a pending compaction count too, because a crash brings them back.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::tasks::Maintenance;
use crate::error::Result;
use crate::index::{Extent, View};
use crate::numbers::SegmentId;
use crate::planted::{NewerBug, planted};
use crate::write::batch::Batch;
use crate::write::executor::Executor;
use crate::write::job::Job;
use crate::write::range_tombstones::{CoveredEntries, LiveRangeTombstone};

impl Maintenance {
    /// Removes the entries of deleted ranges from the index once no view in use sees them. The caller must
    /// hold the compaction lock. Takes time in proportion to the ranges, plus a merge of the index.
    pub(super) fn sweep_ranges(&self) {
        let state = &self.state;
        let tombstones = &self.committer.range_tombstones;
        let is_in_last_state =
            |tombstone: &LiveRangeTombstone| matches!(tombstone.covered, CoveredEntries::BeforeSegment(_));
        if tombstones.list().iter().all(is_in_last_state) {
            return;
        }

        // From `InIndex` to `InGarbageQueue`. Older garbage is collected first, so that the garbage queue
        // does not refer to versions that the sweep removes.
        let oldest_snapshot = self.collect_dead();
        let swept = state.index.sweep_ranges(oldest_snapshot, &mut |version| state.count_dead(version));
        let newest = state.published.sequence();
        let mut list = tombstones.list();
        for tombstone in list.iter_mut().filter(|tombstone| swept.contains(&tombstone.id)) {
            tombstone.covered = CoveredEntries::InGarbageQueue(newest);
        }

        // From `InGarbageQueue` to `BeforeSegment`. Only a writer knows the id of the next segment.
        let Some(context) = &self.committer.context else { return };
        let oldest_snapshot = self.collect_dead();
        let next_segment = SegmentId(context.next_segment.load(Ordering::Relaxed));
        for tombstone in list.iter_mut() {
            if let CoveredEntries::InGarbageQueue(until) = tombstone.covered
                && until <= oldest_snapshot.sequence
            {
                tombstone.covered = CoveredEntries::BeforeSegment(next_segment);
            }
        }
    }

    /// Takes the compaction lock and sweeps the ranges. Does nothing if the lock is busy.
    pub(super) fn try_sweep_ranges(&self) {
        if let Ok(_compacting) = self.state.compaction_lock.try_lock() {
            self.sweep_ranges();
        }
    }

    /// Deletes range tombstones from the log once they cover no entry. Call this after a compaction.
    pub(super) fn retire_ranges(&self) -> Result<()> {
        let tombstones = &self.committer.range_tombstones;
        let table = self.state.log.segments.held();
        // Finds the oldest segment with entries that exists now, or would exist again after a crash.
        let framed = table.all().filter(|segment| segment.kind.has_frames());
        let mut pending_inputs = self.state.log.catalog.obsolete();
        pending_inputs.retain(|description| {
            description.kind.has_frames() && !planted(NewerBug::RangeRetiredWhilePending)
        });
        let ids =
            framed.map(|segment| segment.id).chain(pending_inputs.iter().map(|description| description.id));
        let Some(oldest_segment) = ids.min() else { return Ok(()) };

        let is_obsolete = |tombstone: &LiveRangeTombstone| {
            let covers_nothing =
                matches!(tombstone.covered, CoveredEntries::BeforeSegment(end) if end <= oldest_segment);
            covers_nothing || planted(NewerBug::RangeRetiredTooEarly)
        };
        let obsolete: Vec<LiveRangeTombstone> =
            tombstones.list().iter().filter(|tombstone| is_obsolete(tombstone)).cloned().collect();
        // If a write is waiting for this compaction to free space, the commit below would queue up behind
        // that write, and each would wait for the other.
        if obsolete.is_empty() || self.state.space_requests.is_pending() {
            return Ok(());
        }
        let mut batch = Batch::new();
        for tombstone in &obsolete {
            batch.contents.delete_system(&tombstone.key);
        }
        self.committer.run(Job::Commit(Box::new(batch)))?;
        let retired = BTreeSet::from_iter(obsolete.iter().map(|tombstone| tombstone.id));
        tombstones.list().retain(|tombstone| !retired.contains(&tombstone.id));
        Ok(())
    }

    /// Removes the keys of dropped namespaces from the index once no view in use can see them. Takes time in
    /// proportion to these keys.
    pub(super) fn sweep_namespaces(&self) {
        let state = &self.state;
        if !state.namespaces.any_dropped() {
            return;
        }
        let oldest_snapshot = state.oldest_snapshot();
        for keyspace in state.namespaces.unswept(oldest_snapshot.sequence) {
            // Older garbage is collected first, so that the garbage queue does not refer to versions that the
            // sweep removes.
            state.collect(oldest_snapshot);
            state.index.sweep(keyspace, oldest_snapshot, &mut |version: &Extent| state.count_dead(version));
            state.namespaces.note_swept(keyspace);
        }
    }

    /// Drops the replaced versions that no view in use sees, and counts them as garbage. Returns the oldest
    /// view in use.
    fn collect_dead(&self) -> View {
        let state = &self.state;
        let oldest_snapshot = state.oldest_snapshot();
        state.collect(oldest_snapshot);
        oldest_snapshot
    }
}
