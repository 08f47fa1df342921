//! The part of the hash table that reads and writes checkpoints.
//!
//! **Reading.** An open calls `of_checkpoint`, which copies no page. Lookups read the pages in the mapped
//! file. A page is copied into memory before its first change, or earlier to make lookups faster.
//!
//! **Writing** takes three steps, and commits continue between the calls:
//!
//! 1. `freeze` fixes the contents of the checkpoint. From then on, the table saves the old contents of a page
//!    before it changes the page.
//! 2. `take_group` encodes each group as it was at the freeze.
//! 3. `thaw` frees the saved contents.
//!
//! A delta needs only `changes`.
//!
//! Invariant: the callers of `changes`, `freeze`, `take_group` and `thaw` exclude the writer of the table.

use std::sync::Arc;

use super::{Len, SlotTable};
use crate::env::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::env::{Helpers, Scratch, Trigger};
use crate::format::address::Address;
use crate::index::hash::changes::{ChangeLog, SlotChange};
use crate::index::hash::directory::{Directory, pages_of};
use crate::index::hash::encoding;
use crate::index::hash::encoding::TableHeader;
use crate::index::hash::freeze::Freeze;
use crate::index::hash::mapped::Pages;
use crate::index::hash::page::{Lines, Page, SlotPosition};
use crate::index::hash::secret::Secret;
use crate::index::hash::slot::Fingerprint;
use crate::index::hash::state::State;

impl SlotTable {
    /// The table of a checkpoint, or `None` if the checkpoint is inconsistent.
    pub(crate) fn of_checkpoint(
        secret: u64,
        header: TableHeader,
        pages: Arc<dyn Pages>,
        helpers: Helpers,
    ) -> Option<Self> {
        let directory = Directory::of(header.pages()?, pages, helpers);
        Some(Self {
            secret: Secret::new(secret),
            state: AtomicU64::new(State::of_stored(header.state)?.0),
            directory,
            len: Len(AtomicU64::new(header.len)),
            freeze: Freeze::new(),
            changes: ChangeLog::new(header.len),
            is_observed: AtomicBool::new(true),
        })
    }

    /// The first address that matches `fingerprint`, from the line `home` on, in a page that had no copy in
    /// memory when the probe started.
    #[inline(never)]
    pub(super) fn first_mapped(&self, page: u64, home: usize, fingerprint: Fingerprint) -> Option<Address> {
        self.directory.with_page(
            page,
            #[cfg_attr(optimized, inline(always))]
            |page| page.first(home, fingerprint),
        )
    }

    /// Prefetches the line `home` of a page that had no copy in memory when the probe started.
    #[inline(never)]
    pub(super) fn prefetch_mapped(&self, page: u64, home: usize) {
        self.directory.prefetch(page, home);
    }

    /// Copies all groups of the checkpoint into memory now, if `count` changes would need most of them
    /// anyway.
    pub(crate) fn expect_changes(&self, count: usize) {
        self.directory.expect_changes(count);
    }

    /// Lets lookups copy their pages into memory too, where later lookups are faster.
    pub(crate) fn copy_on_lookup(&self) {
        self.directory.copy_on_lookup();
    }

    /// The memory that all pages of the checkpoint take once they are copied.
    pub(crate) fn source_bytes(&self) -> u64 {
        self.directory.source_bytes()
    }

    /// Verifies all pages of the checkpoint now. The runs of the checkpoint must be loaded.
    pub(crate) fn verify(&self) {
        self.directory.verify();
    }

    /// Releases the checkpoint. From then on, the pages without a copy in memory are empty.
    pub(crate) fn release(&self) {
        self.directory.release();
    }

    /// Fires when so many pages have been copied that [`Self::preload`] is worthwhile.
    pub(crate) fn in_demand(&self) -> &Trigger {
        &self.directory.in_demand
    }

    /// Copies the remaining groups into memory, if enough pages have been needed already. Returns early when
    /// `continues` returns `false`.
    pub(crate) fn preload(&self, continues: &dyn Fn() -> bool) {
        self.directory.preload(continues);
    }

    /// Tells the observers that a slot is about to change.
    #[cold]
    pub(super) fn before_store(&self, number: u64, page: &Page, position: SlotPosition) {
        self.freeze.save(number, page, Some(position));
        if !self.changes.note_slot(number, position) && self.freeze.header().is_none() {
            self.is_observed.store(false, Ordering::Relaxed);
        }
    }

    /// Runs a change of any slots of a page, and tells the observers.
    #[inline]
    pub(super) fn change_page(&self, number: u64, page: &Page, change: impl FnOnce()) {
        if self.is_observed.load(Ordering::Relaxed) {
            self.change_observed_page(number, page, change);
        } else {
            change();
        }
    }

    #[cold]
    fn change_observed_page(&self, number: u64, page: &Page, change: impl FnOnce()) {
        self.freeze.save(number, page, None);
        let before = self.changes.is_on().then(|| page.words());
        change();
        if let Some(before) = before {
            self.changes.note_page(number, &before, &page.words());
        }
    }

    /// The slots that have changed since the open; `None` if those are too many, or if the table is not from a checkpoint.
    pub(crate) fn changes(&self) -> Option<Vec<SlotChange>> {
        self.changes.changes(|number, position| self.directory.page(number).load(position))
    }

    /// Stops noting the changes, because no delta will follow.
    pub(crate) fn forget_changes(&self) {
        self.changes.end();
    }

    /// Preserves the current contents until [`SlotTable::thaw`].
    pub(crate) fn freeze(&self, scratch: &Scratch) -> TableHeader {
        let header = TableHeader { state: self.state().stored(), len: self.len() };
        self.freeze.begin(header, self.state().pages(), scratch);
        self.is_observed.store(true, Ordering::Relaxed);
        header
    }

    /// Appends the next group of the frozen table to `out`. Take each group once, in order.
    pub(crate) fn take_group(&self, group: u64, out: &mut Vec<u8>) {
        let Some(page_count) = self.freeze.header().and_then(TableHeader::pages) else { return };
        let pages = pages_of(group).start..page_count.min(pages_of(group).end);
        // The freeze undoes the later changes of each page before the page is encoded.
        let encode_until = |end: u64, out: &mut Vec<u8>| {
            let current_slots = |page: u64| self.directory.page(page).words();
            self.freeze.take(end, current_slots, |frozen_slots| encoding::encode(frozen_slots, out));
        };
        if self.directory.in_memory(pages.start).is_some() {
            return encode_until(pages.end, out);
        }
        self.directory.will_read(pages.clone());
        for page in pages {
            // A page that was never copied into memory has not changed, so its bytes in the old checkpoint still hold.
            if let Some(bytes) = self.directory.uncopied_page(page) {
                out.extend_from_slice(&bytes);
                self.freeze.skip(page + 1);
            } else {
                encode_until(page + 1, out);
            }
        }
    }

    /// Ends the freeze, and frees the saved contents of the pages.
    pub(crate) fn thaw(&self) {
        self.freeze.end();
        self.is_observed.store(self.changes.is_on(), Ordering::Relaxed);
    }
}
