//! Read-ahead for entries that are visited in log order.
//!
//! Invariant: nothing is requested for scattered entries.

use crate::address::Address;
use crate::format::UNIT;

/// How many bytes to request ahead.
pub(super) const FETCH_BYTES: u64 = 256 << 10;

/// Detects entries that are visited in log order, as after a load in key order, and says what to read ahead. The
/// operating system does not read ahead in these memory maps by itself.
#[derive(Debug, Default)]
pub(super) struct Row {
    last: Option<Address>,
    /// How many consecutive entries were neighbours.
    length: u32,
    /// The end of the requested part.
    fetched: u64,
}

impl Row {
    /// Notes the next entry. Returns the offset from which to read ahead, if it is time to.
    #[inline]
    pub(super) fn goes_on(&mut self, address: Address) -> Option<u64> {
        /// Entries at most this far apart count as neighbours.
        const GAP_MAX: u64 = 32 << 10;
        /// After this many neighbours, the series is expected to continue.
        const LEAST: u32 = 32;
        let offset = address.offset();
        let follows = self.last.is_some_and(|last| {
            last.slot() == address.slot() && (last.offset()..last.offset() + GAP_MAX).contains(&offset)
        });
        if !follows {
            *self = Self { last: Some(address), ..Self::default() };
            return None;
        }
        self.last = Some(address);
        self.length += 1;
        if self.length < LEAST || offset + FETCH_BYTES / 2 < self.fetched {
            return None;
        }
        let start = self.fetched.max(offset);
        self.fetched = start + FETCH_BYTES;
        Some(start)
    }
}

/// Detects a range that reads several compacted segments by turns, each in its order.
///
/// It asks at fixed offsets. So most short ranges make no system call, and a long one that is read in pages
/// needs no memory between them.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// By slot: the last address, and above it the number of neighbours before it.
    last: [u64; 16],
}

impl Lanes {
    /// Read-ahead begins at multiples of this many bytes.
    const STRIDE: u64 = 64 << 10;
    /// How many bytes to request.
    pub(super) const FETCH_BYTES: u64 = 3 * Self::STRIDE;

    /// Notes the next entry. Returns the offset from which to read ahead, if it is time to.
    #[inline]
    pub(super) fn goes_on(&mut self, address: Address) -> Option<u64> {
        /// After this many neighbours, the series is expected to continue.
        const LEAST: u64 = 6;
        let lane = &mut self.last[address.slot() % 16];
        let (length, last) = (*lane >> Address::BITS, *lane & ((1 << Address::BITS) - 1));
        let gap = address.get().wrapping_sub(last);
        let length = if gap < Self::STRIDE / 2 / UNIT { LEAST.min(length + 1) } else { 0 };
        *lane = length << Address::BITS | address.get();
        let into_stride = address.offset() % Self::STRIDE;
        (length == LEAST && into_stride < gap * UNIT).then(|| address.offset() - into_stride)
    }
}

#[cfg(test)]
mod tests {
    use super::{FETCH_BYTES, Lanes, Row};
    use crate::address::Address;

    #[test]
    fn segments_that_are_read_by_turns_are_each_fetched_once_a_stride() {
        let mut lanes = Lanes::default();
        let addresses = (1..1500).flat_map(|entry| [3, 4].map(|slot| Address::at(slot, entry * 136)));
        let asked: Vec<_> = addresses.filter_map(|address| lanes.goes_on(address)).collect();
        assert_eq!(asked, [1, 1, 2, 2, 3, 3].map(|stride| stride * Lanes::STRIDE));
        assert!((1..1000).all(|entry| lanes.goes_on(Address::at(3, entry * 7919 % 1000 * 4096)).is_none()));
    }

    #[test]
    fn what_stands_in_a_row_is_fetched_ahead_once_and_nothing_else_is() {
        let mut row = Row::default();
        let mut fetched = 128;
        for entry in 0..50_000_u64 {
            let offset = 128 + entry * 128;
            if let Some(start) = row.goes_on(Address::at(3, offset)) {
                assert!(start >= fetched && start >= offset, "{start} was fetched before");
                assert!(entry < 100 || start == fetched, "a gap before {start}");
                fetched = start + FETCH_BYTES;
            }
            assert!(entry < 100 || fetched > offset + FETCH_BYTES / 4, "nothing is ahead of {offset}");
        }
        let mut row = Row::default();
        for entry in 1..1000_u64 {
            let somewhere = entry * 7919 % 1000 * (64 << 10);
            assert_eq!(row.goes_on(Address::at(3, somewhere + 128)), None);
            assert_eq!(Row::default().goes_on(Address::at(4, somewhere + 128)), None);
        }
    }
}
