//! Splits a page of the hash index in two, so that the table grows.
//!
//! An entry lies in its home line, or has passed full lines to reach a later one. Its fingerprint has the
//! bits of its hash after those that chose the page.
//!
//! 1. [`Split::plan`] computes both pages. The first bit of each fingerprint decides whether the entry moves
//!    to the new page or stays. The fingerprint then loses that bit. Nine in ten entries are in their home line, and
//!    are planned a whole line at a time. The others follow one by one.
//! 2. [`Split::fill`] stores the new page, and [`Split::rewrite`] stores the old one. The table calls both,
//!    and changes its state after each.
//!
//! Invariants: the plan is complete before anything is stored, so a panic in a callback leaves the table
//! unchanged. An entry that stays keeps its line. A line stays closed if such an entry has passed it. The new
//! page has no deleted slot.

use super::page::{LAST, LINE_SLOTS, LINES, Lines, Page, Words, after, before, first_free, home, is_closed};
use super::secret::Mixed;
use super::slot::{FAR, Fingerprint, HASH_BITS_MIN, Slot, SlotMask};
use crate::format::address::Address;

/// The slots of a whole page.
type Plan = [Words; LINES];

/// The planned contents of the two pages.
pub(super) struct Split {
    /// The entries that stay.
    old_page: Plan,
    /// The entries that move.
    new_page: Plan,
}

/// The plan of a split for one entry.
struct PlannedEntry {
    /// Whether the entry moves to the new page.
    moves: bool,
    /// The entry with its fingerprint after the split.
    slot: Slot,
    /// The home line of the entry. It is exact only if the entry moves.
    home: usize,
}

impl PlannedEntry {
    /// Plans the entry `slot`, which lies in `line`. Returns `None` if it needs a hash that is unavailable.
    #[cfg_attr(optimized, inline(always))]
    fn of(
        slot: Slot,
        line: usize,
        consumed: u32,
        hash_of: &mut impl FnMut(Address) -> Option<Mixed>,
    ) -> Option<Self> {
        // A used-up fingerprint needs new bits. A moving entry needs its home line, which a distance of `FAR`
        // does not reveal.
        let needs_hash = slot.hash_bits() < HASH_BITS_MIN || (slot.distance() == FAR && slot.moves());
        if !needs_hash {
            return Some(Self {
                moves: slot.moves(),
                slot: slot.shifted(),
                home: before(line, slot.distance()),
            });
        }
        let mixed = hash_of(slot.address())?;
        let refilled = slot.with_fingerprint(Fingerprint::new(mixed, consumed + 1));
        Some(Self { moves: mixed.bit(consumed), slot: refilled, home: home(mixed) })
    }
}

impl Split {
    /// Plans the split of a page that the first `consumed` bits of a hash choose. `hash_of` reads a hash from
    /// the log. It is called for entries with too short a fingerprint, and for moving entries whose home is
    /// unknown. Returns `None` if a hash is unavailable, because an entry in the wrong page would be lost.
    pub(super) fn plan(
        page: &Page,
        consumed: u32,
        mut hash_of: impl FnMut(Address) -> Option<Mixed>,
    ) -> Option<Self> {
        let empty = [[Slot::EMPTY; LINE_SLOTS]; LINES];
        let mut split = Self { old_page: empty, new_page: empty };
        // The entries that need a closer look, each with its position.
        let mut others = Vec::with_capacity(LINES);
        for line in 0..LINES {
            let mut words = page.line(line);
            for at in SlotMask::displaced_or_short(&words).map(|at| at % LINE_SLOTS) {
                others.push((std::mem::replace(&mut words[at], Slot::EMPTY), line, at));
            }
            split.divide(line, &words);
        }
        // For each line of the old page, whether an entry that stays has passed it.
        let mut passed = [false; LINES];
        for (slot, line, at) in others {
            let entry = PlannedEntry::of(slot, line, consumed, &mut hash_of)?;
            if entry.moves {
                put(&mut split.new_page, entry.slot, entry.home);
            } else {
                split.old_page[line][at] = entry.slot;
                mark_passed(&mut passed, page, line, entry.slot.distance());
            }
        }
        repair_last_slots(&mut split.old_page, passed);
        Some(split)
    }

    /// Plans the entries of a line, which are all at home. Those that move close up, so that younger entries will follow
    /// them. Half of the entries move, so a branch on that would often be mispredicted.
    #[inline]
    fn divide(&mut self, line: usize, words: &Words) {
        let mut moved = 0;
        for (slot, old) in words.iter().zip(&mut self.old_page[line]) {
            let [staying, moving] = slot.divided();
            *old = staying;
            self.new_page[line][moved % LINE_SLOTS] = moving;
            moved += usize::from(slot.moves());
        }
        if words[LAST] == Slot::DELETED {
            self.old_page[line][LAST] = Slot::EMPTY;
        }
    }

    /// Stores the entries that move, in their new page.
    pub(super) fn fill(&self, page: &Page) {
        page.fill(&self.new_page);
    }

    /// Stores the entries that stay in the old page.
    pub(super) fn rewrite(&self, page: &Page) {
        page.fill(&self.old_page);
    }
}

/// Only a full line may have an entry in its last slot. So in each other line, this moves that entry to a
/// free slot. It then marks the last slot as deleted if an entry has passed the line, which keeps the line
/// closed.
#[inline]
fn repair_last_slots(page: &mut Plan, passed: [bool; LINES]) {
    for (words, is_passed) in page.iter_mut().zip(passed) {
        if let Some(free) = first_free(words) {
            // The swap does nothing if the free slot is the last one.
            words.swap(free, LAST);
            if is_passed {
                words[LAST] = Slot::DELETED;
            }
        }
    }
}

/// Marks the lines that an entry in `line` has passed on its way from home, `distance` lines earlier.
fn mark_passed(passed: &mut [bool; LINES], page: &Page, line: usize, distance: usize) {
    for step in 1..LINES {
        let earlier = before(line, step);
        // The distance `FAR` means that or more, so such an entry may have passed every closed line before
        // it.
        let may_have_passed = step <= distance || (distance >= FAR && is_closed(&page.line(earlier)));
        if !may_have_passed {
            break;
        }
        passed[earlier] = true;
    }
}

/// Puts an entry into the first free slot from its home on. The entries come from one page, so they always fit.
fn put(page: &mut Plan, entry: Slot, home: usize) {
    let free = (0..LINES).find_map(|distance| Some((distance, first_free(&page[after(home, distance)])?)));
    let (distance, slot) = free.expect("no more entries move than a page has slots");
    page[after(home, distance)][slot] = entry.at_distance(distance);
}
