//! The 64 bits of a slot in the hash index. A slot is empty, is marked as deleted, or holds an entry:
//!
//! | bits | contents |
//! | --- | --- |
//! | 51 to 63 | the fingerprint: up to 12 bits of the hash, then a one, then zeros |
//! | 48 to 50 | the distance from the home line; 7 means 7 or more |
//! | 0 to 47 | the address of the key's newest version in the log |
//!
//! The leading bits of a hash choose its page, and are *consumed*. The fingerprint has the bits that follow,
//! so that a lookup can rule out most other keys without reading the log.
//!
//! A split of the page consumes one more bit, and takes it from the fingerprint with one shift. The final
//! one, the *end bit*, shows how many hash bits remain:
//!
//! ```text
//! a new entry       abcdefghijkl1
//! after one split   bcdefghijkl10
//! after two splits  cdefghijkl100
//! ```
//!
//! The table refills the fingerprint from the log before the last bit is gone.
//!
//! Invariant: a fingerprint is never 0, so an entry differs from the words 0 (empty) and 1 (deleted).

use super::page::LINE_SLOTS;
use super::secret::Mixed;
#[cfg(not(loom))]
use crate::env::{matching_fields, zero_fields};
use crate::format::address::Address;

const FINGERPRINT_SHIFT: u32 = 51;
const FINGERPRINT_BITS: u32 = 64 - FINGERPRINT_SHIFT;
const FINGERPRINT_MASK: u64 = ((1 << FINGERPRINT_BITS) - 1) << FINGERPRINT_SHIFT;
const DISTANCE_MASK: u64 = 7 << Address::BITS;
const ADDRESS_MASK: u64 = (1 << Address::BITS) - 1;

/// The number of hash bits in the fingerprint of a new entry.
pub(super) const HASH_BITS_MAX: u32 = FINGERPRINT_BITS - 1;
/// The next split refills a fingerprint with fewer bits than this from the log. That is rare: the table
/// doubles between two splits of a page, so few entries are old enough. For the same reason, short
/// fingerprints cost lookups little. With each split an entry matches twice as many hashes, but half as many
/// entries are that old.
pub(super) const HASH_BITS_MIN: u32 = 2;
/// The largest stored distance. It also stands for all greater distances.
pub(super) const FAR: usize = 7;

/// The contents of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(transparent)]
pub(super) struct Slot(pub(super) u64);

/// The full fingerprint of a hash. Lookups compare it with the stored fingerprints, which may be shorter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint(u16);

impl Fingerprint {
    /// A placeholder.
    pub(super) const ANY: Self = Self(0);

    /// The fingerprint of a hash in a page that consumes `consumed` bits: the next 12 bits. No comparison reads the
    /// 13th, whose place the end bit takes in a slot.
    #[inline]
    pub(super) fn new(mixed: Mixed, consumed: u32) -> Self {
        Self((mixed.0 << consumed >> FINGERPRINT_SHIFT) as u16)
    }

    /// The first `count` bits.
    #[inline]
    pub(super) fn leading(self, count: u32) -> u32 {
        u32::from(self.0) >> (FINGERPRINT_BITS - count)
    }

    /// The fingerprint at its place in a slot.
    #[inline]
    fn word(self) -> u64 {
        u64::from(self.0 | 1) << FINGERPRINT_SHIFT
    }

    /// Whether a slot holds an entry that matches this fingerprint.
    #[inline]
    pub(super) fn matches(self, slot: Slot) -> bool {
        let stored = slot.0 >> FINGERPRINT_SHIFT;
        // This isolates the lowest one bit. It is 0 for a slot without an entry, which then never matches.
        let end_bit = stored.isolate_lowest_one();
        // Only the bits above the end bit must agree.
        let differing = stored ^ u64::from(self.0);
        differing < 2 * end_bit
    }

    /// The last slot of a line that matches this fingerprint.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn last_among(self, slots: &[Slot; LINE_SLOTS]) -> Option<usize> {
        // Either bit of a pair stands for its slot.
        let bit_pairs = cfg_select! {
            loom => self.among(slots).0,
            _ => matching_fields(&slots.map(|slot| slot.0), self.0),
        };
        Some(bit_pairs.checked_ilog2()? as usize / 2)
    }

    /// The slots of a line that match this fingerprint.
    #[inline]
    pub(super) fn among(self, slots: &[Slot; LINE_SLOTS]) -> SlotMask {
        cfg_select! {
            loom => SlotMask::of(slots, |slot| self.matches(slot)),
            _ => SlotMask::of_pairs(matching_fields(&slots.map(|slot| slot.0), self.0)),
        }
    }
}

/// A set of slots of a line: bit `2 * n` stands for slot `n`. It iterates over the numbers of its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotMask(u32);

impl SlotMask {
    /// The slots of a line that are empty or deleted.
    #[inline]
    pub(super) fn without_entry(slots: &[Slot; LINE_SLOTS]) -> Self {
        cfg_select! {
            loom => Self::of(slots, |slot| !slot.is_entry()),
            _ => Self::of_pairs(zero_fields(&slots.map(|slot| slot.0))),
        }
    }

    /// The entries of a line that are not at home, or have fewer than [`HASH_BITS_MIN`] bits. Each slot becomes a word
    /// that looks like an entry in that case. That needs no comparison, so the compiler takes several slots at once.
    #[inline]
    pub(super) fn displaced_or_short(slots: &[Slot; LINE_SLOTS]) -> Self {
        const LATER_BITS: u64 = FINGERPRINT_MASK & u64::MAX >> HASH_BITS_MIN;
        let marks = slots.map(|Slot(word)| {
            // The subtraction borrows from the first bits if the end bit is not among the later ones.
            let first_bits_if_short =
                (word & LATER_BITS).wrapping_sub(1) & word & !LATER_BITS & FINGERPRINT_MASK;
            Slot(first_bits_if_short | (word & DISTANCE_MASK) << FINGERPRINT_BITS)
        });
        let all = 0x5555 >> (16 - 2 * LINE_SLOTS);
        Self(Self::without_entry(&marks).0 ^ all)
    }

    /// A vector comparison sets two bits for each slot. This keeps the lower bit of each pair.
    #[cfg(not(loom))]
    #[inline]
    fn of_pairs(bit_pairs: u32) -> Self {
        Self(bit_pairs & 0x5555)
    }

    #[cfg(loom)]
    fn of(slots: &[Slot; LINE_SLOTS], is_member: impl Fn(Slot) -> bool) -> Self {
        let members = slots.iter().enumerate().filter(|(_, slot)| is_member(**slot));
        Self(members.fold(0, |bits, (number, _)| bits | 1 << (2 * number)))
    }

    /// The union of two sets.
    #[inline]
    pub(super) fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Iterator for SlotMask {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        let bit = self.0.trailing_zeros() as usize;
        if self.0 == 0 {
            return None;
        }
        // Clear the lowest bit that is set.
        self.0 &= self.0 - 1;
        Some(bit / 2)
    }
}

impl Slot {
    pub(super) const EMPTY: Self = Self(0);
    /// Holds no entry, but lets lookups continue past its line.
    pub(super) const DELETED: Self = Self(1);

    /// Decodes an entry. Returns `None` if its fingerprint or its address is 0.
    pub(super) fn of_entry(word: u64) -> Option<Self> {
        let is_entry = word & FINGERPRINT_MASK != 0 && word & ADDRESS_MASK != 0;
        is_entry.then_some(Self(word))
    }

    /// An entry that lies `distance` lines after its home line.
    pub(super) fn new(fingerprint: Fingerprint, distance: usize, address: Address) -> Self {
        Self(fingerprint.word() | address.get()).at_distance(distance)
    }

    #[inline]
    pub(super) fn is_empty(self) -> bool {
        self == Self::EMPTY
    }

    #[inline]
    pub(super) fn is_entry(self) -> bool {
        self.0 & FINGERPRINT_MASK != 0
    }

    /// The address of an entry.
    #[inline]
    pub(super) fn address(self) -> Address {
        Address::new(self.0 & ADDRESS_MASK)
    }

    /// The distance of an entry from its home line. [`FAR`] means that or more.
    pub(super) fn distance(self) -> usize {
        usize::try_from((self.0 & DISTANCE_MASK) >> Address::BITS).expect("a distance is small")
    }

    pub(super) fn hash_bits(self) -> u32 {
        HASH_BITS_MAX - (self.0 >> FINGERPRINT_SHIFT).trailing_zeros()
    }

    /// The first `count` bits of the fingerprint, and whether its end bit comes after them.
    #[inline]
    pub(super) fn leading(self, count: u32) -> (u64, bool) {
        (self.0 >> (u64::BITS - count), self.0 & FINGERPRINT_MASK & u64::MAX >> count != 0)
    }

    /// Whether the next split moves the entry to the new page. The first bit of the fingerprint decides that.
    #[inline]
    pub(super) fn moves(self) -> bool {
        self.0 >> 63 == 1
    }

    /// The entry after the split of its page: without the first bit of its fingerprint.
    #[inline]
    pub(super) fn shifted(self) -> Self {
        debug_assert!(!self.is_entry() || self.hash_bits() > 1, "a fingerprint keeps at least one bit");
        // Adding the fingerprint to itself doubles it.
        Self(self.0.wrapping_add(self.0 & FINGERPRINT_MASK))
    }

    /// The [shifted](Self::shifted) slot in the old page and in the new page. One of them is empty.
    #[inline]
    pub(super) fn divided(self) -> [Self; 2] {
        let ones_if_moving = (self.0.cast_signed() >> 63).cast_unsigned();
        let Self(shifted) = self.shifted();
        [Self(shifted & !ones_if_moving), Self(shifted & ones_if_moving)]
    }

    /// This entry with another fingerprint.
    pub(super) fn with_fingerprint(self, fingerprint: Fingerprint) -> Self {
        Self(fingerprint.word() | (self.0 & !FINGERPRINT_MASK))
    }

    /// This entry with another address.
    #[inline]
    pub(super) fn with_address(self, address: Address) -> Self {
        Self((self.0 & !ADDRESS_MASK) | address.get())
    }

    /// This entry at another distance from its home.
    #[inline]
    pub(super) fn at_distance(self, distance: usize) -> Self {
        let distance = u64::try_from(distance.min(FAR)).expect("a distance is small");
        Self((self.0 & !DISTANCE_MASK) | (distance << Address::BITS))
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{FINGERPRINT_SHIFT, Fingerprint, HASH_BITS_MAX, Slot};
    use crate::format::address::Address;
    use crate::index::hash::secret::Mixed;
    use pentad_testkit::{Random, spread};

    #[test]
    fn matching_a_whole_line_agrees_with_matching_each_slot() {
        let mut random = Random::new(7);
        for number in 0..20_000 {
            let wanted = Fingerprint::new(Mixed(spread(number)), 3);
            let slots: [Slot; 8] = std::array::from_fn(|_| match random.below(5) {
                0 => Slot::EMPTY,
                1 => Slot::DELETED,
                // An entry of a random hash, which rarely matches.
                2 => Slot::new(
                    Fingerprint::new(Mixed(random.below(u64::MAX)), 3),
                    9,
                    Address::new(1 + random.below(1 << 40)),
                ),
                _ => {
                    // An entry with a shorter fingerprint that matches.
                    let dropped = u32::try_from(random.below(u64::from(HASH_BITS_MAX))).unwrap();
                    let hash_bits = (wanted.0 >> 1) >> dropped;
                    let fingerprint = u64::from(((hash_bits << 1) | 1) << dropped);
                    Slot(fingerprint << FINGERPRINT_SHIFT | (1 + random.below(1 << 47)))
                }
            });
            let one_by_one: Vec<usize> = (0..8).filter(|at| wanted.matches(slots[*at])).collect();
            let together: Vec<usize> = wanted.among(&slots).collect();
            assert_eq!(together, one_by_one, "{wanted:?} {slots:?}");
            assert_eq!(wanted.last_among(&slots), one_by_one.last().copied(), "{wanted:?} {slots:?}");
        }
    }
}
