//! Sweeps: remove the keys of a dropped namespace, and the keys that a range tombstone hides.
//!
//! Dropping a namespace or deleting a range writes no tombstone for each key, so the keys stay in the index.
//! Once every view includes that commit, maintenance sweeps them. A sweep finds the keys in the ordered
//! index, and removes them from the hash index, a slice at a time. It reports each removed version as
//! dropped.
//!
//! `Index::sweep` sweeps a namespace, and `Index::sweep_ranges` takes steps 2 to 4 below.
//!
//! A range tombstone passes through these states:
//!
//! 1. It enters the list of the index before its commit is published. Its keys leave the count of live keys.
//! 2. When every view includes that commit, the hidden versions leave the hash index. The tombstone is then
//!    marked as swept.
//! 3. A rewrite of the sorted runs removes the hidden versions from the ordered index.
//! 4. The tombstone leaves the list.
//!
//! Step 1 has three forms, which differ in how the count of live keys learns of the deleted keys:
//!
//! | the tombstone comes from | function | the deleted keys are |
//! | --- | --- | --- |
//! | a commit of this writer | `delete_range` | passed in, and subtracted by the next `apply` |
//! | a replay of the log | `recall_range` | found by a scan, and subtracted at once |
//! | a checkpoint | `restore_ranges` | missing from its count already |
//!
//! Invariant: a namespace is swept only when every view includes the commit that dropped it, so no caller
//! uses its keys. The sweep removes the newest version of each key, and the garbage queue frees the others.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use super::entries::Entries;
use super::expiry::Deltas;
use super::gc::{DeletedTotals, RangeTombstone, RangeTombstoneSet, SpanSet};
use super::ordered::{Bounds, Direction};
use super::state::Index;
use super::version::{Extent, View};
use crate::format::keyspace::Keyspace;
use crate::format::range::{KeySpan, RangeId};
use crate::format::space::Space;
use crate::numbers::Sequence;
use crate::planted::{NewerBug, planted};

/// The number of keys that are swept under one hold of the lock.
const SLICE_KEYS: usize = 256;
/// Stands for the commit when the count of live keys changes outside of a commit.
const NO_COMMIT: Sequence = Sequence(0);

/// The first keys of a range.
struct KeySlice {
    /// The keys, ascending. A key without a readable version appears as `""`.
    keys: Vec<Vec<u8>>,
    /// The key after which the next slice begins. `None` if the range has ended.
    resume_after: Option<Vec<u8>>,
}

impl<E: Entries> Index<E> {
    /// Removes every key of a namespace, and calls `dropped` for each freed version. The records stay in the
    /// runs until their segments are removed. The cost is proportional to the keys.
    pub(crate) fn sweep(&self, keyspace: Keyspace, oldest_snapshot: View, dropped: &mut dyn FnMut(&Extent)) {
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let upper = upper.as_ref().map(Vec::as_slice);
        for space in [keyspace.keys(), keyspace.hashes()] {
            let mut lower = lower.clone();
            loop {
                let bounds = (lower.as_ref().map(Vec::as_slice), upper);
                let KeySlice { keys, resume_after } = self.first_keys(space, bounds);
                self.sweep_keys(keyspace, space, &keys, dropped);
                let Some(last) = resume_after else { break };
                lower = Bound::Excluded(last);
            }
        }
        self.raise_oldest_snapshot(oldest_snapshot);
        self.live_keys().counts.remove(keyspace);
        self.live_keys().sizes.remove(keyspace);
    }

    /// About `SLICE_KEYS` keys from the start of a range, whether they are live or not.
    fn first_keys(&self, space: Space, bounds: Bounds<'_>) -> KeySlice {
        let mut keys = Vec::new();
        let mut resume_after = None;
        self.each(space, None, bounds, Direction::Forward, &mut |key, _| {
            keys.push(key.to_vec());
            // An unreadable key appears as "", and the next slice could not resume after it.
            if keys.len() < SLICE_KEYS || key.is_empty() {
                return ControlFlow::Continue(());
            }
            resume_after = Some(key.to_vec());
            ControlFlow::Break(())
        });
        KeySlice { keys, resume_after }
    }

    /// Removes the newest versions of some keys of a dropped namespace, under one hold of the lock.
    fn sweep_keys(
        &self,
        keyspace: Keyspace,
        space: Space,
        keys: &[Vec<u8>],
        dropped: &mut dyn FnMut(&Extent),
    ) {
        let ranges = self.range_tombstones();
        let _writer = self.writer();
        let mut deltas = Deltas::default();
        for key in keys.iter().filter(|key| space.keyspace(key) == keyspace) {
            let hash = space.hash(key);
            let Some(newest) = self.newest(space, key, hash) else { continue };
            // The garbage queue removes a tombstone. An unreadable entry may belong to another key.
            if !newest.is_readable() || newest.is_tombstone() {
                continue;
            }
            let was_removed = self.forget(hash, newest.address);
            if was_removed {
                dropped(&newest.extent());
                // A key in a deleted range has already left the count. Any other key leaves it now: `replace`
                // takes the old version, and `None` for no new one.
                let counted = if ranges.hides_from_any(space, key, &newest) { None } else { Some(newest) };
                deltas.replace(keyspace, hash, counted.as_ref(), None);
            }
        }
        self.apply_deltas(NO_COMMIT, deltas);
    }

    /// The current range tombstones. Take them before looking up the versions to check against them.
    #[inline]
    pub(crate) fn range_tombstones(&self) -> RangeTombstoneSet {
        self.ranges.now()
    }

    /// Whether [`Self::range_tombstones`] has any.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn has_range_tombstones(&self) -> bool {
        self.ranges.has_any()
    }

    /// Adds the range tombstone of a commit, with the totals that it deletes. The caller must call
    /// [`Index::apply`] next, which counts them together with the rest of the commit.
    pub(crate) fn delete_range(&self, tombstone: RangeTombstone, deleted: DeletedTotals) {
        let _writer = self.writer();
        self.ranges.add([RangeTombstone { bytes: deleted.bytes, ..tombstone }]);
        self.ranges.deleted().add(deleted.deltas);
    }

    /// Adds a range tombstone that was read from the log, and subtracts its keys from the live keys. Unlike
    /// the writer of a commit, the caller does not know those keys, so this scans the range.
    pub(crate) fn recall_range(&self, tombstone: RangeTombstone) {
        let others = self.range_tombstones();
        let mut deleted = DeletedTotals::default();
        let span = &tombstone.span;
        self.each(span.space, None, span.bounds(), Direction::Forward, &mut |key, _| {
            let Some(newest) = self.newest(span.space, key, span.space.hash(key)) else {
                return ControlFlow::Continue(());
            };
            let is_value = newest.is_readable() && !newest.is_tombstone();
            let is_deleted = is_value && tombstone.deletes(span.space, key, newest.commit_position);
            // A key under another range tombstone has already left the count.
            if is_deleted && !others.hides_from_any(span.space, key, &newest) {
                deleted.note(span.space, key, newest);
            }
            ControlFlow::Continue(())
        });
        let DeletedTotals { deltas, bytes, .. } = deleted;
        let _writer = self.writer();
        self.ranges.add([RangeTombstone { bytes, ..tombstone }]);
        self.apply_deltas(NO_COMMIT, deltas);
    }

    /// Adds the range tombstones of a checkpoint. Its count of live keys already reflects them.
    pub(crate) fn restore_ranges(&self, tombstones: Vec<RangeTombstone>) {
        self.ranges.add(tombstones);
    }

    /// Drops the versions that range tombstones hide from every view, and calls `dropped` for each. Returns
    /// the tombstones that no longer hide anything. No relocation may be in progress. The cost is
    /// proportional to the ranges and to the runs.
    pub(crate) fn sweep_ranges(
        &self,
        oldest_snapshot: View,
        dropped: &mut dyn FnMut(&Extent),
    ) -> BTreeSet<RangeId> {
        let oldest_snapshot = self.raise_oldest_snapshot(oldest_snapshot);
        let is_due = |tombstone: &RangeTombstone| {
            let (commit, _) = tombstone.id;
            commit <= oldest_snapshot.sequence || planted(NewerBug::RangeSweptTooEarly)
        };
        let due = self.range_tombstones().only(|tombstone| !tombstone.is_swept && is_due(tombstone));
        let mut finished = BTreeSet::new();
        if due.is_empty() {
            return finished;
        }
        // The ranges may overlap. `insert` returns only the new parts of a range, so each key is visited
        // once.
        let mut visited = SpanSet::default();
        for tombstone in due.iter() {
            for span in visited.insert(&tombstone.span) {
                self.sweep_range(&span, &due, dropped);
            }
        }
        self.mark_swept(&due);
        for space in [Space::Keys, Space::Named] {
            finished.extend(self.sweep_runs(space, &due));
        }
        finished
    }

    /// Removes the versions that the `swept` tombstones hide from the runs of one space. Then takes the
    /// tombstones of that space out of the list, and returns them.
    fn sweep_runs(&self, space: Space, swept: &RangeTombstoneSet) -> BTreeSet<RangeId> {
        let in_space = swept.iter().filter(|tombstone| tombstone.span.space == space);
        let ids: BTreeSet<RangeId> = in_space.map(|tombstone| tombstone.id).collect();
        if ids.is_empty() {
            return ids;
        }
        let are_all_rewritten =
            self.ordered(space).rewrite(&self.keys_of(space), &self.merge_filter_of(space));
        // A damaged run is never rewritten. It keeps its hidden versions, so the tombstones must stay too.
        // They are marked as swept, so later calls of `sweep_ranges` pass them over.
        if !are_all_rewritten {
            return BTreeSet::new();
        }
        let _writer = self.writer();
        self.ranges.change(|list| list.retain(|tombstone| !ids.contains(&tombstone.id)));
        ids
    }

    /// Notes in the list that the hidden versions of these tombstones have left the hash index. Those
    /// versions were reported as dropped, so the tombstones hold no bytes any more.
    fn mark_swept(&self, swept: &RangeTombstoneSet) {
        let ids = BTreeSet::from_iter(swept.iter().map(|tombstone| tombstone.id));
        let _writer = self.writer();
        self.ranges.change(|list| {
            for tombstone in list.iter_mut().filter(|tombstone| ids.contains(&tombstone.id)) {
                tombstone.is_swept = true;
                tombstone.bytes = 0;
            }
        });
    }

    /// Removes the versions that the `due` tombstones hide in a range from the hash index.
    fn sweep_range(&self, span: &KeySpan, due: &RangeTombstoneSet, dropped: &mut dyn FnMut(&Extent)) {
        let (lower, upper) = span.bounds();
        let mut after: Option<Vec<u8>> = None;
        loop {
            let lower = after.as_deref().map_or(lower, Bound::Excluded);
            let KeySlice { keys, resume_after } = self.first_keys(span.space, (lower, upper));
            let _writer = self.writer();
            for key in &keys {
                let hash = span.space.hash(key);
                let Some(newest) = self.newest(span.space, key, hash) else { continue };
                // Tombstones of single keys wait in the garbage queue.
                if newest.is_tombstone() || !due.hides_from_any(span.space, key, &newest) {
                    continue;
                }
                let was_removed = self.forget(hash, newest.address);
                if was_removed {
                    dropped(&newest.extent());
                }
            }
            let Some(last) = resume_after else { break };
            after = Some(last);
        }
    }

    /// An upper bound on the keys that a sweep of the range tombstones would remove: all records of the runs
    /// that are not live, or 0 if no tombstone waits for its sweep. Reads neither the runs nor the log.
    pub(crate) fn hidden_keys_max(&self) -> u64 {
        let has_unswept = self.range_tombstones().iter().any(|tombstone| !tombstone.is_swept);
        if !has_unswept {
            return 0;
        }
        let records = [Space::Keys, Space::Named].map(|space| self.ordered(space).current_records() as u64);
        records.iter().sum::<u64>().saturating_sub(self.total_len())
    }

    /// The disk bytes hidden by range tombstones that not every view includes.
    pub(super) fn range_deleted_bytes(&self) -> u64 {
        self.range_tombstones().bytes()
    }

    /// The range tombstones that still hide a version, ascending.
    pub(crate) fn range_ids(&self) -> Vec<RangeId> {
        let mut ids = Vec::from_iter(self.range_tombstones().iter().map(|tombstone| tombstone.id));
        ids.sort_unstable();
        ids
    }

    /// Takes the changes to the live keys that [`Index::delete_range`] has noted for the commits that are
    /// being applied.
    pub(super) fn take_range_deltas(&self) -> Deltas {
        std::mem::take(&mut *self.ranges.deleted())
    }
}
