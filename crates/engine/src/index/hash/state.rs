//! The state of linear hashing: the number of pages, and whether a split is in progress. It is one word, so a
//! reader loads it atomically.
//!
//! A page holds all hashes with the same leading bits, its *prefix*. At level L after s splits, the first s prefixes of
//! L bits have each been split into two prefixes of L + 1 bits. In a split, a hash whose next bit is zero stays, and a
//! hash whose next bit is one moves to the new page.
//!
//! Pages are numbered in order of creation. The last one bit of a prefix identifies the split that created its page. So
//! to get the number of the page, cut the prefix before its last one bit, and put a one in front. A prefix without a one
//! bit belongs to page 0. For example, at level 2 after one split:
//!
//! | prefix | cut | page |
//! | --- | --- | --- |
//! | `000` | | 0 |
//! | `001` | `00` | `100` = 4 |
//! | `01` | `0` | `10` = 2 |
//! | `10` | empty | `1` = 1 |
//! | `11` | `1` | `11` = 3 |
//!
//! The next split divides page 2: the prefix `010` stays there, and `011` moves to the new page `101` = 5.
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
pub(super) struct PageChoice {
    /// The page.
    pub(super) page: u64,
    /// How many leading bits of the hash choose the page.
    pub(super) consumed: u32,
    /// Whether a split is rewriting the page. Some fingerprints may then have lost their first bit already.
    pub(super) is_rewritten: bool,
}

/// The split that comes next.
#[derive(Clone, Copy, Debug)]
pub(super) struct NextSplit {
    /// The page that is split.
    pub(super) old_page: u64,
    /// How many leading bits of a hash choose that page before the split.
    pub(super) consumed: u32,
    /// The page that the split creates.
    pub(super) new_page: u64,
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
    pub(super) fn choose_page(self, mixed: Mixed) -> PageChoice {
        let level = self.level();
        let prefix = mixed.first(level) - (1 << level);
        let consumed = level + u32::from(prefix < self.split());
        if self.is_under_way() && prefix == self.split() {
            std::hint::cold_path();

            // The split copied the moving entries before it changed the state, so lookups use the new page at
            // once.
            let moves = mixed.bit(level);
            let consumed = level + u32::from(moves);
            return PageChoice { page: page_of(mixed.first(consumed)), consumed, is_rewritten: !moves };
        }
        PageChoice { page: page_of(mixed.first(consumed)), consumed, is_rewritten: false }
    }

    /// How many pages there are.
    pub(super) fn pages(self) -> u64 {
        (1 << self.level()) + self.split()
    }

    /// The number of pages, or `None` if the word is invalid or a split is in progress.
    pub(super) fn checked_pages(self) -> Option<u64> {
        let level = self.0 & LEVEL_MASK;
        let is_at_rest = self.0 % (1 << SPLIT_SHIFT) == level && level < 40 && self.split() < 1 << level;
        if !is_at_rest {
            return None;
        }
        let pages = self.pages();
        (pages <= PAGES_MAX).then_some(pages)
    }

    pub(super) fn next_split(self) -> NextSplit {
        let old_page = page_of(self.split() + (1 << self.level()));
        NextSplit { old_page, consumed: self.level(), new_page: self.pages() }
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
        let level = u64::from(self.level());
        let split = self.split() + 1;
        if split == 1 << level { Self(level + 1) } else { Self(split << SPLIT_SHIFT | level) }
    }
}

/// The number of the page for a prefix of hashes, which is given with a one bit in front. The header of this module has
/// an example.
#[inline]
fn page_of(prefix: u64) -> u64 {
    prefix >> prefix.trailing_zeros() >> 1
}
