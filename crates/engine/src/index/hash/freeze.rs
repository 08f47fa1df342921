//! Preserves the hash index as of one moment, so that a checkpoint can read it page by page while writes
//! continue.
//!
//! 1. [`Freeze::begin`] fixes the moment. It copies no page.
//! 2. Before the writer changes a page, it saves the old contents in the *undo log* of that page.
//! 3. [`Freeze::take`] restores the pages in order from their undo logs. A page that was taken needs no
//!    more saved contents.
//! 4. [`Freeze::end`] frees all undo logs.
//!
//! A bulk load changes every page within moments, and copies of all pages would double the memory of the
//! table. So the undo logs hold single slots while those are few. After that, or before a change of
//! several slots, they get one copy of the whole page. To restore a page, take that copy or else the current
//! page, and put the saved slots back, newest first.
//!
//! Invariant: the undo logs can restore every frozen page that the checkpoint has not taken yet. So the
//! writer calls [`Freeze::save`] before it changes a page. The writer
//! and the checkpoint both hold the writer lock of the index; readers are not involved.

use std::collections::BTreeMap;

use super::encoding::{TableHeader, Words};
use super::page::{LINE_SLOTS, Lines, Page, SlotPosition};
use super::slot::Slot;
use crate::env::sync::Mutex;
use crate::env::{Scratch, SpillVec, will_read};

/// At most this many single slots are saved for a page. They take a quarter of the memory of a copy.
const SLOTS_MAX: usize = 64;

/// The undo logs of a frozen table.
#[derive(Debug)]
pub(super) struct Freeze {
    frozen: Mutex<Option<Frozen>>,
}

/// A freeze in progress.
#[derive(Debug)]
struct Frozen {
    /// The state and the number of entries of the table at the freeze.
    header: TableHeader,
    /// The number of pages at the freeze. The checkpoint omits later pages.
    pages: u64,
    /// The first page that was not taken yet.
    next_page: u64,
    /// The undo logs of the pages that changed since the freeze, by page number.
    undo: BTreeMap<u64, UndoLog>,
    /// The copies of whole pages. This array may be in a file.
    copies: SpillVec<Words>,
}

#[derive(Debug, Default)]
struct UndoLog {
    /// The slots that were overwritten, oldest first, each with its number in the page.
    slots: Vec<(usize, Slot)>,
    /// The index in `Frozen::copies` of the page as it was after the stores that `slots` undoes.
    copy: Option<usize>,
}

impl Freeze {
    pub(super) fn new() -> Self {
        Self { frozen: Mutex::new(None) }
    }

    /// Freezes the table in its current state.
    pub(super) fn begin(&self, header: TableHeader, pages: u64, scratch: &Scratch) {
        *self.frozen() = Some(Frozen {
            header,
            pages,
            next_page: 0,
            undo: BTreeMap::new(),
            copies: SpillVec::new(scratch),
        });
    }

    /// Ends the freeze, and frees the undo logs.
    pub(super) fn end(&self) {
        *self.frozen() = None;
    }

    /// Saves the slot at `position` of page `number`, or the whole page if `position` is `None`.
    pub(super) fn save(&self, number: u64, page: &Page, position: Option<SlotPosition>) {
        let mut guard = self.frozen();
        let Some(frozen) = &mut *guard else { return };
        let is_still_needed = (frozen.next_page..frozen.pages).contains(&number);
        if !is_still_needed {
            return;
        }
        let undo = frozen.undo.entry(number).or_default();
        // The copy undoes all later changes.
        if undo.copy.is_some() {
            return;
        }
        match position {
            Some(SlotPosition { line, slot }) if undo.slots.len() < SLOTS_MAX => {
                undo.slots.push((line * LINE_SLOTS + slot, page.line(line)[slot]));
            }
            _ => {
                undo.copy = Some(frozen.copies.len());
                frozen.copies.push(page.words());
            }
        }
    }

    /// The metadata of the frozen table, if there is one.
    pub(super) fn header(&self) -> Option<TableHeader> {
        self.frozen().as_ref().map(|frozen| frozen.header)
    }

    /// Calls `visit` with the frozen contents of each page that was not taken yet, up to but excluding page
    /// `end`. `current_page` returns the current contents of a page.
    pub(super) fn take(&self, end: u64, current_page: impl Fn(u64) -> Words, mut visit: impl FnMut(&Words)) {
        let mut guard = self.frozen();
        let Some(frozen) = &mut *guard else { return };
        // The copies may be in a file, so ask the disk for all of them first.
        for copy in frozen.undo.range(..end).filter_map(|(_, undo)| undo.copy) {
            will_read(&frozen.copies[copy..=copy]);
        }
        while frozen.next_page < end.min(frozen.pages) {
            let UndoLog { slots, copy } = frozen.undo.remove(&frozen.next_page).unwrap_or_default();
            let mut words = match copy {
                Some(copy) => frozen.copies[copy],
                None => current_page(frozen.next_page),
            };
            for (at, slot) in slots.into_iter().rev() {
                words.as_flattened_mut()[at] = slot;
            }
            visit(&words);
            frozen.next_page += 1;
        }
        if frozen.next_page == frozen.pages {
            // Free the copies now, because the freeze lasts while the other parts of the checkpoint are
            // written.
            frozen.copies = SpillVec::new(Scratch::unbounded());
        }
    }

    /// Skips the next pages up to `end`, none of which has changed.
    pub(super) fn skip(&self, end: u64) {
        if let Some(frozen) = &mut *self.frozen() {
            frozen.next_page = end;
        }
    }

    /// The number of pages that were copied whole.
    #[cfg(all(test, not(loom)))]
    pub(super) fn copies(&self) -> usize {
        self.frozen().as_ref().map_or(0, |frozen| frozen.copies.len())
    }

    fn frozen(&self) -> crate::env::sync::MutexGuard<'_, Option<Frozen>> {
        self.frozen.lock().expect("no thread panicked while saving a page")
    }
}
