//! Deletes whole ranges, and checks whether ranges that a transaction read have changed.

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
    /// The changes to the index's counts of keys and bytes.
    pub(crate) losses: RefCell<DeletedTotals>,
}

/// The ranges that one commit has deleted. Its later range deletes do not scan them again.
#[derive(Debug, Default)]
pub(super) struct DeletedRanges {
    all: SpanSet,
    /// The ranges that were deleted with a range tombstone. The overlay does not have their keys.
    pub(super) by_tombstone: SpanSet,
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
        let tombstone_keys =
            self.state.log.reserve.range_tombstone_keys(self.state.options.range_tombstone_keys);
        let may_use_tombstone = self.is_alone && RangeKey::fits(&span);
        // A range with fewer keys is deleted key by key.
        let enough = if may_use_tombstone { tombstone_keys } else { usize::MAX };
        let mut keys: Vec<Bytes> = Vec::new();
        let mut size = 0;
        let has_older_rules = self.counting_rules == CountingRules::BesideOlderReplicas;
        let new_parts = self.ranges.get_or_insert_default().all.insert(&span);
        let parts = if has_older_rules { std::slice::from_ref(&span) } else { &new_parts };
        // One key beyond the limit is enough to know that the keys do not fit.
        let overflows = |keys: &[Bytes]| plan.items.len() + keys.len() > self.entries_max;
        let is_readable = self.each_in(parts, |_, entry| {
            // Such a key gets no further entry, so it must not count towards the limit.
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
            let is_enough = keys.len() >= enough || overflows(&keys);
            if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.state.check_readable(is_readable)?;
        // Many small ranges can fill a commit. A tombstone takes no room in it.
        let needs_tombstone = overflows(&keys) && enough < usize::MAX && !has_older_rules;
        if keys.len() >= enough || needs_tombstone {
            drop(keys);
            return self.delete_large_range(plan, span);
        }
        keys.extend(self.puts_between(&span));
        plan.undo_bytes += log_bytes(keys.len() as u64, size);
        for key in keys {
            let hash = space.hash(&key);
            self.delete(plan, ItemKey::Found(space, key), hash);
        }
        Ok(())
    }

    /// Deletes the keys between the bounds with one entry, except those that this commit itself has put: they
    /// are deleted key by key.
    fn delete_large_range(&mut self, plan: &mut Plan<'g>, span: KeySpan) -> Result<()> {
        let space = span.space;
        let keyspace = self.keyspace;
        let mut list = KeyList::default();
        let mut losses = DeletedTotals::default();
        let position = u32::try_from(plan.items.len()).expect("a commit has fewer entries");
        let new_parts = self.ranges.get_or_insert_default().by_tombstone.insert(&span);
        let is_readable = self.each_in(&new_parts, |address, entry| {
            losses.note(space, entry.key, Version::of(address, entry));
            if self.pending(entry).is_none() {
                plan.range_bytes += entry.key.len() as u64;
                list.push(keyspace.strip(entry.key));
            }
            // A single value of the greatest length is allowed.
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
        let key = RangeKey { id: RangeId::default(), span };
        let keys = list.finish(keyspace, position);
        plan.ranges.push(RangeDelete { key, keys, losses: RefCell::new(losses) });
        Ok(())
    }

    /// Visits the published entries of some ranges. Returns `false` if an entry was unreadable.
    fn each_in(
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

    /// The group's change to the key of a published entry.
    fn pending(&self, entry: &Entry<'_>) -> Option<&Pending<'g>> {
        self.overlay.as_ref()?.get(entry.space.subject(entry.key))
    }

    /// The keys of a range that the group has put and not deleted, ascending.
    fn puts_between(&mut self, span: &KeySpan) -> Vec<Bytes> {
        let Some(overlay) = &mut self.overlay else { return Vec::new() };
        overlay.puts_between(span).map(Bytes::copy_from_slice).collect()
    }

    /// Whether an entry that a pinned view sees between the bounds has reached its deadline.
    pub(super) fn has_expired_since(&self, bounds: [Bound<&[u8]>; 2], view: View) -> bool {
        let bounds = bounds.map(|bound| bound.map(<[u8]>::to_vec));
        let span = KeySpan::new(self.keyspace.keys(), self.keyspace.bounds(bounds.into()));
        let mut has_expired = false;
        self.state.index.scan(span.space, span.bounds(), view, Direction::Forward, |address, entry| {
            has_expired =
                Version::of(address, entry).deadline().is_some_and(|deadline| deadline <= self.view.time);
            if has_expired { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        has_expired
    }

    /// The keys of a range that the group has written, ascending.
    fn written_between(&mut self, span: &KeySpan) -> Vec<Bytes> {
        let Some(overlay) = &mut self.overlay else { return Vec::new() };
        overlay.keys_between(span).map(Bytes::copy_from_slice).collect()
    }

    /// Whether a range has as many live keys as the condition says, and none that was written later.
    pub(super) fn range_holds(&mut self, condition: &RangeCondition) -> Result<bool> {
        let span = KeySpan::new(self.keyspace.keys(), self.keyspace.bounds(condition.bounds.clone()));
        let group_keys = self.written_between(&span);
        let mut live = 0;
        let mut holds = true;
        // The log is in commit order, so only the entry with the greatest offset needs a lookup of its commit.
        let mut newest_offset = None;
        let mut newest_key = Vec::new();
        let is_readable = self.each_in(std::slice::from_ref(&span), |_, entry| {
            if group_keys.binary_search_by(|key| (**key).cmp(entry.key)).is_ok() {
                return ControlFlow::Continue(());
            }
            live += 1;
            holds = live <= condition.keys;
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
        let is_old =
            |key: &[u8], found| -> Result<bool> { Ok(self.sequence_of(key, &found)? <= condition.since) };
        for key in &group_keys {
            let key = self.keyspace.strip(key);
            if let Some(found) = self.find_key(key) {
                holds &= is_old(key, found)?;
                live += 1;
            }
        }
        if holds && newest_offset.is_some() {
            let key = self.keyspace.strip(&newest_key);
            let Some(found) = self.find_key(key) else { return Ok(false) };
            holds = is_old(key, found)?;
        }
        Ok(holds && live == condition.keys)
    }

    /// Whether a row that a transaction read has reached its deadline. The rows must be unchanged.
    pub(super) fn has_expired(&self, reads: &Validation) -> bool {
        let view = reads.snapshot.pinned.view;
        let index = &self.state.index;
        if !index.may_have_expired(self.keyspace, view.time, self.view.time) {
            return false;
        }
        let is_expired = |key: &[u8]| {
            let found =
                index.find(self.keyspace.keys(), &self.keyspace.full(key), self.keyspace.hash(key), view);
            found.and_then(|version| version.deadline()).is_some_and(|deadline| deadline <= self.view.time)
        };
        reads.keys.iter().any(is_expired)
            || reads.ranges.iter().any(|(lower, upper)| {
                self.has_expired_since([lower, upper].map(|bound| bound.as_ref().map(Vec::as_slice)), view)
            })
    }

    /// Whether nothing that a transaction read has changed.
    pub(super) fn is_unchanged(&mut self, reads: &Validation) -> bool {
        let view = reads.snapshot.pinned.view;
        // Without a commit since the snapshot, a transaction of any size needs no check.
        if self.last_sequence == view.sequence {
            return true;
        }
        let index = &self.state.index;
        let keyspace = self.keyspace;
        let space = self.keyspace.keys();
        let is_same = |key: &[u8]| {
            let full = keyspace.full(key);
            self.overlay.as_ref().is_none_or(|overlay| overlay.get(space.subject(&full)).is_none())
                && index.is_unchanged(space, &full, keyspace.hash(key), view)
        };
        if !reads.keys.iter().all(is_same) {
            return false;
        }
        let is_same_range = |bounds: &Bounds| {
            let span = KeySpan::new(space, keyspace.bounds(bounds.clone()));
            self.overlay.as_mut().is_none_or(|overlay| overlay.keys_between(&span).next().is_none())
                && index.is_unchanged_between(space, span.bounds(), view)
        };
        planted(Bug::PhantomMissed) || reads.ranges.iter().all(is_same_range)
    }
}
