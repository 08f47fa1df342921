//! Determines the key revision of each entry of a group: which version of its key it is.
//!
//! Invariant: a value continues the count of the newest entry of its key that its commit finds, possibly in
//! the same group or the same commit. If that entry is a tombstone or has expired, the key is new. So
//! key revisions follow from the log alone, and not from the way in which commits were grouped.

use crate::env::large_vec;
use crate::format::entry::KeyRevision;
use crate::index::{Change, IndexKey};
use crate::planted::{Bug, planted};
use crate::write::evaluate::Plan;
use crate::write::item::{Item, ItemValue};

/// The key revisions of a group so far.
pub(super) struct Revisions {
    last_entries: LastEntries,
    /// One for each entry, unless no key can come twice.
    earlier: Vec<KeyRevision>,
}

impl Revisions {
    /// For a group of `count` entries.
    pub(super) fn new(count: usize, has_distinct_keys: bool) -> Self {
        let repeatable = if has_distinct_keys || count < 2 { 0 } else { count };
        Self { last_entries: LastEntries::of(repeatable), earlier: large_vec(repeatable) }
    }

    /// The key revision of the item after `group`; `None` for the first version of a key and for a tombstone.
    /// `stored` returns the revision of the key's live version before the group.
    #[inline]
    pub(super) fn next(
        &mut self,
        item: &Item<'_>,
        plan: &Plan<'_>,
        group: &[Change<'_>],
        stored: impl FnOnce() -> Option<KeyRevision>,
    ) -> Option<KeyRevision> {
        let is_same = |other: usize| {
            let IndexKey { space, key, .. } = item.name();
            group[other].space == space && group[other].key == key
        };
        let earlier = self.last_entries.replace(item.hash, group.len(), is_same);
        let previous = match earlier.filter(|_| !planted(Bug::CountFromBeforeTheGroup)) {
            _ if matches!(item.value, ItemValue::Tombstone) || item.key.is_system() => None,
            Some(at) => group[at].version.is_live_at(plan.time).then(|| self.earlier[at]),
            None => stored(),
        };
        let revision = previous.map(KeyRevision::next);
        if !self.last_entries.slots.is_empty() {
            self.earlier
                .push(revision.unwrap_or_else(|| KeyRevision::first(plan.sequence.unwrap_or_default())));
        }
        revision
    }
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
