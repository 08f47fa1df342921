//! The state of linear hashing: the number of pages, and whether a split is in progress. It is one word, so a
//! reader loads it atomically.
//!
//! A page holds all hashes with the same leading bits. At level L after s splits, hashes that begin with one
//! of the first s numbers of L bits have pages of L + 1 bits; the others have pages of L bits. In a split, a
//! hash whose next bit is zero stays, and a hash whose next bit is one moves to the new page. Pages are
//! numbered in order of creation. So the last one bit of a page's bits identifies the split that created the
//! page, and thus its number.
//!
//! Invariant: the word never returns to an earlier value. So if two loads send a reader to the same place,
//! that place was correct all the time between them.

use super::directory::PAGES_MAX;
use super::page::PAGE_SLOTS;
use super::secret::Mixed;

/// A round of splits begins at a load factor of 0.72.
#[cfg(not(loom))]
const ROUND_BEGINS_AT: u64 = PAGE_SLOTS * 72 / 100;
/// Under loom the model chooses when to split, so pages may fill up.
#[cfg(loom)]
const ROUND_BEGINS_AT: u64 = PAGE_SLOTS;
/// During a round, the load factor of the unsplit pages grows evenly by 0.12.
const ROUND_TAKES: u64 = PAGE_SLOTS * 12 / 100;

const LEVEL_MASK: u64 = 0xff;
const UNDER_WAY: u64 = 1 << 8;
const SPLIT_SHIFT: u32 = 16;

/// From the lowest bits: the level, whether a split is in progress, and the number of splits on this level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State(pub(super) u64);

/// Where a hash is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The page.
    pub(super) page: u64,
    /// How many bits of a hash it consumes.
    pub(super) consumed: u32,
    /// Whether a split is rewriting the page. Some fingerprints may then have lost their first bit already.
    pub(super) is_rewritten: bool,
}

impl State {
    /// One page, not being split.
    pub(super) const FIRST: Self = Self(0);

    #[inline]
    fn level(self) -> u32 {
        u32::try_from(self.0 & LEVEL_MASK).expect("a level is small")
    }

    /// How many pages of the level have been split.
    #[inline]
    fn split(self) -> u64 {
        self.0 >> SPLIT_SHIFT
    }

    #[inline]
    fn is_under_way(self) -> bool {
        self.0 & UNDER_WAY != 0
    }

    /// Where a hash is looked up.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn place(self, mixed: Mixed) -> Place {
        let level = self.level();
        let begins = mixed.first(level) - (1 << level);
        let consumed = level + u32::from(begins < self.split());
        if self.is_under_way() && begins == self.split() {
            std::hint::cold_path();

            // The split copied the moving entries before it changed the state, so lookups use the new page at
            // once.
            let moves = mixed.bit(level);
            let consumed = level + u32::from(moves);
            return Place { page: page_of(mixed.first(consumed)), consumed, is_rewritten: !moves };
        }
        Place { page: page_of(mixed.first(consumed)), consumed, is_rewritten: false }
    }

    /// How many pages there are.
    pub(super) fn pages(self) -> u64 {
        (1 << self.level()) + self.split()
    }

    /// Like [`Self::pages`], but returns `None` if the word is invalid or a split is in progress.
    pub(super) fn checked_pages(self) -> Option<u64> {
        let level = self.0 & LEVEL_MASK;
        let is_at_rest = self.0 % (1 << SPLIT_SHIFT) == level && level < 40 && self.split() < 1 << level;
        is_at_rest.then(|| self.pages()).filter(|pages| *pages <= PAGES_MAX)
    }

    /// The next page to split, the number of bits that it consumes, and the new page.
    pub(super) fn next_split(self) -> (u64, u32, u64) {
        (page_of(self.split() + (1 << self.level())), self.level(), self.pages())
    }

    /// How many entries there are when the next split is due.
    #[inline]
    pub(super) fn split_due_at(self) -> u64 {
        (ROUND_BEGINS_AT << self.level()) + ROUND_TAKES * self.split()
    }

    /// The state during the next split.
    pub(super) fn splitting(self) -> Self {
        Self(self.0 | UNDER_WAY)
    }

    /// The state after the next split.
    pub(super) fn after_split(self) -> Self {
        let (level, split) = (u64::from(self.level()), self.split() + 1);
        if split == 1 << level { Self(level + 1) } else { Self(split << SPLIT_SHIFT | level) }
    }
}

/// The number of the page for a prefix of hashes, given with a leading one bit. Cutting the prefix before its
/// last one bit gives the prefix of the page whose split made this one.
#[inline]
fn page_of(begins: u64) -> u64 {
    begins >> begins.trailing_zeros() >> 1
}
