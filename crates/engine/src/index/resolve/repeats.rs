//! Finds the keys that a group of commits writes more than once.
//!
//! Invariant: of the changes that one commit makes to a key, all but the last are hidden.

use crate::index::key::{Change, IndexKey};
use crate::numbers::Sequence;

/// The last change of each key, in a hash table with open addressing that is at most a quarter full.
#[derive(Debug, Default)]
pub(crate) struct Repeats {
    /// The number of each change and the upper bits of its hash; [`Self::NONE`] in a free slot.
    slots: Vec<(u32, u32)>,
}

impl Repeats {
    const NONE: u32 = u32::MAX;

    /// Begins a group in which `count` changes may have equal keys. A single change needs no table.
    #[inline]
    pub(crate) fn reset(&mut self, count: usize) {
        self.slots.clear();
        if count > 1 {
            self.slots.resize((4 * count).next_power_of_two(), (Self::NONE, 0));
        }
    }

    /// Notes the change that follows `earlier`. Returns the position of the last earlier change of its key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn note(
        &mut self,
        name: &IndexKey<'_>,
        commit: Sequence,
        earlier: &mut [Change<'_>],
    ) -> Option<usize> {
        let is_same = |at: usize| earlier[at].space == name.space && earlier[at].key == name.key;
        let at = self.replace(name.hash, earlier.len(), is_same)?;
        let (earlier_commit, _) = earlier[at].rank;
        earlier[at].is_hidden = earlier_commit == commit;
        Some(at)
    }

    /// Inserts the entry `number`. Returns the earlier entry of the same key, if there is one.
    #[cfg_attr(optimized, inline(always))]
    fn replace(&mut self, hash: u64, number: usize, is_same: impl Fn(usize) -> bool) -> Option<usize> {
        let mask = self.slots.len().checked_sub(1)?;
        let upper = u32::try_from(hash >> 32).expect("32 bits are left");
        let mut at = usize::try_from(hash & mask as u64).expect("below the number of places");
        loop {
            let (other, bits) = self.slots[at];
            let earlier = if other == Self::NONE { None } else { usize::try_from(other).ok() };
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
    use super::Repeats;

    #[test]
    fn the_last_entry_of_a_key_is_found_whatever_else_has_its_hash() {
        // Hashes that are equal in all bits, only in the slot, only in the upper bits, or not at all.
        let hashes = [7, 7, 7 | 1 << 40, 7 | 1 << 41, 8, 8 | 1 << 40, 0, u64::MAX];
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
