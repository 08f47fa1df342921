//! Splits a page in two: plans both pages first, and then stores them.
//!
//! Invariants: the plan is complete before anything is stored, so a panic in a callback leaves the table
//! unchanged. An entry that stays keeps its line. A line stays closed if such an entry has passed it. The new
//! page is filled as if by insertions, so it has no deleted slot. The table orders the stores of the pages
//! and the state.

use std::hint::select_unpredictable;

use super::page::{LAST, LINE_SLOTS, LINES, Lines, Page, Words, after, before, first_free, home, is_closed};
use super::secret::Mixed;
use super::slot::{FAR, Fingerprint, HASH_BITS_MIN, Slot};
use crate::format::address::Address;

type Plan = [Words; LINES];

/// The planned contents of the two pages.
pub(super) struct Split {
    stays: Plan,
    moves: Plan,
}

/// What a split does with one entry.
struct PlannedEntry {
    /// Whether the entry moves to the new page.
    moves: bool,
    /// The entry with its fingerprint after the split.
    slot: Slot,
    /// The home line of the entry. It is exact only if the entry moves.
    home: usize,
}

impl Split {
    /// Plans the split of a page that consumes `consumed` bits. `hash_of` reads a hash from the log. It is
    /// called for entries with too short a fingerprint, and for moving entries whose home is unknown. Returns
    /// `None` if a hash is unavailable, because an entry in the wrong page would be lost.
    pub(super) fn plan(
        page: &Page,
        consumed: u32,
        mut hash_of: impl FnMut(Address) -> Option<Mixed>,
    ) -> Option<Self> {
        let empty = [[Slot::EMPTY; LINE_SLOTS]; LINES];
        let mut split = Self { stays: empty, moves: empty };
        let mut passed = [false; LINES];
        let mut filled = [0; LINES];
        for line in 0..LINES {
            let words = page.line(line);
            // Half of the entries move, so a branch on that would be mispredicted half of the time.
            let mut moving = [(Slot::EMPTY, 0); LINE_SLOTS];
            let mut count = 0;
            let mut farthest = 0;
            for (at, slot) in words.into_iter().enumerate().filter(|(_, slot)| slot.is_entry()) {
                let needs_hash = slot.hash_bits() < HASH_BITS_MIN || (slot.distance() == FAR && slot.moves());
                let entry = if needs_hash {
                    let mixed = hash_of(slot.address())?;
                    let slot = slot.with_fingerprint(Fingerprint::new(mixed, consumed + 1));
                    PlannedEntry { moves: mixed.bit(consumed), slot, home: home(mixed) }
                } else {
                    PlannedEntry {
                        moves: slot.moves(),
                        slot: slot.shifted(),
                        home: before(line, slot.distance()),
                    }
                };
                moving[count] = (entry.slot, entry.home);
                count += usize::from(entry.moves);
                split.stays[line][at] = select_unpredictable(entry.moves, Slot::EMPTY, entry.slot);
                farthest = farthest.max(split.stays[line][at].distance());
            }
            for (entry, home) in &moving[..count] {
                put(&mut split.moves, &mut filled, *entry, *home);
            }
            mark_passed(&mut passed, page, line, farthest);
        }
        repair_last_slots(&mut split.stays, passed);
        Some(split)
    }

    /// Stores the entries that move, in their new page.
    pub(super) fn fill(&self, page: &Page) {
        page.fill(&self.moves);
    }

    /// Stores the entries that stay in the old page.
    pub(super) fn rewrite(&self, page: &Page) {
        page.fill(&self.stays);
    }
}

/// In each line with a free slot, frees the last slot. Marks it as deleted if an entry has passed the line.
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

/// Marks the lines that an entry passed on its way from home. For a far entry, marks all that it may have
/// passed.
fn mark_passed(passed: &mut [bool; LINES], page: &Page, line: usize, distance: usize) {
    for step in 1..LINES {
        let earlier = before(line, step);
        if step > distance && (distance < FAR || !is_closed(&page.line(earlier))) {
            break;
        }
        passed[earlier] = true;
    }
}

/// Puts an entry into the first free slot from its home on. The entries come from one page, so they always
/// fit.
fn put(page: &mut Plan, filled: &mut [usize; LINES], entry: Slot, home: usize) {
    let distance = (0..LINES).find(|distance| filled[after(home, *distance)] < LINE_SLOTS);
    let distance = distance.expect("no more entries move than a page has slots");
    let line = after(home, distance);
    page[line][filled[line]] = entry.at_distance(distance);
    filled[line] += 1;
}
