//! Sweeps: remove the keys of a dropped namespace, and the keys that a range tombstone hides.
//!
//! Invariants:
//! - A namespace is swept only when every view includes the commit that dropped it, so no caller uses its
//!   keys. The sweep removes the newest version of each key, and the garbage queue frees the others.
//! - A range tombstone enters the list before its commit is published. When every view includes that commit,
//!   the hidden versions leave the hash index, and then the runs. Finally the tombstone leaves the list.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use super::entries::Entries;
use super::expiry::Deltas;
use super::gc::{DeletedTotals, RangeTombstone, RangeTombstoneSet, SpanSet};
use super::ordered::Direction;
use super::state::Index;
use super::version::{Extent, Version, View};
use crate::format::keyspace::Keyspace;
use crate::format::range::{KeySpan, RangeId};
use crate::format::space::Space;
use crate::numbers::Sequence;
use crate::planted::{NewerBug, planted};

/// The number of keys that are swept under one hold of the lock.
const SLICE: usize = 256;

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
                let mut keys: Vec<Vec<u8>> = Vec::new();
                self.each(space, None, bounds, Direction::Forward, &mut |key, _| {
                    keys.push(key.to_vec());
                    let is_enough = keys.len() >= SLICE && !key.is_empty();
                    if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                });
                self.sweep_keys(keyspace, space, &keys, dropped);
                match keys.last() {
                    Some(last) if keys.len() >= SLICE && !last.is_empty() => {
                        lower = Bound::Excluded(last.clone())
                    }
                    _ => break,
                }
            }
        }
        self.raise_oldest_snapshot(oldest_snapshot);
        self.live_keys().counts.remove(keyspace);
        self.live_keys().sizes.remove(keyspace);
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
            // A tombstone waits in the queue, and an unreadable entry may belong to another key.
            if !newest.is_readable() || newest.is_tombstone() {
                continue;
            }
            let was_removed = self.forget(hash, newest.address);
            if was_removed {
                dropped(&newest.extent());
                // A key in a deleted range has already left the count.
                let counted = if ranges.hides_from_any(space, key, &newest) { None } else { Some(newest) };
                deltas.replace(keyspace, hash, counted, None);
            }
        }
        self.apply_deltas(Sequence(0), deltas);
    }

    /// The current range tombstones. Take them before looking up the versions to check against them.
    #[inline]
    pub(crate) fn range_tombstones(&self) -> RangeTombstoneSet {
        self.ranges.now()
    }

    /// Adds the range tombstone of a commit, with the totals that it deletes. The caller must call
    /// [`Index::apply`] next, which counts them together with the rest of the commit.
    pub(crate) fn delete_range(&self, tombstone: RangeTombstone, deleted: DeletedTotals) {
        let _writer = self.writer();
        self.ranges.add([RangeTombstone { bytes: deleted.bytes, ..tombstone }]);
        self.ranges.deleted().add(deleted.deltas);
    }

    /// Adds a range tombstone from the log, and subtracts its keys from the live keys. Scans the range.
    pub(crate) fn recall_range(&self, tombstone: RangeTombstone) {
        let others = self.range_tombstones();
        let mut deleted = DeletedTotals::default();
        let span = &tombstone.span;
        self.each(span.space, None, span.bounds(), Direction::Forward, &mut |key, _| {
            let newest = self.newest(span.space, key, span.space.hash(key));
            let is_lost = |newest: &Version| {
                newest.is_readable()
                    && !newest.is_tombstone()
                    && tombstone.deletes(span.space, key, newest.commit_position)
                    && !others.hides_from_any(span.space, key, newest)
            };
            if let Some(newest) = newest.filter(is_lost) {
                deleted.note(span.space, key, newest);
            }
            ControlFlow::Continue(())
        });
        let DeletedTotals { deltas, bytes, .. } = deleted;
        let _writer = self.writer();
        self.ranges.add([RangeTombstone { bytes, ..tombstone }]);
        self.apply_deltas(Sequence(0), deltas);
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
        let is_due = |one: &RangeTombstone| {
            one.id.0 <= oldest_snapshot.sequence || planted(NewerBug::RangeSweptTooEarly)
        };
        let due = self.range_tombstones().only(|one| !one.is_swept && is_due(one));
        let mut over = BTreeSet::new();
        if due.is_empty() {
            return over;
        }
        let mut visited = SpanSet::default();
        for tombstone in due.iter() {
            for span in visited.insert(&tombstone.span) {
                self.sweep_range(&span, &due, dropped);
            }
        }
        self.mark_swept(&due);
        for space in [Space::Keys, Space::Named] {
            let of_space: BTreeSet<RangeId> =
                due.iter().filter(|one| one.span.space == space).map(|one| one.id).collect();
            if of_space.is_empty() {
                continue;
            }
            let is_whole = self.ordered(space).rewrite(&self.keys_of(space), &self.merge_filter_of(space));
            // A damaged run is never rewritten, so it keeps its hidden versions.
            if is_whole {
                let _writer = self.writer();
                self.ranges.change(|list| list.retain(|one| !of_space.contains(&one.id)));
                over.extend(of_space);
            }
        }
        over
    }

    fn mark_swept(&self, swept: &RangeTombstoneSet) {
        let ids = BTreeSet::from_iter(swept.iter().map(|one| one.id));
        let _writer = self.writer();
        self.ranges.change(|list| {
            for tombstone in list.iter_mut().filter(|one| ids.contains(&one.id)) {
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
            let mut keys = Vec::new();
            let mut is_end = true;
            self.each(span.space, None, (lower, upper), Direction::Forward, &mut |key, _| {
                keys.push(key.to_vec());
                // An unreadable key appears as "", and the scan could not resume after it.
                is_end = keys.len() < SLICE || key.is_empty();
                if is_end { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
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
            if is_end {
                break;
            }
            after = keys.pop();
        }
    }

    /// The disk bytes hidden by range tombstones that not every view includes.
    pub(super) fn range_deleted_bytes(&self) -> u64 {
        self.range_tombstones().bytes()
    }

    /// The range tombstones that still hide a version, ascending.
    pub(crate) fn range_ids(&self) -> Vec<RangeId> {
        let mut ids = Vec::from_iter(self.range_tombstones().iter().map(|one| one.id));
        ids.sort_unstable();
        ids
    }

    /// Takes the deltas of the range tombstones in the commits that are being applied.
    pub(super) fn take_range_deltas(&self) -> Deltas {
        std::mem::take(&mut *self.ranges.deleted())
    }
}
