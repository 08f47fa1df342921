//! Preserves the table as of one moment, so that a checkpoint can read it page by page while writes continue.
//!
//! A bulk load changes every page within moments. Copies of all pages would double the memory of the table,
//! so the undo records hold single slots while they are few.
//!
//! Invariant: the undo records can restore every frozen page that the checkpoint has not taken yet. So the
//! writer calls [`Freeze::before_store`] or [`Freeze::before_change`] before it changes a page. Both sides
//! hold the writer lock of the index; readers are not involved.

use std::collections::BTreeMap;

use super::encoding::{TableHeader, Words};
use super::page::{LINE_SLOTS, Lines, Page, SlotPosition};
use super::slot::Slot;
use crate::env::sync::Mutex;
use crate::env::sync::atomic::{AtomicBool, Ordering};
use crate::env::{Scratch, SpillVec, will_read};

/// A page is copied when this many of its slots are saved, which take a quarter of its size.
const SLOTS_MAX: usize = 64;

/// The undo records of a frozen table.
#[derive(Debug)]
pub(super) struct Freeze {
    // Relaxed: the writer lock of the index orders `begin` before later changes.
    is_on: AtomicBool,
    frozen: Mutex<Option<Frozen>>,
}

#[derive(Debug)]
struct Frozen {
    header: TableHeader,
    pages: u64,
    /// The first page that was not taken yet.
    next: u64,
    /// The pages that changed since the freeze.
    kept: BTreeMap<u64, UndoRecords>,
    copies: SpillVec<Words>,
}

/// The undo records of one page.
#[derive(Debug, Default)]
struct UndoRecords {
    /// The slots that were overwritten, oldest first, each with its number in the page.
    slots: Vec<(usize, Slot)>,
    /// The index in `Frozen::copies` of the page as it was after these stores.
    copy: Option<usize>,
}

impl Freeze {
    pub(super) fn new() -> Self {
        Self { is_on: AtomicBool::new(false), frozen: Mutex::new(None) }
    }

    /// Freezes the table in its current state.
    pub(super) fn begin(&self, header: TableHeader, pages: u64, scratch: &Scratch) {
        *self.frozen() =
            Some(Frozen { header, pages, next: 0, kept: BTreeMap::new(), copies: SpillVec::new(scratch) });
        self.is_on.store(true, Ordering::Relaxed);
    }

    /// Ends the freeze, and frees the undo records.
    pub(super) fn end(&self) {
        self.is_on.store(false, Ordering::Relaxed);
        *self.frozen() = None;
    }

    /// Call this before changing one slot of a page.
    #[inline]
    pub(super) fn before_store(&self, number: u64, page: &Page, position: SlotPosition) {
        if self.is_on.load(Ordering::Relaxed) {
            self.keep(number, page, Some(position));
        }
    }

    /// Call this before any other change of a page.
    #[inline]
    pub(super) fn before_change(&self, number: u64, page: &Page) {
        if self.is_on.load(Ordering::Relaxed) {
            self.keep(number, page, None);
        }
    }

    #[cold]
    fn keep(&self, number: u64, page: &Page, position: Option<SlotPosition>) {
        let mut guard = self.frozen();
        let Some(frozen) = &mut *guard else { return };
        if !(frozen.next..frozen.pages).contains(&number) {
            return;
        }
        let kept = frozen.kept.entry(number).or_default();
        if kept.copy.is_some() {
            return;
        }
        match position {
            Some(SlotPosition { line, slot }) if kept.slots.len() < SLOTS_MAX => {
                kept.slots.push((line * LINE_SLOTS + slot, page.line(line)[slot]));
            }
            _ => {
                kept.copy = Some(frozen.copies.len());
                frozen.copies.push(page.words());
            }
        }
    }

    /// The metadata of the frozen table, if there is one.
    pub(super) fn header(&self) -> Option<TableHeader> {
        self.frozen().as_ref().map(|frozen| frozen.header)
    }

    /// Calls `show` with the frozen contents of the next pages up to `end`. `now` returns the current
    /// contents of a page.
    pub(super) fn take(&self, end: u64, now: impl Fn(u64) -> Words, mut show: impl FnMut(&Words)) {
        let mut guard = self.frozen();
        let Some(frozen) = &mut *guard else { return };
        for copy in frozen.kept.range(..end).filter_map(|(_, kept)| kept.copy) {
            will_read(&frozen.copies[copy..=copy]);
        }
        while frozen.next < end.min(frozen.pages) {
            let UndoRecords { slots, copy } = frozen.kept.remove(&frozen.next).unwrap_or_default();
            let mut words = copy.map_or_else(|| now(frozen.next), |copy| frozen.copies[copy]);
            for (at, slot) in slots.into_iter().rev() {
                words.as_flattened_mut()[at] = slot;
            }
            show(&words);
            frozen.next += 1;
        }
        if frozen.next == frozen.pages {
            // The rest of the checkpoint takes long, and needs no copy.
            frozen.copies = SpillVec::new(Scratch::unbounded());
        }
    }

    /// Skips the next pages up to `end`, none of which has changed.
    pub(super) fn skip(&self, end: u64) {
        if let Some(frozen) = &mut *self.frozen() {
            frozen.next = end;
        }
    }

    /// The number of pages that were copied whole.
    #[cfg(all(test, not(loom)))]
    pub(super) fn copies(&self) -> usize {
        self.frozen().as_ref().map_or(0, |frozen| frozen.copies.len())
    }

    /// Whether one of these pages changed since the freeze.
    pub(super) fn has_kept(&self, pages: std::ops::Range<u64>) -> bool {
        self.frozen().as_ref().is_some_and(|frozen| frozen.kept.range(pages).next().is_some())
    }

    fn frozen(&self) -> crate::env::sync::MutexGuard<'_, Option<Frozen>> {
        self.frozen.lock().expect("no thread panicked while saving a page")
    }
}
