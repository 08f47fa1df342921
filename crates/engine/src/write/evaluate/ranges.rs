//! Evaluates everything about ranges of keys: range deletes, conditions on a range, and the reads of a
//! transaction.
//!
//! [`Evaluation::delete_range`] deletes a range in one of two ways:
//!
//! - A small range gets one tombstone for each key.
//! - A large range gets one range tombstone. The commit also writes a compact list of these keys, for the
//!   batch log and for watches.
//!
//! A transaction and a condition have these checks:
//!
//! | method | asks |
//! | --- | --- |
//! | `range_holds` | Has a range the given number of keys, none newer than a sequence? It needs no snapshot. |
//! | `is_unchanged` | Has no commit written what a transaction read, since its snapshot? |
//! | `has_expired` | Has a key that it read expired since? An expiry is no commit. |
//! | `has_expired_since` | The same for one range. It also serves the deletes of a transaction. |
//!
//! The group leader evaluates a whole group before it publishes any of its commits. So the methods here
//! combine two sources: the index has the published entries, and the overlay has the changes of the group so
//! far. Both hold full keys.

use std::cell::RefCell;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::{Evaluation, Plan};
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::keyspace::Bounds;
use crate::format::limits::BATCH_BYTES_MAX;
use crate::format::range::{KeyList, KeySpan, RangeId, RangeKey};
use crate::index::{CommitPosition, DeletedTotals, Direction, Entry, SpanSet, Version, View};
use crate::planted::{Bug, planted};
use crate::state::undo::log_bytes;
use crate::write::batch::{CountingRules, RangeCondition, Validation};
use crate::write::item::ItemKey;
use crate::write::overlay::Pending;

/// A range that is deleted with one entry.
#[derive(Debug)]
pub(crate) struct RangeDelete {
    /// The key of the range tombstone, which contains the bounds of the range.
    pub(crate) key: RangeKey,
    /// The encoded list of the deleted keys.
    pub(super) keys: Vec<u8>,
    /// The changes to the index's counts of keys and bytes. The group leader takes them out of the cell when
    /// it publishes the commit, through a shared reference to the plan.
    pub(crate) losses: RefCell<DeletedTotals>,
}

/// The ranges that one commit has deleted. Its later range deletes do not scan them again.
#[derive(Debug, Default)]
pub(super) struct DeletedRanges {
    /// All ranges, in whichever way they were deleted.
    all: SpanSet,
    /// The ranges that were deleted with a range tombstone. The overlay does not have their keys.
    pub(super) by_tombstone: SpanSet,
}

/// The published keys that the scan of a range delete has found.
struct FoundKeys {
    keys: Vec<Bytes>,
    /// The total size of their entries, as a size bound counts it.
    size: u64,
}

impl<'g> Evaluation<'g> {
    /// Deletes all keys between the bounds: those in the store, and those that the group has put so far.
    pub(super) fn delete_range(
        &mut self,
        plan: &mut Plan<'g>,
        (lower, upper): (Bound<&[u8]>, Bound<&[u8]>),
    ) -> Result<()> {
        let space = self.keyspace.keys();
        let owned = |bound: Bound<&[u8]>| bound.map(<[u8]>::to_vec);
        let span = KeySpan::new(space, self.keyspace.bounds((owned(lower), owned(upper))));

        // A range with at least this many keys gets a range tombstone, if it may have one.
        let tombstone_threshold =
            self.state.log.reserve.range_tombstone_keys(self.state.options.range_tombstone_keys);
        // Only a commit that is alone in its group may write a range tombstone, and the key of the tombstone
        // must hold both bounds.
        let may_use_tombstone = self.is_alone && RangeKey::fits(&span);
        let threshold = if may_use_tombstone { tombstone_threshold } else { usize::MAX };
        let found = self.find_keys_to_delete(plan, &span, threshold)?;

        // Many small ranges can fill a commit. The keys under a range tombstone take no entries in it.
        let overflows_commit = plan.items.len() + found.keys.len() > self.entries_max;
        // `usize::MAX` means that no tombstone is allowed. Without one, the caller refuses a commit that
        // overflows.
        let tombstone_avoids_overflow = overflows_commit && threshold < usize::MAX && !self.has_older_rules();
        if found.keys.len() >= threshold || tombstone_avoids_overflow {
            // The scan has stopped early, so `found` may lack keys. The tombstone needs a scan of its own.
            drop(found);
            return self.delete_with_range_tombstone(plan, span);
        }

        let FoundKeys { mut keys, size } = found;
        // A published key that the group has put again is now listed twice. Its second delete finds it
        // deleted, and adds nothing.
        keys.extend(self.puts_between(&span));
        plan.undo_bytes += log_bytes(keys.len() as u64, size);
        for key in keys {
            let hash = space.hash(&key);
            self.delete(plan, ItemKey::Found(space, key), hash);
        }
        Ok(())
    }

    /// Whether the batch must count its keys as replicas of version 0.1.2 do, so that all replicas refuse the
    /// same commits. That version scans each range in full, and counts a key again that was deleted by
    /// itself.
    fn has_older_rules(&self) -> bool {
        self.counting_rules == CountingRules::BesideOlderReplicas
    }

    /// Records `span` as deleted, and collects the published keys in it that need a tombstone. Stops at
    /// `keys_max` keys, or at the first key that does not fit into the commit.
    fn find_keys_to_delete(&mut self, plan: &Plan<'g>, span: &KeySpan, keys_max: usize) -> Result<FoundKeys> {
        let has_older_rules = self.has_older_rules();
        // `insert` returns the parts of `span` that no earlier range of this commit covers.
        let new_parts = self.ranges.get_or_insert_default().all.insert(span);
        let parts = if has_older_rules { std::slice::from_ref(span) } else { &new_parts };
        let mut keys: Vec<Bytes> = Vec::new();
        let mut size = 0;
        let is_readable = self.scan_published(parts, |_, entry| {
            // A key that is already deleted gets no further entry, so it must not count towards the limit.
            let is_deleted = if has_older_rules {
                self.ranges.as_ref().is_some_and(|ranges| ranges.by_tombstone.holds(entry.space, entry.key))
            } else {
                matches!(self.pending(entry), Some(Pending::Deleted))
            };
            if is_deleted {
                return ControlFlow::Continue(());
            }
            keys.push(Bytes::copy_from_slice(entry.key));
            size += entry.size();
            let is_done = keys.len() >= keys_max || plan.items.len() + keys.len() > self.entries_max;
            if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.state.check_readable(is_readable)?;
        Ok(FoundKeys { keys, size })
    }

    /// Deletes the keys of `span` with one range tombstone. The keys that this commit itself has put are
    /// deleted one by one.
    fn delete_with_range_tombstone(&mut self, plan: &mut Plan<'g>, span: KeySpan) -> Result<()> {
        let space = span.space;
        let keyspace = self.keyspace;
        let mut list = KeyList::default();
        let mut losses = DeletedTotals::default();
        // The list records how many entries of the commit precede the delete.
        let position = u32::try_from(plan.items.len()).expect("a commit has fewer entries");
        // Lists the published keys that no earlier range tombstone of this commit covers.
        let new_parts = self.ranges.get_or_insert_default().by_tombstone.insert(&span);
        let is_readable = self.scan_published(&new_parts, |address, entry| {
            losses.note(space, entry.key, Version::of(address, entry));
            // A key that this commit has changed gets a tombstone of its own, so the list leaves it out.
            if self.pending(entry).is_none() {
                plan.range_bytes += entry.key.len() as u64;
                list.push(keyspace.strip(entry.key));
            }
            // The list becomes the value of one entry, so its length is limited.
            if list.bytes() > BATCH_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.state.check_readable(is_readable)?;
        if list.bytes() > BATCH_BYTES_MAX {
            let text = format!(
                "the keys that the range deletes take {} bytes or more, and the limit is {BATCH_BYTES_MAX}; nothing was written",
                list.bytes()
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }

        for key in self.puts_between(&span) {
            let hash = space.hash(&key);
            self.delete(plan, ItemKey::Found(space, key), hash);
        }

        plan.deleted += list.count();
        plan.undo_bytes += log_bytes(list.count(), losses.size);
        plan.range_keys += list.count();
        if self.counts_keys {
            self.count_added(keyspace, -list.count().cast_signed());
        }
        // The id contains the sequence of the commit, so it is filled in when the system entries are added.
        let key = RangeKey { id: RangeId::default(), span };
        let keys = list.finish(keyspace, position);
        plan.ranges.push(RangeDelete { key, keys, losses: RefCell::new(losses) });
        Ok(())
    }

    /// Visits the published entries of `spans` until `visit` breaks. Returns `false` if the scan has stopped
    /// at a damaged entry.
    fn scan_published(
        &self,
        spans: &[KeySpan],
        mut visit: impl FnMut(Address, &Entry<'_>) -> ControlFlow<()>,
    ) -> bool {
        let mut is_readable = true;
        let mut flow = ControlFlow::Continue(());
        for span in spans {
            self.state.index.scan(
                span.space,
                span.bounds(),
                self.view,
                Direction::Forward,
                |address, entry| {
                    is_readable = !entry.is_damaged;
                    flow = if is_readable { visit(address, entry) } else { ControlFlow::Break(()) };
                    flow
                },
            );
            if flow.is_break() {
                break;
            }
        }
        is_readable
    }

    /// The group's change to the key of a published entry; `None` if the group has not written the key.
    fn pending(&self, entry: &Entry<'_>) -> Option<&Pending<'g>> {
        self.overlay.as_ref()?.get(entry.space.subject(entry.key))
    }

    /// The keys of a range that the group has put and not deleted, ascending.
    fn puts_between(&mut self, span: &KeySpan) -> Vec<Bytes> {
        let Some(overlay) = &mut self.overlay else { return Vec::new() };
        overlay.puts_between(span).map(Bytes::copy_from_slice).collect()
    }

    /// Whether an entry that the pinned `view` sees between the bounds has expired by the time of the commit.
    pub(super) fn has_expired_since(&self, bounds: [Bound<&[u8]>; 2], view: View) -> bool {
        let [lower, upper] = bounds.map(|bound| bound.map(<[u8]>::to_vec));
        let span = KeySpan::new(self.keyspace.keys(), self.keyspace.bounds((lower, upper)));
        let mut has_expired = false;
        self.state.index.scan(span.space, span.bounds(), view, Direction::Forward, |address, entry| {
            has_expired =
                Version::of(address, entry).deadline().is_some_and(|deadline| deadline <= self.view.time);
            if has_expired { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        has_expired
    }

    /// The keys of a range that the group has put or deleted, ascending.
    fn written_between(&mut self, span: &KeySpan) -> Vec<Bytes> {
        let Some(overlay) = &mut self.overlay else { return Vec::new() };
        overlay.keys_between(span).map(Bytes::copy_from_slice).collect()
    }

    /// Whether a range has exactly `condition.keys` live keys, and no commit after `condition.since` has
    /// written one of them.
    pub(super) fn range_holds(&mut self, condition: &RangeCondition) -> Result<bool> {
        let span = KeySpan::new(self.keyspace.keys(), self.keyspace.bounds(condition.bounds.clone()));
        let group_keys = self.written_between(&span);
        let mut live_count = 0;
        let mut holds = true;

        // First, the published keys that the group has not written. An entry that compaction has moved
        // carries its sequence. Any other entry has only its offset in the log, and finding its sequence
        // costs a read. The log is in commit order, so only the entry with the greatest offset needs that
        // read.
        let mut newest_offset = None;
        let mut newest_key = Vec::new();
        let is_readable = self.scan_published(std::slice::from_ref(&span), |_, entry| {
            let is_written_by_group = group_keys.binary_search_by(|key| (**key).cmp(entry.key)).is_ok();
            if is_written_by_group {
                return ControlFlow::Continue(());
            }
            live_count += 1;
            holds = live_count <= condition.keys;
            match entry.commit_position {
                CommitPosition::Sequence(sequence) => holds &= sequence <= condition.since,
                CommitPosition::Offset(offset) if Some(offset) > newest_offset => {
                    newest_offset = Some(offset);
                    entry.key.clone_into(&mut newest_key);
                }
                CommitPosition::Offset(_) => {}
            }
            if holds { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        self.state.check_readable(is_readable)?;

        // Second, the keys that the group has written.
        for full_key in &group_keys {
            let key = self.keyspace.strip(full_key);
            if let Some(found) = self.find_key(key) {
                holds &= self.sequence_of(key, &found)? <= condition.since;
                live_count += 1;
            }
        }

        // Last, the published entry with the greatest offset.
        if holds && newest_offset.is_some() {
            let key = self.keyspace.strip(&newest_key);
            let Some(found) = self.find_key(key) else { return Ok(false) };
            holds = self.sequence_of(key, &found)? <= condition.since;
        }
        Ok(holds && live_count == condition.keys)
    }

    /// Whether a key that a transaction read has expired since its snapshot. The deadlines come from the
    /// snapshot, so the caller must have checked that the keys are unchanged.
    pub(super) fn has_expired(&self, reads: &Validation) -> bool {
        let snapshot_view = reads.snapshot.pinned.view;
        let index = &self.state.index;
        if !index.may_have_expired(self.keyspace, snapshot_view.time, self.view.time) {
            return false;
        }
        let is_expired = |key: &[u8]| {
            let full_key = self.keyspace.full(key);
            let found = index.find(self.keyspace.keys(), &full_key, self.keyspace.hash(key), snapshot_view);
            found.and_then(|version| version.deadline()).is_some_and(|deadline| deadline <= self.view.time)
        };
        if reads.keys.iter().any(is_expired) {
            return true;
        }
        reads.ranges.iter().any(|(lower, upper)| {
            let bounds = [lower, upper].map(|bound| bound.as_ref().map(Vec::as_slice));
            self.has_expired_since(bounds, snapshot_view)
        })
    }

    /// Whether the keys and ranges that a transaction read are unchanged since its snapshot. Neither a
    /// published commit nor an earlier commit of the group may have written them.
    pub(super) fn is_unchanged(&mut self, reads: &Validation) -> bool {
        let snapshot_view = reads.snapshot.pinned.view;
        // Without a commit since the snapshot, a transaction of any size needs no check.
        if self.last_sequence == snapshot_view.sequence {
            return true;
        }
        let index = &self.state.index;
        let keyspace = self.keyspace;
        let space = self.keyspace.keys();
        let is_same_key = |key: &[u8]| {
            let full_key = keyspace.full(key);
            let is_written_by_group =
                self.overlay.as_ref().is_some_and(|overlay| overlay.get(space.subject(&full_key)).is_some());
            !is_written_by_group && index.is_unchanged(space, &full_key, keyspace.hash(key), snapshot_view)
        };
        if !reads.keys.iter().all(is_same_key) {
            return false;
        }
        let is_same_range = |bounds: &Bounds| {
            let span = KeySpan::new(space, keyspace.bounds(bounds.clone()));
            let is_written_by_group =
                self.overlay.as_mut().is_some_and(|overlay| overlay.keys_between(&span).next().is_some());
            !is_written_by_group && index.is_unchanged_between(space, span.bounds(), snapshot_view)
        };
        // A planted bug is a deliberate fault for tests. In an ordinary build, `planted` is false.
        planted(Bug::PhantomMissed) || reads.ranges.iter().all(is_same_range)
    }
}
