//! Finds the keys that a group of commits writes more than once.
//!
//! The caller resets the table for a group, and then notes the changes in log order. The table answers with
//! the last earlier change of the same key. If one commit makes both changes, no view ever sees the earlier
//! change, so it is marked as hidden.
//!
//! Invariant: of the changes that one commit makes to a key, all but the last are hidden.

use crate::index::key::Change;

/// The last change of each key, in a hash table with linear probing that is at most a quarter full.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    /// The length is zero or a power of two. The low bits of a hash choose its first slot.
    slots: Vec<Slot>,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    /// The position of the change in its group, or `u32::MAX` in a free slot.
    position: u32,
    /// The upper half of the hash. It spares most comparisons of different keys.
    upper_hash: u32,
}

impl Slot {
    const FREE: Self = Self { position: u32::MAX, upper_hash: 0 };

    /// The position of the change, unless the slot is free.
    #[cfg_attr(optimized, inline(always))]
    fn change(self) -> Option<usize> {
        if self.position == Self::FREE.position { None } else { usize::try_from(self.position).ok() }
    }
}

impl Repeats {
    /// Begins a group in which `count` changes may have equal keys. A single change needs no table.
    #[inline]
    pub(crate) fn reset(&mut self, count: usize) {
        self.slots.clear();
        if count > 1 {
            self.slots.resize((4 * count).next_power_of_two(), Slot::FREE);
        }
    }

    /// Whether the group may have equal keys.
    #[inline]
    pub(crate) fn are_possible(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Notes the changes of the group from `first` on, which must have their ranks.
    ///
    /// If a change repeats a key, this passes it to `repeated` with the last earlier change of that key. It hides the
    /// earlier change if the same commit made both.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn note_all<'a>(
        &mut self,
        changes: &mut [Change<'a>],
        first: usize,
        mut repeated: impl FnMut(&mut Change<'a>, &Change<'a>),
    ) {
        for at in first..changes.len() {
            let change = &changes[at];
            let is_same_key =
                |other: usize| changes[other].space == change.space && changes[other].key == change.key;
            let Some(earlier) = self.replace(change.hash, at, is_same_key) else { continue };
            std::hint::cold_path();
            let [change, earlier] = changes.get_disjoint_mut([at, earlier]).expect("they are two changes");
            let ((commit, _), (earlier_commit, _)) = (change.rank, earlier.rank);
            earlier.is_hidden = earlier_commit == commit;
            repeated(change, earlier);
        }
    }

    /// Makes the change at `position` the last change of its key, and returns the position that it replaces.
    /// `is_same_key` says whether the change at an earlier position has this key.
    #[cfg_attr(optimized, inline(always))]
    fn replace(&mut self, hash: u64, position: usize, is_same_key: impl Fn(usize) -> bool) -> Option<usize> {
        // A group without a table has no repeated key.
        let mask = self.slots.len().checked_sub(1)?;
        let upper_hash = (hash >> 32) as u32;
        assert!(position < Slot::FREE.position as usize, "a group has fewer entries");
        let mut at = usize::try_from(hash & mask as u64).expect("below the number of places");
        loop {
            let slot = self.slots[at];
            let earlier = slot.change();
            let is_free_or_same_key =
                earlier.is_none_or(|earlier| slot.upper_hash == upper_hash && is_same_key(earlier));
            if is_free_or_same_key {
                #[expect(clippy::cast_possible_truncation, reason = "see the assertion")]
                let position = position as u32;
                self.slots[at] = Slot { position, upper_hash };
                return earlier;
            }
            at = (at + 1) & mask;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Repeats;

    #[test]
    fn the_last_entry_of_a_key_is_found_whatever_else_has_its_hash() {
        // Hashes that are equal in all bits, only in the slot, only in the upper bits, or not at all.
        let hashes = [7, 7, 7 | 1 << 40, 7 | 1 << 41, 8, 8 | 1 << 40, 0, u64::MAX];
        // A key is a hash and a number from 0 to 3. Each run of 16 changes has its own number, and passes
        // twice through the hashes. So every key repeats, and four different keys share each hash.
        let keys: Vec<(u64, u32)> =
            (0..64).map(|n| (hashes[n % hashes.len()], u32::try_from(n / 16).unwrap())).collect();
        let mut repeats = Repeats::default();
        repeats.reset(keys.len());
        for (number, (hash, _)) in keys.iter().enumerate() {
            let expected = (0..number).rev().find(|&earlier| keys[earlier] == keys[number]);
            let is_same = |other: usize| keys[other] == keys[number];
            assert_eq!(repeats.replace(*hash, number, is_same), expected, "entry {number}");
        }
    }

    #[test]
    fn a_single_entry_has_no_earlier_one() {
        let mut repeats = Repeats::default();
        repeats.reset(1);
        assert_eq!(repeats.replace(5, 0, |_| panic!("there is nothing to compare with")), None);
    }
}
