//! The state of linear hashing: the number of pages in the hash table, and whether a split is in progress.
//! The table asks the state which page holds a hash, and which page to split next. The state is one word, so
//! a reader loads it atomically.
//!
//! A page holds all hashes with the same leading bits, its *prefix*. The round at *level* L begins with 2^L
//! pages, whose prefixes have L bits, and splits each of these pages once, in the order of their prefixes. In
//! a split, a hash whose next bit is zero stays, and a hash whose next bit is one moves to a new page. So
//! after s splits, the first s prefixes have each become two prefixes of L + 1 bits.
//!
//! Pages are numbered in order of creation. The last 1 in a prefix identifies the split that created its
//! page. So to get the number of the page, cut the prefix before its last 1, and put a 1 in front. A prefix
//! without a 1 belongs to page 0. For example, at level 2 after one split:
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
const ROUND_START_ENTRIES_PER_PAGE: u64 = PAGE_SLOTS * 72 / 100;
/// Under loom the model chooses when to split, so pages may fill up.
#[cfg(loom)]
const ROUND_START_ENTRIES_PER_PAGE: u64 = PAGE_SLOTS;
/// During a round, each split is due this many entries after the previous split. So the load factor of the
/// unsplit pages grows evenly by 0.12.
const ENTRIES_PER_SPLIT: u64 = PAGE_SLOTS * 12 / 100;

const LEVEL_MASK: u64 = 0xff;
const SPLITTING_FLAG: u64 = 1 << 8;
/// The bits of the level and of the flag.
const LOW_BITS: u64 = 0x1ff;
/// A checkpoint has the finished splits from this bit on, and the level in the lowest bits.
const STORED_SPLITS_SHIFT: u32 = 16;
/// No table reaches this level, and a shift by a lower level cannot overflow.
const LEVEL_LIMIT: u64 = 40;

/// The state as one word. Bits 0 to 7 are the level, and bit 8 is set while a split is in progress. The highest
/// bits count the finished splits of this round. There are as many of them as a prefix has, so a hash is compared with
/// the word as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State(pub(super) u64);

/// Where a hash is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PageChoice {
    pub(super) page: u64,
    /// How many leading bits of the hash choose the page.
    pub(super) consumed: u32,
    /// Whether a split is rewriting the page. The split removes the first bit of each fingerprint. Some slots
    /// may have lost that bit already.
    pub(super) is_rewritten: bool,
}

impl PageChoice {
    #[cfg_attr(optimized, inline(always))]
    fn of(mixed: Mixed, consumed: u32) -> Self {
        // The rotation puts a 1 in front of the prefix.
        let page = page_of((mixed.0 | LOW_BITS).rotate_right(1) >> (63 - consumed));
        Self { page, consumed, is_rewritten: false }
    }
}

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

    fn new(level: u32, splits_done: u64) -> Self {
        Self(splits_done.unbounded_shl(u64::BITS - level) | u64::from(level))
    }

    /// The state that a checkpoint has stored; `None` if the word is invalid.
    pub(super) fn of_stored(word: u64) -> Option<Self> {
        let level = word % (1 << STORED_SPLITS_SHIFT);
        let splits_done = word >> STORED_SPLITS_SHIFT;
        if level >= LEVEL_LIMIT || splits_done >= 1 << level {
            return None;
        }
        let state = Self::new(u32::try_from(level).ok()?, splits_done);
        (state.pages() <= PAGES_MAX).then_some(state)
    }

    /// The word that a checkpoint stores. No split may be in progress.
    pub(super) fn stored(self) -> u64 {
        self.splits_done() << STORED_SPLITS_SHIFT | u64::from(self.level())
    }

    #[inline]
    fn level(self) -> u32 {
        u32::try_from(self.0 & LEVEL_MASK).expect("a level is small")
    }

    /// How many pages this round has split.
    #[inline]
    fn splits_done(self) -> u64 {
        self.prefix_of(self.0)
    }

    /// The leading bits of a word that this round uses.
    #[inline]
    fn prefix_of(self, word: u64) -> u64 {
        word >> 1 >> (63 - self.level())
    }

    #[inline]
    pub(super) fn is_splitting(self) -> bool {
        self.0 & SPLITTING_FLAG != 0
    }

    /// Whether no split was in progress in this state, and none has begun until `later`.
    #[inline]
    pub(super) fn has_lasted_until(self, later: Self) -> bool {
        self == later && !self.is_splitting()
    }

    /// Where a hash is looked up.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn choose_page(self, mixed: Mixed) -> PageChoice {
        if self.is_splitting() {
            std::hint::cold_path();
            if self.prefix_of(mixed.0) == self.splits_done() {
                // The split of this page copied the moving entries before it changed the state, so a moving hash uses
                // the new page at once. A staying hash uses the old page.
                let moves = mixed.bit(self.level());
                let choice = PageChoice::of(mixed, self.level() + u32::from(moves));
                return PageChoice { is_rewritten: !moves, ..choice };
            }
        }
        self.choose_page_before_split(mixed)
    }

    /// Where a hash was looked up before the split that is in progress, if any.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn choose_page_before_split(self, mixed: Mixed) -> PageChoice {
        // The low bits of the hash are set, so that those of the state do not count.
        let is_split = mixed.0 | LOW_BITS < self.0;
        PageChoice::of(mixed, self.level() + u32::from(is_split))
    }

    pub(super) fn pages(self) -> u64 {
        (1 << self.level()) + self.splits_done()
    }

    pub(super) fn next_split(self) -> NextSplit {
        // Pages split in the order of their prefixes, so the number of finished splits is the next prefix.
        let old_page = page_of(self.splits_done() + (1 << self.level()));
        NextSplit { old_page, consumed: self.level(), new_page: self.pages() }
    }

    /// How many entries there are when the next split is due.
    #[inline]
    pub(super) fn split_due_at(self) -> u64 {
        (ROUND_START_ENTRIES_PER_PAGE << self.level()) + ENTRIES_PER_SPLIT * self.splits_done()
    }

    /// The state during the next split.
    pub(super) fn splitting(self) -> Self {
        Self(self.0 | SPLITTING_FLAG)
    }

    pub(super) fn after_split(self) -> Self {
        let level = self.level();
        let splits_done = self.splits_done() + 1;
        let is_round_over = splits_done == 1 << level;
        if is_round_over { Self::new(level + 1, 0) } else { Self::new(level, splits_done) }
    }
}

/// The number of the page for a prefix, which is given with a 1 in front. The shifts drop the trailing zeros
/// and the last 1. For example, the prefix `001` is given as `1001`, and its page is `100`.
#[inline]
fn page_of(prefix: u64) -> u64 {
    prefix >> prefix.trailing_zeros() >> 1
}

#[cfg(test)]
mod tests {
    use super::{Mixed, State};

    #[test]
    fn a_checkpoint_stores_the_splits_from_bit_16_on() {
        let mut state = State::FIRST;
        for pages in 1..600_u64 {
            let level = pages.ilog2();
            let word = (pages - (1 << level)) << 16 | u64::from(level);
            assert_eq!((state.pages(), state.stored()), (pages, word));
            assert_eq!(State::of_stored(word), Some(state));
            state = state.splitting().after_split();
        }
        for invalid in [1 << 16, 4 << 16 | 2, 1 << 8 | 2, 40, u64::MAX] {
            assert_eq!(State::of_stored(invalid), None, "{invalid:#x}");
        }
    }

    #[test]
    fn the_pages_of_the_example_hold_their_first_and_last_hash() {
        let state = State::new(2, 1);
        for (prefix, page) in [0, 4, 2, 2, 1, 1, 3, 3].into_iter().enumerate() {
            let first = (prefix as u64) << 61;
            let consumed = if prefix < 2 { 3 } else { 2 };
            for hash in [first, first | u64::MAX >> 3] {
                let choice = state.choose_page(Mixed(hash));
                assert_eq!((choice.page, choice.consumed), (page, consumed), "{hash:#x}");
            }
        }
    }
}
