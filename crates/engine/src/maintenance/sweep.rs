//! Removes dropped namespaces and deleted ranges from the index, and obsolete range tombstones from the log.
//!
//! Invariants:
//! - A sweep removes only entries that no view in use sees.
//! - A range tombstone leaves the log only after every segment that may hold an entry which it covers. These
//!   segments existed when the last covered entry left the index and its garbage queue. Obsolete segments
//!   count, because a crash brings them back.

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
        let is_swept =
            |tombstone: &LiveRangeTombstone| matches!(tombstone.covered, CoveredEntries::BeforeSegment(_));
        if tombstones.list().iter().all(is_swept) {
            return;
        }
        // Collects older garbage first, so that none of it is still queued when its versions are gone.
        let oldest_snapshot = self.collect_dead();
        let swept = state.index.sweep_ranges(oldest_snapshot, &mut |version| state.count_dead(version));
        let newest = state.published.sequence();
        let mut list = tombstones.list();
        for tombstone in list.iter_mut().filter(|tombstone| swept.contains(&tombstone.id)) {
            tombstone.covered = CoveredEntries::InGarbageQueue(newest);
        }
        let Some(context) = &self.committer.context else { return };
        // Keys in the range may have been overwritten meanwhile, and the replaced versions are in the garbage
        // queue.
        let oldest_snapshot = self.collect_dead();
        let next = SegmentId(context.next_segment.load(Ordering::Relaxed));
        for tombstone in list.iter_mut() {
            if let CoveredEntries::InGarbageQueue(until) = tombstone.covered
                && until <= oldest_snapshot.sequence
            {
                tombstone.covered = CoveredEntries::BeforeSegment(next);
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
        let framed = table.all().filter(|segment| segment.kind.has_frames());
        let mut listed = self.state.log.catalog.obsolete();
        listed.retain(|record| record.kind.has_frames() && !planted(NewerBug::RangeRetiredWhilePending));
        let ids = framed.map(|segment| segment.id).chain(listed.iter().map(|record| record.id));
        let Some(oldest) = ids.min() else { return Ok(()) };
        let is_obsolete = |tombstone: &LiveRangeTombstone| {
            let is_clean =
                matches!(tombstone.covered, CoveredEntries::BeforeSegment(clean) if clean <= oldest);
            is_clean || planted(NewerBug::RangeRetiredTooEarly)
        };
        let obsolete: Vec<LiveRangeTombstone> =
            tombstones.list().iter().filter(|tombstone| is_obsolete(tombstone)).cloned().collect();
        // The commit would queue up behind a write that is waiting for this compaction.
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
            // Collects the garbage of older commits first; it would otherwise refer to versions that are
            // gone.
            state.index.collect(oldest_snapshot, &mut |version| state.count_dead(version));
            state.index.sweep(keyspace, oldest_snapshot, &mut |version: &Extent| state.count_dead(version));
            state.namespaces.note_swept(keyspace);
        }
    }

    /// Drops the garbage that no view in use sees. Returns the oldest view.
    fn collect_dead(&self) -> View {
        let state = &self.state;
        let oldest_snapshot = state.oldest_snapshot();
        state.index.collect(oldest_snapshot, &mut |version| state.count_dead(version));
        oldest_snapshot
    }
}
