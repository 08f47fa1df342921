//! Encodes the pages of the table for a checkpoint, without their empty slots, and decodes them.
//!
//! An encoded page has three parts (`docs/format.md` §13): a byte for each line, with a bit for each slot
//! that holds an entry; a bit for each line whose last slot is marked as deleted; and the entries, 8 bytes
//! each. A group is the pages of one block of the directory.
//!
//! Invariant: a loaded page equals the written page, slot by slot. The bytes are verified before each
//! copy. Forged bytes can produce entries that lead nowhere, but no extra pages.

use super::directory::BLOCK_PAGES;
use super::page::{LAST, LINE_SLOTS, LINES, Words as Line};
use super::slot::Slot;
use super::state::State;

/// The slots of a page.
pub(super) type Words = [Line; LINES];

/// The metadata of a table in a checkpoint, without its pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TableHeader {
    /// The word of the state.
    pub(crate) state: u64,
    /// How many entries there are.
    pub(crate) len: u64,
}

impl TableHeader {
    /// The number of pages, or `None` if the state is invalid.
    pub(crate) fn pages(self) -> Option<u64> {
        State(self.state).checked_pages()
    }

    /// The number of groups of pages.
    pub(crate) fn groups(self) -> Option<u64> {
        Some(self.pages()?.div_ceil(BLOCK_PAGES as u64))
    }

    /// The number of entries in a table whose encoded pages take `bytes`.
    pub(crate) fn entries_in(self, bytes: u64) -> Option<u64> {
        Some(bytes.checked_sub(self.pages()? * (OCCUPIED_BYTES + DELETED_BYTES) as u64)? / 8)
    }

    /// Whether the bytes are exactly the pages of a group.
    pub(crate) fn is_group(self, group: u64, bytes: &[u8]) -> bool {
        self.pages().is_some_and(|pages| is_whole(bytes, pages_of(group, pages)))
    }
}

/// The number of pages in a group of a table with `pages` pages.
pub(super) fn pages_of(group: u64, pages: u64) -> usize {
    let first = group.saturating_mul(BLOCK_PAGES as u64);
    usize::try_from(pages.saturating_sub(first)).map_or(BLOCK_PAGES, |rest| rest.min(BLOCK_PAGES))
}

/// The slots in the smallest sector of a disk.
const SECTOR_SLOTS: usize = 64;
/// The size of the bitmap of occupied slots.
pub(super) const OCCUPIED_BYTES: usize = LINES;
/// The size of the bitmap of deleted last slots.
pub(super) const DELETED_BYTES: usize = LINES.div_ceil(8);

/// Appends an encoded page to `out`.
pub(super) fn encode(words: &Words, out: &mut Vec<u8>) {
    let mut occupied = [0_u8; OCCUPIED_BYTES];
    let mut deleted = [0_u8; DELETED_BYTES];
    for (number, line) in words.iter().enumerate() {
        for (slot, word) in line.iter().enumerate() {
            occupied[number] |= u8::from(word.is_entry()) << slot;
        }
        deleted[number / 8] |= u8::from(line[LAST] == Slot::DELETED) << (number % 8);
    }
    out.extend_from_slice(&occupied);
    out.extend_from_slice(&deleted);
    for entry in words.iter().flatten().filter(|word| word.is_entry()) {
        out.extend_from_slice(&entry.0.to_le_bytes());
    }
}

/// The number of one bits in a bitmap.
fn count_ones(bitmap: &[u8]) -> usize {
    let (words, rest) = bitmap.as_chunks();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    words.chain(rest.iter().copied().map(u64::from)).map(|bits| bits.count_ones() as usize).sum()
}

/// Whether the bytes are exactly this number of pages, without a zeroed sector among their entries. Earlier
/// releases could give such a sector a valid checksum.
fn is_whole(mut bytes: &[u8], pages: usize) -> bool {
    for _ in 0..pages {
        let Some(occupied) = bytes.get(..OCCUPIED_BYTES) else { return false };
        let entries = count_ones(occupied);
        let Some(rest) = bytes.get(OCCUPIED_BYTES + DELETED_BYTES + 8 * entries..) else { return false };
        let slots = &bytes[OCCUPIED_BYTES + DELETED_BYTES..].as_chunks().0[..entries];
        if slots.iter().step_by(SECTOR_SLOTS).chain(slots.last()).any(|slot| *slot == [0; 8]) {
            return false;
        }
        bytes = rest;
    }
    bytes.is_empty()
}

/// Decodes a page, and returns it with the remaining bytes. Returns `None` if the page is truncated.
pub(super) fn decode(bytes: &[u8]) -> Option<(Words, &[u8])> {
    let (occupied, rest) = bytes.split_at_checked(OCCUPIED_BYTES)?;
    let (deleted, mut rest) = rest.split_at_checked(DELETED_BYTES)?;
    let mut words = [[Slot::EMPTY; LINE_SLOTS]; LINES];
    for (number, line) in words.iter_mut().enumerate() {
        if deleted[number / 8] >> (number % 8) & 1 == 1 {
            line[LAST] = Slot::DELETED;
        }
        let mut left = occupied[number];
        while left != 0 {
            let (entry, remaining) = rest.split_first_chunk()?;
            let slot = left.trailing_zeros() as usize;
            line[slot % LINE_SLOTS] = Slot::of_entry(u64::from_le_bytes(*entry)).unwrap_or(Slot::EMPTY);
            rest = remaining;
            left &= left - 1;
        }
    }
    Some((words, rest))
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{Slot, Words, decode, encode, is_whole};
    use crate::index::hash::page::{LAST, LINE_SLOTS, LINES};

    fn page(seed: u64) -> Words {
        let mut words = [[Slot::EMPTY; LINE_SLOTS]; LINES];
        for (at, word) in words.iter_mut().flatten().enumerate() {
            let draw = (seed + at as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            if !draw.is_multiple_of(3) {
                *word = Slot(draw | 1 << 51 | 1);
            }
        }
        for (at, line) in words.iter_mut().enumerate().filter(|(at, _)| at % 5 == 0) {
            line[LAST] = if at % 2 == 0 { Slot::DELETED } else { Slot::EMPTY };
        }
        words
    }

    #[test]
    fn pages_come_back_and_nothing_else_is_read() {
        let pages = [page(1), [[Slot::EMPTY; LINE_SLOTS]; LINES], page(2)];
        let mut bytes = Vec::new();
        for page in pages.iter() {
            encode(page, &mut bytes);
        }
        assert!(is_whole(&bytes, 3) && !is_whole(&bytes, 2) && !is_whole(&bytes, 4));
        let mut rest = &bytes[..];
        for page in &pages {
            let (read, remaining) = decode(rest).unwrap();
            assert_eq!(read, *page);
            rest = remaining;
        }
        assert!(rest.is_empty());
        for cut in 0..bytes.len() {
            assert!(!is_whole(&bytes[..cut], 3), "{cut}");
        }
    }
}
