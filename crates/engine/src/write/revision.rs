//! Determines the key revision of each entry of a group: which version of its key it is.
//!
//! Invariant: a value continues the count of the newest entry of its key that its commit finds, possibly in
//! the same group or the same commit. If that entry is a tombstone or has expired, the key is new. So
//! key revisions follow from the log alone, and not from the way in which commits were grouped.

use super::evaluate::Plan;
use super::item::{Item, ItemValue};
use crate::env::large_vec;
use crate::format::entry::KeyRevision;
use crate::index::{Entries, Index, IndexKey, PreviousVersion};
use crate::numbers::{Sequence, Timestamp};
use crate::planted::{Bug, planted};

/// An entry of a group with its commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupEntry<'p> {
    item: &'p Item<'p>,
    sequence: Sequence,
    time: Timestamp,
}

impl<'p> GroupEntry<'p> {
    /// The entries of one written commit.
    pub(super) fn of(plan: &'p Plan<'_>) -> impl Iterator<Item = Self> {
        let (sequence, time) = (plan.sequence.unwrap_or_default(), plan.time);
        plan.items.iter().map(move |item| Self { item, sequence, time })
    }

    fn is_value(&self) -> bool {
        !matches!(self.item.value, ItemValue::Tombstone) && !self.item.key.is_system()
    }

    /// Whether a commit at `time` sees the entry.
    fn is_found_at(&self, time: Timestamp) -> bool {
        self.is_value() && self.item.deadline.is_none_or(|deadline| deadline > time)
    }
}

/// The key revisions of the entries of a group; `None` for the first version of a key and for a tombstone.
/// `before` has the version of each key in the index before the group.
pub(super) fn revisions<'p, E: Entries>(
    index: &Index<E>,
    entries: impl Iterator<Item = GroupEntry<'p>>,
    before: &[Option<PreviousVersion>],
    has_distinct_keys: bool,
) -> Vec<Option<KeyRevision>> {
    let repeatable = if has_distinct_keys { 0 } else { before.len() };
    let mut group: Vec<GroupEntry<'_>> = large_vec(repeatable);
    let mut last_entries = LastEntries::of(repeatable);
    let mut revisions: Vec<Option<KeyRevision>> = large_vec(before.len());
    let reader = index.one_shot_reader();
    for (number, entry) in entries.enumerate() {
        if !has_distinct_keys {
            group.push(entry);
        }
        let name = entry.item.name();
        let IndexKey { space, key, hash } = name;
        let is_same = |other: usize| {
            let other = group[other].item.name();
            other.space == space && other.key == key
        };
        let earlier =
            last_entries.replace(hash, number, is_same).filter(|_| !planted(Bug::CountFromBeforeTheGroup));
        revisions.push(match (earlier, &before[number]) {
            _ if !entry.is_value() => None,
            (Some(earlier), _) => {
                let of = &group[earlier];
                let revision = || revisions[earlier].unwrap_or_else(|| KeyRevision::first(of.sequence));
                of.is_found_at(entry.time).then(|| revision().next())
            }
            (None, Some(before)) if before.version.is_live_at(entry.time) => {
                Some(index.revision(&name, before, &reader).next())
            }
            (None, _) => None,
        });
    }
    revisions
}

/// The last entry of each key in the group, in a hash table with open addressing that is at most a quarter
/// full.
struct LastEntries {
    /// The number of each entry and the upper bits of its hash; [`Self::NONE`] in a free slot.
    slots: Vec<(u32, u32)>,
}

impl LastEntries {
    const NONE: u32 = u32::MAX;

    /// A table for a group of `count` entries. A single entry needs no table.
    fn of(count: usize) -> Self {
        let slots = if count < 2 { 0 } else { (4 * count).next_power_of_two() };
        Self { slots: vec![(Self::NONE, 0); slots] }
    }

    /// Inserts the entry `number`. Returns the earlier entry of the same key, if there is one.
    fn replace(&mut self, hash: u64, number: usize, is_same: impl Fn(usize) -> bool) -> Option<usize> {
        let mask = self.slots.len().checked_sub(1)?;
        let upper = u32::try_from(hash >> 32).expect("32 bits are left");
        let mut at = usize::try_from(hash & mask as u64).expect("below the number of places");
        loop {
            let (other, bits) = self.slots[at];
            let earlier = usize::try_from(other).ok().filter(|_| other != Self::NONE);
            if earlier.is_none_or(|earlier| bits == upper && is_same(earlier)) {
                self.slots[at] = (u32::try_from(number).expect("a group has fewer entries"), upper);
                return earlier;
            }
            at = (at + 1) & mask;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LastEntries;

    #[test]
    fn the_last_entry_of_a_key_is_found_whatever_else_has_its_hash() {
        // Hashes that are equal in all bits, only in the slot, only in the upper bits, or not at all.
        let hashes = [7, 7, 7 | 1 << 40, 7 | 1 << 41, 8, 8 | 1 << 40, 0, u64::MAX];
        let keys: Vec<(u64, u32)> =
            (0..64).map(|n| (hashes[n % hashes.len()], u32::try_from(n / 16).unwrap())).collect();
        let mut last_entries = LastEntries::of(keys.len());
        for (number, (hash, _)) in keys.iter().enumerate() {
            let expected = (0..number).rev().find(|&earlier| keys[earlier] == keys[number]);
            let is_same = |other: usize| keys[other] == keys[number];
            assert_eq!(last_entries.replace(*hash, number, is_same), expected, "entry {number}");
        }
    }

    #[test]
    fn a_single_entry_has_no_earlier_one() {
        assert_eq!(LastEntries::of(1).replace(5, 0, |_| panic!("there is nothing to compare with")), None);
    }
}
