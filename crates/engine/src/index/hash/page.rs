//! A page of the hash index, and the lookups and removals in its lines.
//!
//! If the home line of an entry is full, the entry goes into the next line with a free slot, and so *passes*
//! the lines between.
//!
//! A removal must not open a line that an entry has passed, or lookups would miss that entry. So it marks the
//! last slot of such a line as deleted, which holds no entry but keeps the line closed.
//!
//! Invariants:
//! - An entry is in its home line or a later one, wrapping around. All lines from its home up to its own are
//!   closed.
//! - Only a last slot is marked as deleted, and only while the stored distances say that an entry may have
//!   passed its line.
//! - An entry moves only from the last slot of a line to another slot of that line, and is stored there
//!   first. Readers load the last slot first, so they cannot miss it.
//! - The [`Filter`] of a line admits an entry with that home before the entry is stored.
//! - Only the writer stores, with `Release`. Every load is `Acquire`.

use super::filter::Filter;
use super::secret::Mixed;
use super::slot::{FAR, Fingerprint, Slot, SlotMask};
use super::table::Probe;
use crate::env::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use crate::env::{prefetch, prefetch_lines};
use crate::format::address::Address;
use crate::likely::{likely_some, require};

#[cfg(not(loom))]
mod size {
    /// The number of slots in a cache line.
    pub(in crate::index::hash) const LINE_SLOTS: usize = 8;
    /// The number of hash bits that choose the home line.
    pub(in crate::index::hash) const LINE_BITS: u32 = 6;
    /// A group has 64 KiB of slots.
    pub(in crate::index::hash) const GROUP_PAGES: usize = 16;
}
/// Small enough for a model checker to explore all interleavings.
#[cfg(loom)]
mod size {
    pub(in crate::index::hash) const LINE_SLOTS: usize = 2;
    pub(in crate::index::hash) const LINE_BITS: u32 = 1;
    pub(in crate::index::hash) const GROUP_PAGES: usize = 2;
}
pub(super) use size::{GROUP_PAGES, LINE_BITS, LINE_SLOTS};

pub(super) const LINES: usize = 1 << LINE_BITS;
pub(super) const PAGE_SLOTS: u64 = (LINES * LINE_SLOTS) as u64;

/// The last slot of a line, the one that closes it.
pub(super) const LAST: usize = LINE_SLOTS - 1;

/// The slots of a line as they were loaded.
pub(super) type Words = [Slot; LINE_SLOTS];

/// One cache line.
#[derive(Debug)]
#[cfg_attr(not(loom), derive(bytemuck::Zeroable))]
#[repr(align(64))]
struct Line([AtomicU64; LINE_SLOTS]);

/// 4 KiB of slots, and their filters. All zeros is an empty page.
#[derive(Debug)]
#[cfg_attr(not(loom), derive(bytemuck::Zeroable))]
pub(super) struct Page {
    lines: [Line; LINES],
    filters: [AtomicU32; LINES],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotPosition {
    pub(super) line: usize,
    pub(super) slot: usize,
}

/// The home line of a hash.
#[inline]
pub(super) fn home(mixed: Mixed) -> usize {
    usize::try_from(mixed.0 % (1 << LINE_BITS)).expect("a line number is small")
}

/// The line `distance` lines after another, wrapping around.
#[inline]
pub(super) fn after(line: usize, distance: usize) -> usize {
    (line + distance) % LINES
}

/// The line `distance` lines before another, wrapping around.
pub(super) fn before(line: usize, distance: usize) -> usize {
    (line + LINES - distance % LINES) % LINES
}

/// Whether a lookup continues past a line.
#[inline]
pub(super) fn is_closed(words: &Words) -> bool {
    words[LAST] != Slot::EMPTY
}

/// The first slot without an entry. The search avoids a branch for each slot, which would be mispredicted.
#[inline]
pub(super) fn first_free(words: &Words) -> Option<usize> {
    SlotMask::without_entry(words).next()
}

/// The lookups in a page, in memory or in a checkpoint.
pub(super) trait Lines {
    fn line(&self, line: usize) -> Words;

    /// The lines that a lookup reads, each with its distance from home, up to and including the first open
    /// line.
    fn probe(&self, home: usize) -> impl Iterator<Item = (usize, Words)> {
        let mut continues = true;
        (0..LINES).map_while(move |distance| {
            if !continues {
                return None;
            }
            let words = self.line(after(home, distance));
            continues = is_closed(&words);
            Some((distance, words))
        })
    }

    /// The address of an entry that matches a fingerprint, in the first line from `home` on that has one.
    #[cfg_attr(optimized, inline(always))]
    fn first(&self, home: usize, fingerprint: Fingerprint) -> Option<Address> {
        self.first_with_position(home, fingerprint).map(|(address, _)| address)
    }

    /// The result of [`Self::first`], and the slot that holds it.
    #[cfg_attr(optimized, inline(always))]
    fn first_with_position(&self, home: usize, fingerprint: Fingerprint) -> Option<(Address, SlotPosition)> {
        for distance in 0..LINES {
            let line = after(home, distance);
            let words = self.line(line);
            if let Some(slot) = fingerprint.among(&words).next() {
                // The remainder changes nothing, but saves a bounds check.
                return Some((words[slot % LINE_SLOTS].address(), SlotPosition { line, slot }));
            }
            if !is_closed(&words) {
                break;
            }
        }
        None
    }

    /// The address of the first entry from a home line on that `is_match` accepts. `matching` selects the
    /// candidates in a line.
    #[inline]
    fn find(
        &self,
        home: usize,
        matching: impl Fn(&Words) -> SlotMask,
        mut is_match: impl FnMut(Address) -> bool,
    ) -> Option<Address> {
        for distance in 0..LINES {
            let words = self.line(after(home, distance));
            for slot in matching(&words) {
                let address = words[slot % LINE_SLOTS].address();
                if is_match(address) {
                    return Some(address);
                }
            }
            if !is_closed(&words) {
                break;
            }
        }
        None
    }
}

impl Lines for [Words; LINES] {
    #[inline]
    fn line(&self, line: usize) -> Words {
        self[line]
    }
}

impl Lines for Page {
    /// Loads the last slot first, so that an entry that moves out of it is not missed.
    #[inline]
    fn line(&self, line: usize) -> Words {
        let mut words = [Slot::EMPTY; LINE_SLOTS];
        for (word, slot) in words.iter_mut().zip(&self.lines[line].0).rev() {
            *word = Slot(slot.load(Ordering::Acquire));
        }
        words
    }

    /// Keeps no copy of the line, and loads the matching slot again. That slot may then have another entry, so
    /// only a caller that compares the key may race with the writer.
    ///
    /// Of several matches in a line it takes the last. That entry is usually the youngest, whose fingerprint is the
    /// longest, so it least often belongs to another key.
    #[cfg_attr(optimized, inline(always))]
    fn first_with_position(&self, home: usize, fingerprint: Fingerprint) -> Option<(Address, SlotPosition)> {
        let home = home % LINES;
        if let Some(found) = self.last_match(home, fingerprint) {
            return Some(found);
        }
        std::hint::cold_path();
        for line in (0..LINES).map(|distance| after(home, distance)) {
            // A line stays closed for as long as an entry has passed it, so this load may come last.
            require!(!self.is_open(line));
            if let Some(found) = self.last_match(after(line, 1), fingerprint) {
                return Some(found);
            }
        }
        None
    }
}

impl Page {
    #[cfg(loom)]
    pub(super) fn new() -> Self {
        Self {
            lines: std::array::from_fn(|_| Line(std::array::from_fn(|_| AtomicU64::new(Slot::EMPTY.0)))),
            filters: std::array::from_fn(|_| AtomicU32::new(0)),
        }
    }

    /// All slots. Only for the writer, or before the page is shared.
    pub(super) fn words(&self) -> [Words; LINES] {
        std::array::from_fn(|line| self.line(line))
    }

    #[cfg_attr(optimized, inline(always))]
    fn last_match(&self, line: usize, fingerprint: Fingerprint) -> Option<(Address, SlotPosition)> {
        loop {
            let slot = likely_some!(fingerprint.last_among(&self.line(line)));
            let position = SlotPosition { line, slot: slot % LINE_SLOTS };
            let found = self.load(position);
            if found != Slot::EMPTY && found != Slot::DELETED {
                return Some((found.address(), position));
            }
            // The entry has left its slot, perhaps for another one of this line.
            std::hint::cold_path();
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn is_open(&self, line: usize) -> bool {
        self.load(SlotPosition { line, slot: LAST }).is_empty()
    }

    /// The only entry that matches a fingerprint. Unsure if there are several, or if the writer interferes.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn only(&self, home: usize, fingerprint: Fingerprint) -> Probe {
        let mut only = Probe::Absent;
        for line in (0..LINES).map(|distance| after(home, distance)) {
            let mut matching = fingerprint.among(&self.line(line));
            if let Some(slot) = matching.next() {
                let found = self.load(SlotPosition { line, slot: slot % LINE_SLOTS });
                if only != Probe::Absent || matching.next().is_some() || !fingerprint.matches(found) {
                    std::hint::cold_path();
                    return Probe::Unsure;
                }
                only = Probe::At(found.address());
            }
            if self.is_open(line) {
                break;
            }
            std::hint::cold_path();
        }
        only
    }

    /// Stores all slots and filters. In each line the last slot comes last, so that an entry that leaves it is stored in
    /// its new slot first.
    pub(super) fn fill(&self, words: &[Words; LINES]) {
        for (line, slots) in words.iter().enumerate() {
            self.set_filter(line, Filter::of(words, line));
            for (slot, word) in slots.iter().enumerate() {
                self.store(SlotPosition { line, slot }, *word);
            }
        }
    }

    #[inline]
    pub(super) fn filter(&self, home: usize) -> Filter {
        Filter(self.filters[home % LINES].load(Ordering::Acquire))
    }

    #[inline]
    fn set_filter(&self, home: usize, filter: Filter) {
        self.filters[home % LINES].store(filter.0, Ordering::Release);
    }

    /// Lets lookups of a fingerprint pass the filter of its home. Call this before an insertion.
    #[inline]
    pub(super) fn admit(&self, home: usize, fingerprint: Fingerprint) {
        self.set_filter(home, self.filter(home).with(fingerprint));
    }

    #[inline]
    pub(super) fn prefetch(&self, home: usize) {
        prefetch(&self.lines[home % LINES]);
    }

    #[inline]
    pub(super) fn prefetch_filter(&self, home: usize) {
        prefetch(&self.filters[home % LINES]);
    }

    /// Fetches a line and the next one, into which it overflows, unless that wraps around.
    #[inline]
    pub(super) fn prefetch_pair(&self, line: usize) {
        prefetch_lines::<2, _>(&self.lines[line % LINES]);
    }

    #[inline]
    pub(super) fn load(&self, position: SlotPosition) -> Slot {
        Slot(self.lines[position.line].0[position.slot].load(Ordering::Acquire))
    }

    #[inline]
    pub(super) fn store(&self, position: SlotPosition, slot: Slot) {
        self.lines[position.line].0[position.slot].store(slot.0, Ordering::Release);
    }

    /// Removes an entry with this home, and opens all lines that were closed only because of it.
    pub(super) fn erase(&self, position: SlotPosition, home: usize) {
        let words = self.line(position.line);
        let is_line_full = words[LAST].is_entry();

        // The last slot is emptied first. So in a full line, its entry moves into the hole.
        if position.slot < LAST {
            self.store(position, if is_line_full { words[LAST] } else { Slot::EMPTY });
        }
        let mut was_opened = false;
        if position.slot == LAST || is_line_full {
            was_opened = self.vacate_last_slot(position.line);
        }

        // Earlier lines may have been closed because the entry passed them, or because this line was closed.
        if position.line != home || was_opened {
            self.open_lines_before(position.line);
        }
        self.set_filter(home, Filter::of(self, home));
    }

    /// Walks back from `start` over the closed lines, and clears each deleted mark that no entry needs any
    /// more.
    #[inline]
    fn open_lines_before(&self, start: usize) {
        for distance in 1..LINES {
            let line = before(start, distance);
            let last = self.line(line)[LAST];
            if last.is_empty() {
                break;
            }
            if !last.is_entry() {
                self.vacate_last_slot(line);
            }
        }
    }

    /// Empties the last slot of a line, or marks it as deleted if an entry may have passed the line. Returns
    /// whether the line is open afterwards.
    fn vacate_last_slot(&self, line: usize) -> bool {
        let is_passed = self.is_passed(line);
        self.store(SlotPosition { line, slot: LAST }, if is_passed { Slot::DELETED } else { Slot::EMPTY });
        !is_passed
    }

    /// Whether an entry has, or may have, passed a line on its way from home.
    fn is_passed(&self, line: usize) -> bool {
        let mut following_lines = self.probe(after(line, 1)).take(LINES - 1);
        following_lines.any(|(lines_between, words)| {
            // An entry here has passed `line` if it is at least this far from home. A slot stores no distance
            // above `FAR`, so an entry with that distance may have passed any line.
            let passing_distance = (lines_between + 1).min(FAR);
            words.iter().any(|slot| slot.is_entry() && slot.distance() >= passing_distance)
        })
    }
}
