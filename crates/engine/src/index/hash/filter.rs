//! The *filter* of a home line: 32 bits that rule out most absent keys, without a read of the line.
//!
//! The first five bits of a fingerprint choose one bit of the filter. All filters together take a sixteenth of the
//! space of the slots, so they stay in the processor's cache for much larger tables. Beyond that, only commits read
//! them. A checkpoint has no filters, because they follow from the slots.
//!
//! Invariant: the filter of a line has the bit of every hash that matches an entry with this home. It may have more.

use super::page::Lines;
use super::slot::{Fingerprint, Slot};

/// The number of hash bits that choose a bit of a filter.
const CHOOSING_BITS: u32 = u32::BITS.ilog2();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Filter(pub(super) u32);

impl Filter {
    /// The filter of all entries that a lookup from `home` reads.
    #[inline]
    pub(super) fn of(page: &impl Lines, home: usize) -> Self {
        let add_line = |bits, words: &[Slot]| words.iter().fold(bits, |bits, slot| bits | bits_of(*slot));
        Self(page.probe(home).fold(0, |bits, (_, words)| add_line(bits, &words)))
    }

    #[inline]
    pub(super) fn with(self, fingerprint: Fingerprint) -> Self {
        Self(self.0 | 1 << fingerprint.leading(CHOOSING_BITS))
    }

    /// False only if no entry with this home matches the fingerprint.
    #[inline]
    pub(super) fn admits(self, fingerprint: Fingerprint) -> bool {
        self.0 >> fingerprint.leading(CHOOSING_BITS) & 1 == 1
    }
}

/// The bits of the hashes that match a slot. A table spares a branch.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "there are five bits")]
fn bits_of(slot: Slot) -> u32 {
    let (leading, is_long) = slot.leading(CHOOSING_BITS);
    BITS[leading as usize][usize::from(is_long)]
}

/// For the first bits of a fingerprint: its bits of a filter if they include its end bit, and if they do not.
const BITS: [[u32; 2]; 1 << CHOOSING_BITS] = {
    let mut bits = [[0, 1]; _];
    let mut leading = 1_usize;
    while leading < bits.len() {
        // A short fingerprint matches all hashes that agree with it above the end bit.
        let end_bit = leading.isolate_lowest_one();
        let matched = u32::MAX >> (bits.len() - 2 * end_bit);
        bits[leading] = [matched << (leading - end_bit), 1 << leading];
        leading += 1;
    }
    bits
};

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{Filter, bits_of};
    use crate::format::address::Address;
    use crate::index::hash::secret::Mixed;
    use crate::index::hash::slot::{Fingerprint, HASH_BITS_MAX, Slot};

    #[test]
    fn a_slot_of_any_age_has_exactly_the_bits_of_the_hashes_that_match_it() {
        let fingerprints = || (0..1 << HASH_BITS_MAX).map(|bits| Fingerprint::new(Mixed(bits << 52), 0));
        let expected =
            |slot| fingerprints().filter(|other| other.matches(slot)).fold(Filter(0), Filter::with);
        for fingerprint in fingerprints().step_by(37) {
            let new = Slot::new(fingerprint, 7, Address::new(u32::MAX.into()));
            let ages =
                std::iter::successors(Some(new), |slot| (slot.hash_bits() > 1).then(|| slot.shifted()));
            for slot in ages.chain([Slot::EMPTY, Slot::DELETED]) {
                assert_eq!(Filter(bits_of(slot)), expected(slot), "{slot:x?}");
            }
        }
    }
}
