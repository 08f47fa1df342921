//! The address of an entry: its segment and its offset there, in 48 bits. The indexes store addresses, and
//! each address shares one word with the bits that an index keeps beside it.
//!
//! | bits | contents |
//! | --- | --- |
//! | 28 to 47 | the *slot* of the segment: its position in the table of the segments of the open store |
//! | 0 to 27 | the offset of the entry in the segment, in units of 8 bytes |
//!
//! A slot is not the id of the segment, and has a meaning only together with its table. So a checkpoint,
//! which saves addresses, also records the segment id that belongs to each slot.
//!
//! Invariant: an address is never 0, because every segment begins with a header and not with an entry.

use super::UNIT;

/// Bits of the offset, which counts units of [`UNIT`] bytes.
const OFFSET_BITS: u32 = 28;
const OFFSET_MASK: u64 = (1 << OFFSET_BITS) - 1;
const SLOT_BITS: u32 = 20;

/// Entries start below this offset of their segment: 2 GiB.
pub(crate) const OFFSET_END: u64 = UNIT << OFFSET_BITS;
/// The most segments that a segment table can hold at once.
pub(crate) const SLOTS: u32 = 1 << SLOT_BITS;

/// The position of an entry: the slot of its segment, and its offset there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Address(u64);

impl Address {
    pub(crate) const BITS: u32 = OFFSET_BITS + SLOT_BITS;
    const MASK: u64 = (1 << Self::BITS) - 1;

    /// The address with these bits, which must be valid.
    #[inline]
    pub(crate) fn new(bits: u64) -> Self {
        debug_assert!(bits != 0 && bits <= Self::MASK, "{bits:#x} is no address");
        Self(bits)
    }

    /// The address with these bits, or `None` if they are not a valid address.
    pub(crate) fn checked(bits: u64) -> Option<Self> {
        (bits != 0 && bits <= Self::MASK).then_some(Self(bits))
    }

    /// The entry that starts at `offset` of the segment in `slot`.
    pub(crate) fn at(slot: u32, offset: u64) -> Self {
        debug_assert!(slot < SLOTS && offset < OFFSET_END && offset.is_multiple_of(UNIT), "{slot}:{offset}");
        Self::new((u64::from(slot) << OFFSET_BITS) | (offset / UNIT))
    }

    /// The 48 bits of the address.
    #[inline]
    pub(crate) fn get(self) -> u64 {
        self.0
    }

    /// The slot of the segment in the segment table.
    #[inline]
    pub(crate) fn segment_slot(self) -> usize {
        usize::try_from(self.0 >> OFFSET_BITS).expect("20 bits")
    }

    /// The offset at which the entry starts in its segment.
    #[inline]
    pub(crate) fn offset(self) -> u64 {
        let units = self.0 & OFFSET_MASK;
        units * UNIT
    }
}

#[cfg(test)]
mod tests {
    use super::{Address, OFFSET_END, SLOTS};

    #[test]
    fn the_parts_come_back_at_both_ends_of_their_ranges() {
        for (slot, offset) in [(0, 128), (SLOTS - 1, OFFSET_END - 8), (7, 4096), (SLOTS - 1, 0)] {
            let address = Address::at(slot, offset);
            assert_eq!(address.segment_slot(), usize::try_from(slot).unwrap());
            assert_eq!(address.offset(), offset);
            assert_eq!(Address::new(address.get()), address);
        }
    }
}
