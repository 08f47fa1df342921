//! [`SlotHint`]: where a commit has found the slot of a key, so that it locates each slot only once.
//!
//! A commit calls `locate` and `first_at` before it writes the log, and `replace_at` or `insert_if_unmatched` afterwards.
//!
//! Invariant: a stale hint only costs a search. It never changes the slot of another key.

use super::{Probe, Search, SlotTable, Target, search};
use crate::format::address::Address;
use crate::index::hash::directory::PAGES_MAX;
use crate::index::hash::page::{LINE_SLOTS, LINES, Lines, Page, SlotPosition};
use crate::index::hash::slot::{Fingerprint, Slot};
use crate::index::hash::state::State;

const _: () = assert!(PAGES_MAX <= 1 << 32 && LINES <= 256 && LINE_SLOTS <= 256, "a hint has narrow fields");

/// The fields are narrow, because each row of a commit has a hint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotHint<'t> {
    /// `None` if the page is only in the checkpoint.
    page: Option<&'t Page>,
    /// The state in which the page and the fingerprint are those of the hash.
    state: State,
    page_number: u32,
    fingerprint: Fingerprint,
    home: u8,
    /// The slot of the first candidate, or else the start of the home line.
    line: u8,
    slot: u8,
}

impl SlotHint<'_> {
    pub(crate) const NONE: Self = Self {
        page: None,
        state: State::FIRST,
        page_number: 0,
        fingerprint: Fingerprint::ANY,
        home: 0,
        line: 0,
        slot: 0,
    };

    /// Prefetches the line of the slot, its filter, and the next line, into which it overflows.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn prefetch(&self) {
        if let Some(page) = self.page {
            page.prefetch_filter(self.line.into());
            page.prefetch_pair(self.line.into());
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn position(&self) -> SlotPosition {
        // The remainders change nothing, but save the bounds checks.
        SlotPosition { line: usize::from(self.line) % LINES, slot: usize::from(self.slot) % LINE_SLOTS }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "see the assertion above")]
impl SlotTable {
    /// Chooses the page of a hash, but does not read it.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn locate(&self, hash: u64) -> SlotHint<'_> {
        if let Some((state, _, Target { page_number, page, home, fingerprint })) = self.target_in_memory(hash)
        {
            let page_number = page_number as u32;
            let home = home as u8;
            return SlotHint { page: Some(page), state, page_number, fingerprint, home, line: home, slot: 0 };
        }
        self.fetch_without_hint(hash);
        SlotHint::NONE
    }

    #[cold]
    fn fetch_without_hint(&self, hash: u64) {
        self.start_ahead(hash);
    }

    /// Prefetches the slots of a hash that is about to be changed.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn fetch(&self, hash: u64) {
        self.locate(hash).prefetch();
    }

    /// [`Self::first`] for a located hash. Notes the slot of the candidate in `hint`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn first_at(&self, hint: &mut SlotHint<'_>, hash: u64) -> Probe {
        let Some(page) = hint.page else { return self.first_without_hint(hash) };
        let SlotHint { home, fingerprint, .. } = *hint;
        if page.filter(home.into()).admits(fingerprint)
            && let Some((address, position)) = page.first_with_position(home.into(), fingerprint)
        {
            hint.line = position.line as u8;
            hint.slot = position.slot as u8;
            return Probe::At(address);
        }
        // A miss counts only if no split happened meanwhile.
        if hint.state.has_lasted_until(self.state()) { Probe::Absent } else { Probe::Unsure }
    }

    #[cold]
    fn first_without_hint(&self, hash: u64) -> Probe {
        self.first(hash)
    }

    /// The fast path of [`Self::set`]: inserts a key if no entry matches its fingerprint and no split is due.
    /// Returns whether it did.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn insert_if_unmatched(&self, hint: &SlotHint<'_>, hash: u64, address: Address) -> bool {
        let len = self.len();
        let state = self.state();
        if len >= state.split_due_at() {
            return false;
        }
        let Target { page_number, page, home, fingerprint } = match *hint {
            SlotHint { page: Some(page), page_number, fingerprint, home, .. } if hint.state == state => {
                Target { page_number: page_number.into(), page, home: home.into(), fingerprint }
            }
            _ => self.page_to_write(hash),
        };
        let result = search(page, home, fingerprint, &mut |_| true);
        let Search::Absent { free: Some((position, distance)), .. } = result else { return false };
        page.admit(home, fingerprint);
        self.store(page_number, page, position, Slot::new(fingerprint, distance, address));
        self.set_len(len + 1);
        true
    }

    /// Changes the address of an entry, without a search if the entry is still in the slot of `hint`. Returns
    /// whether the entry was found.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn replace_at(&self, hint: &SlotHint<'_>, hash: u64, from: Address, to: Address) -> bool {
        if let Some(page) = hint.page {
            // The writer sees each address in at most one slot, so the address alone identifies the entry.
            let slot = page.load(hint.position());
            if slot.is_entry() && slot.address() == from {
                self.store(hint.page_number.into(), page, hint.position(), slot.with_address(to));
                return true;
            }
        }
        std::hint::cold_path();
        self.replace(hash, from, to)
    }
}
