//! Notes which slots have changed since the open, so that a delta can save these alone, and applies the saved changes to
//! the pages of a checkpoint.
//!
//! Invariant: the log has every changed slot, or it has ended for good. Only the writer of the table uses it.

use std::sync::PoisonError;

use bytes::Bytes;

use super::encoding::{EncodedPage, Words, encode};
use super::page::{LINE_SLOTS, LINES, PAGE_SLOTS, SlotPosition};
use super::slot::Slot;
use crate::env::lock::{Mutex, MutexGuard};

/// The number of a slot in the whole table, and the new word in that slot.
pub(crate) type SlotChange = [u64; 2];

/// The log ends when it is longer than the table's entries divided by this number, because no delta pays then.
const ENTRIES_DIVISOR: u64 = 16;
/// The log of a small table may have this length.
const LENGTH_MIN: u64 = 256;

/// The numbers of the changed slots, with repeats.
#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    /// `None` once the log has ended.
    slots: Mutex<Option<Vec<u64>>>,
    length_max: u64,
}

impl ChangeLog {
    /// Begins the log of a table with this many entries.
    pub(super) fn new(entries: u64) -> Self {
        Self { slots: Mutex::new(Some(Vec::new())), length_max: LENGTH_MIN.max(entries / ENTRIES_DIVISOR) }
    }

    fn slots(&self) -> MutexGuard<'_, Option<Vec<u64>>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_on(&self) -> bool {
        self.slots().is_some()
    }

    pub(super) fn end(&self) {
        *self.slots() = None;
    }

    /// Notes a store to one slot. Returns whether the log goes on.
    pub(super) fn note_slot(&self, page: u64, SlotPosition { line, slot }: SlotPosition) -> bool {
        self.note([page * PAGE_SLOTS + (line * LINE_SLOTS + slot) as u64])
    }

    /// Notes the slots in which two versions of a page differ.
    pub(super) fn note_page(&self, page: u64, before: &Words, after: &Words) {
        let pairs = before.as_flattened().iter().zip(after.as_flattened());
        let numbered = (page * PAGE_SLOTS..).zip(pairs);
        self.note(numbered.filter(|(_, (old, new))| old != new).map(|(number, _)| number));
    }

    fn note(&self, numbers: impl IntoIterator<Item = u64>) -> bool {
        let mut guard = self.slots();
        let Some(slots) = &mut *guard else { return false };
        slots.extend(numbers);
        guard.take_if(|slots| slots.len() as u64 > self.length_max).is_none()
    }

    /// The changes in ascending order; `None` if the log has ended. `load` reads a slot of a page.
    pub(super) fn changes(&self, load: impl Fn(u64, SlotPosition) -> Slot) -> Option<Vec<SlotChange>> {
        let mut guard = self.slots();
        let slots = guard.as_mut()?;
        slots.sort_unstable();
        slots.dedup();
        Some(
            slots.iter().map(|number| [*number, load(number / PAGE_SLOTS, position_of(*number)).0]).collect(),
        )
    }
}

/// The position in its page of the slot with this number in the table.
fn position_of(number: u64) -> SlotPosition {
    let in_page = usize::try_from(number % PAGE_SLOTS).expect("a page has few slots");
    SlotPosition { line: in_page / LINE_SLOTS, slot: in_page % LINE_SLOTS }
}

/// Joins lists of changes, which come newest first, into one ascending list.
pub(crate) fn joined_changes(lists: &[Vec<SlotChange>]) -> Vec<SlotChange> {
    let mut changes = lists.concat();
    // The sort is stable, so the newest change of each slot stays first.
    changes.sort_by_key(|[number, _]| *number);
    changes.dedup_by_key(|[number, _]| *number);
    changes
}

/// Applies ascending lists of changes, oldest first, to an encoded page. `None` stands for a page that the base lacks.
/// Returns `None` if the page is truncated.
pub(crate) fn changed_page(number: u64, page: Option<Bytes>, lists: &[Vec<SlotChange>]) -> Option<Bytes> {
    let in_page = lists.iter().flat_map(|list| {
        let first = list.partition_point(|[slot, _]| slot / PAGE_SLOTS < number);
        list[first..].iter().take_while(|[slot, _]| slot / PAGE_SLOTS == number)
    });
    let mut changes = in_page.peekable();
    let mut words = match page {
        Some(page) if changes.peek().is_none() => return Some(page),
        Some(page) => EncodedPage::split_off(&mut &page[..])?.decode(),
        None => [[Slot::EMPTY; LINE_SLOTS]; LINES],
    };
    for [slot_number, word] in changes {
        let SlotPosition { line, slot } = position_of(*slot_number);
        words[line][slot] = Slot(*word);
    }
    let mut bytes = Vec::with_capacity(size_of::<Words>());
    encode(&words, &mut bytes);
    bytes.shrink_to_fit();
    Some(bytes.into())
}
