//! Deletes whole ranges, and checks whether ranges that a transaction read have changed.

use std::cell::RefCell;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::{Evaluation, Plan};
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::limits::{BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX};
use crate::format::range::{KeyList, KeySpan, RangeId, RangeKey};
use crate::index::{DeletedTotals, Direction, Entry, Version};
use crate::planted::{Bug, planted};
use crate::write::batch::{RangeCondition, Reads};
use crate::write::item::ItemKey;

/// A range that is deleted with one entry.
#[derive(Debug)]
pub(crate) struct RangeDelete {
    /// The key of that entry, which contains the bounds of the range.
    pub(crate) key: RangeKey,
    /// The encoded list of the deleted keys.
    pub(super) keys: Vec<u8>,
    /// The changes to the index's counts of keys and bytes.
    pub(crate) losses: RefCell<DeletedTotals>,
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
        // Smaller ranges are deleted key by key.
        let enough = match self.state.options.range_tombstone_keys {
            keys if self.is_alone && RangeKey::fits(&span) => keys,
            _ => usize::MAX,
        };
        let mut keys: Vec<Bytes> = Vec::new();
        let is_readable = self.each_between(&span, |_, entry| {
            keys.push(Bytes::copy_from_slice(entry.key));
            // One key beyond the limit is enough to refuse the batch.
            let is_enough = keys.len() >= enough || plan.items.len() + keys.len() > BATCH_OPERATIONS_MAX;
            if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.check_readable(is_readable)?;
        if keys.len() >= enough {
            drop(keys);
            return self.delete_large_range(plan, span);
        }
        let held = keys.len();
        keys.extend(self.own_between(&span));
        // The group's own keys come from a hash map. Sorting them makes the log the same in every run.
        keys[held..].sort_unstable();
        for key in keys {
            let hash = space.hash(&key);
            self.delete(plan, ItemKey::Found(space, key), hash);
        }
        Ok(())
    }

    /// Deletes the keys between the bounds with one entry, except those that this commit itself has put: they
    /// are deleted key by key.
    fn delete_large_range(&mut self, plan: &mut Plan<'g>, span: KeySpan) -> Result<()> {
        let (space, keyspace) = (span.space, self.keyspace);
        let (mut list, mut losses) = (KeyList::default(), DeletedTotals::default());
        let position = u32::try_from(plan.items.len()).expect("a commit has fewer entries");
        let mut own: Vec<Bytes> = self.own_between(&span).collect();
        own.sort_unstable();
        let is_readable = self.each_between(&span, |address, entry| {
            losses.note(space, entry.key, Version::of(address, entry));
            if own.binary_search_by(|own| (**own).cmp(entry.key)).is_err() {
                plan.range_bytes += entry.key.len() as u64;
                list.push(keyspace.strip(entry.key));
            }
            // A single value of the greatest length is allowed.
            if list.bytes() > BATCH_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.check_readable(is_readable)?;
        if list.bytes() > BATCH_BYTES_MAX {
            let text = format!(
                "the keys that the range deletes take {} bytes or more, and the limit is {BATCH_BYTES_MAX}; nothing was written",
                list.bytes()
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        for key in own {
            let hash = space.hash(&key);
            self.delete(plan, ItemKey::Found(space, key), hash);
        }
        plan.deleted += list.count();
        plan.range_keys += list.count();
        if self.counts_keys {
            *self.added.entry(keyspace).or_default() -= list.count().cast_signed();
        }
        self.ranges.push(span.clone());
        let key = RangeKey { id: RangeId::default(), span };
        let keys = list.finish(keyspace, position);
        plan.ranges.push(RangeDelete { key, keys, losses: RefCell::new(losses) });
        Ok(())
    }

    /// Visits the published entries of a range that this commit has not deleted with another range. Returns
    /// `false` if an entry was unreadable.
    fn each_between(
        &self,
        span: &KeySpan,
        mut visit: impl FnMut(Address, &Entry<'_>) -> ControlFlow<()>,
    ) -> bool {
        let mut is_readable = true;
        self.state.index.scan(span.space, span.bounds(), self.view, Direction::Forward, |address, entry| {
            if entry.is_damaged {
                is_readable = false;
                return ControlFlow::Break(());
            }
            if self.ranges.iter().any(|range| range.holds(entry.space, entry.key)) {
                return ControlFlow::Continue(());
            }
            visit(address, entry)
        });
        is_readable
    }

    fn check_readable(&self, is_readable: bool) -> Result<()> {
        if is_readable {
            return Ok(());
        }
        let text = format!(
            "{} has an entry in the range whose key cannot be read any more, so the keys of the range are not known",
            self.state.dir.display()
        );
        Err(Error::new(ErrorKind::Damaged, text))
    }

    /// The keys of a range that the group has written.
    fn own_between<'e>(&'e self, span: &'e KeySpan) -> impl Iterator<Item = Bytes> + 'e {
        let (lower, upper) = span.bounds();
        self.overlay.keys_between(span.space, lower, upper).map(Bytes::copy_from_slice)
    }

    /// Whether a range has as many live keys as the condition says, and none that was written later.
    pub(super) fn range_holds(&self, condition: &RangeCondition) -> Result<bool> {
        let span = KeySpan::new(self.keyspace.keys(), self.keyspace.bounds(condition.bounds.clone()));
        let mut keys: Vec<Bytes> = self.own_between(&span).collect();
        // Each key of the group is listed at most twice, and may be dead.
        let enough = condition.keys.saturating_add(2 * keys.len() as u64);
        let is_readable = self.each_between(&span, |_, entry| {
            keys.push(Bytes::copy_from_slice(entry.key));
            if keys.len() as u64 > enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.check_readable(is_readable)?;
        keys.sort_unstable();
        keys.dedup();
        let mut live = 0;
        for key in keys.iter().map(|key| self.keyspace.strip(key)) {
            let Some(found) = self.find_key(key) else { continue };
            if self.sequence_of(key, &found)? > condition.since {
                return Ok(false);
            }
            live += 1;
        }
        Ok(live == condition.keys)
    }

    /// Whether nothing that a transaction read has changed.
    pub(super) fn is_unchanged(&self, reads: &Reads) -> bool {
        let index = &self.state.index;
        let (keyspace, space) = (self.keyspace, self.keyspace.keys());
        let is_same = |key: &Vec<u8>| {
            let full = keyspace.full(key);
            self.overlay.get(space.subject(&full)).is_none()
                && index.is_unchanged(space, &full, keyspace.hash(key), reads.view)
        };
        reads.keys.iter().all(is_same)
            && (planted(Bug::PhantomMissed)
                || reads.ranges.iter().all(|bounds| {
                    let (lower, upper) = keyspace.bounds(bounds.clone());
                    let (lower, upper) =
                        (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
                    self.overlay.keys_between(space, lower, upper).next().is_none()
                        && index.is_unchanged_between(space, (lower, upper), reads.view)
                }))
    }
}
