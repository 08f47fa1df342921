//! Encodes the pages of the hash index for a checkpoint, without their empty slots, and decodes them.
//!
//! An encoded page has three parts (`docs/format.md` §13):
//!
//! 1. `occupied`: a byte for each line, with a bit for each slot that holds an entry.
//! 2. `deleted`: a bit for each line whose last slot is marked as deleted.
//! 3. The entries in the order of their slots, 8 bytes each.
//!
//! Invariant: a loaded page equals the written page, slot by slot. The bytes are verified before each copy.
//! Forged bytes can produce entries that lead nowhere, but no extra pages.

use super::page::{GROUP_PAGES, LAST, LINE_SLOTS, LINES, Words as Line};
use super::slot::Slot;
use super::state::State;

/// The number of entries that fill the smallest sector of a disk, 512 bytes.
const SECTOR_SLOTS: usize = 64;
/// The size of the bitmap of occupied slots.
const OCCUPIED_BYTES: usize = LINES;
/// The size of the bitmap of deleted last slots.
const DELETED_BYTES: usize = LINES.div_ceil(8);
/// The size of both bitmaps, with which each encoded page begins.
pub(super) const BITMAP_BYTES: usize = OCCUPIED_BYTES + DELETED_BYTES;
/// The size of an encoded entry.
pub(super) const ENTRY_BYTES: usize = 8;

/// The slots of a page.
pub(super) type Words = [Line; LINES];

/// The metadata of a table in a checkpoint, without its pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TableHeader {
    /// The state of linear hashing as one word, which encodes the number of pages.
    pub(crate) state: u64,
    pub(crate) len: u64,
}

impl TableHeader {
    /// The number of pages, or `None` if the state is invalid.
    pub(crate) fn pages(self) -> Option<u64> {
        State::of_stored(self.state).map(State::pages)
    }

    pub(crate) fn groups(self) -> Option<u64> {
        Some(self.pages()?.div_ceil(GROUP_PAGES as u64))
    }

    /// The number of entries in a table whose encoded pages take `bytes`.
    pub(crate) fn entries_in(self, bytes: u64) -> Option<u64> {
        let bitmap_bytes = self.pages()? * BITMAP_BYTES as u64;
        Some(bytes.checked_sub(bitmap_bytes)? / ENTRY_BYTES as u64)
    }
}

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

fn count_ones(bitmap: &[u8]) -> usize {
    // Count eight bytes at a time.
    let (words, tail) = bitmap.as_chunks::<8>();
    let in_words: u32 = words.iter().map(|word| u64::from_le_bytes(*word).count_ones()).sum();
    let in_tail: u32 = tail.iter().map(|byte| byte.count_ones()).sum();
    (in_words + in_tail) as usize
}

/// The three parts of an encoded page.
pub(super) struct EncodedPage<'b> {
    occupied: &'b [u8],
    deleted: &'b [u8],
    entries: &'b [[u8; ENTRY_BYTES]],
}

impl<'b> EncodedPage<'b> {
    /// Takes a page from the front of `bytes`. Returns `None` if the page is truncated.
    pub(super) fn split_off(bytes: &mut &'b [u8]) -> Option<Self> {
        let occupied = bytes.split_off(..OCCUPIED_BYTES)?;
        let deleted = bytes.split_off(..DELETED_BYTES)?;
        let (entries, _) = bytes.split_off(..ENTRY_BYTES * count_ones(occupied))?.as_chunks();
        Some(Self { occupied, deleted, entries })
    }

    /// The entries of all lines. A forged word that is no entry is `None`.
    pub(super) fn entries(&self) -> impl Iterator<Item = Option<Slot>> {
        self.entries.iter().map(|word| Slot::of_entry(u64::from_le_bytes(*word)))
    }

    pub(super) fn entry_count(&self, line: usize) -> usize {
        self.occupied[line].count_ones() as usize
    }

    pub(super) fn is_closed(&self, line: usize) -> bool {
        let is_last_occupied = (self.occupied[line] >> LAST) & 1 == 1;
        is_last_occupied | self.is_last_deleted(line)
    }

    fn is_last_deleted(&self, line: usize) -> bool {
        (self.deleted[line / 8] >> (line % 8)) & 1 == 1
    }

    /// No entry is 0, so it is enough to test one entry in each sector's length, and the last entry.
    fn has_zeroed_sector(&self) -> bool {
        let mut samples = self.entries.iter().step_by(SECTOR_SLOTS).chain(self.entries.last());
        samples.any(|entry| *entry == [0; ENTRY_BYTES])
    }

    /// Puts each entry back into its slot.
    pub(super) fn decode(&self) -> Words {
        let mut words = [[Slot::EMPTY; LINE_SLOTS]; LINES];
        let mut entries = self.entries();
        for (number, line) in words.iter_mut().enumerate() {
            if self.is_last_deleted(number) {
                line[LAST] = Slot::DELETED;
            }
            // Each bit that is set, from the lowest on, takes the next entry.
            let mut unfilled = self.occupied[number];
            while unfilled != 0 {
                let slot = unfilled.trailing_zeros() as usize;
                unfilled &= unfilled - 1;
                // A forged word leaves the slot empty.
                line[slot % LINE_SLOTS] = entries.next().flatten().unwrap_or(Slot::EMPTY);
            }
        }
        words
    }
}

/// The encoded pages in `bytes`, up to the first that is truncated or has a zeroed sector among its entries. Files of
/// earlier releases may have such a sector under a valid checksum.
pub(crate) fn pages_in(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let before = bytes;
        EncodedPage::split_off(&mut bytes).filter(|page| !page.has_zeroed_sector())?;
        Some(&before[..before.len() - bytes.len()])
    })
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{EncodedPage, Slot, Words, encode, pages_in};
    use crate::index::hash::page::{LAST, LINE_SLOTS, LINES};

    /// A page with entries in about two thirds of its slots. Every fifth line ends with a deleted or empty
    /// slot.
    fn page(seed: u64) -> Words {
        let mut words = [[Slot::EMPTY; LINE_SLOTS]; LINES];
        for (at, word) in words.iter_mut().flatten().enumerate() {
            let draw = (seed + at as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            if !draw.is_multiple_of(3) {
                // The two bits keep the fingerprint and the address from being 0, so the word is an entry.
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
        assert_eq!(Vec::from_iter(pages_in(&bytes)).concat(), bytes);

        let mut rest = &bytes[..];
        for page in &pages {
            assert_eq!(EncodedPage::split_off(&mut rest).unwrap().decode(), *page);
        }
        assert!(rest.is_empty());

        // No truncated encoding is whole.
        for cut in 0..bytes.len() {
            assert!(pages_in(&bytes[..cut]).count() < 3, "{cut}");
        }
    }
}
