//! Loads a table from a checkpoint, and passes the pages of a frozen table to the writer of a checkpoint.
//!
//! Invariant: the callers of `freeze`, `take_group` and `thaw` exclude the writer of the table.

use std::sync::Arc;

use super::{Len, SlotTable};
use crate::env::sync::atomic::AtomicU64;
use crate::env::{Helpers, Scratch, Trigger};
use crate::format::address::Address;
use crate::index::hash::directory::{BLOCK_PAGES, Directory};
use crate::index::hash::encoding;
use crate::index::hash::encoding::TableHeader;
use crate::index::hash::freeze::Freeze;
use crate::index::hash::mapped::{AnyPage, Groups};
use crate::index::hash::page::Lines;
use crate::index::hash::secret::Secret;
use crate::index::hash::slot::Fingerprint;

impl SlotTable {
    /// The table of a checkpoint, or `None` if the checkpoint is inconsistent.
    pub(crate) fn of_checkpoint(
        secret: u64,
        header: TableHeader,
        groups: Arc<dyn Groups>,
        helpers: Helpers,
    ) -> Option<Self> {
        let directory = Directory::of(header.pages()?, groups, helpers);
        Some(Self {
            secret: Secret::new(secret),
            state: AtomicU64::new(header.state),
            directory,
            len: Len(AtomicU64::new(header.len)),
            freeze: Freeze::new(),
        })
    }

    /// The first candidate in a page that had no copy in memory.
    #[inline(never)]
    pub(super) fn first_mapped(&self, page: u64, home: usize, fingerprint: Fingerprint) -> Option<Address> {
        self.directory.with_page(
            page,
            #[cfg_attr(optimized, inline(always))]
            |page| page.first(home, fingerprint),
        )
    }

    #[inline(never)]
    pub(super) fn prefetch_mapped(&self, page: u64, home: usize) {
        self.directory.with_page(page, |page| match page {
            AnyPage::InMemory(page) => page.prefetch(home),
            AnyPage::Mapped(page) => page.prefetch(home),
        });
    }

    /// See [`Directory::expect_changes`].
    pub(crate) fn expect_changes(&self, count: usize) {
        self.directory.expect_changes(count);
    }

    /// See [`Directory::copy_on_lookup`].
    pub(crate) fn copy_on_lookup(&self) {
        self.directory.copy_on_lookup();
    }

    /// See [`Directory::source_bytes`].
    pub(crate) fn source_bytes(&self) -> u64 {
        self.directory.source_bytes()
    }

    /// See [`Groups::verify`].
    pub(crate) fn verify(&self) {
        self.directory.verify();
    }

    /// See [`Directory::release`].
    pub(crate) fn release(&self) {
        self.directory.release();
    }

    /// Fires when the preload is due.
    pub(crate) fn in_demand(&self) -> &Trigger {
        &self.directory.in_demand
    }

    /// See [`Directory::preload`].
    pub(crate) fn preload(&self, continues: &dyn Fn() -> bool) {
        self.directory.preload(continues);
    }

    /// Preserves the current contents until [`SlotTable::thaw`].
    pub(crate) fn freeze(&self, scratch: &Scratch) -> TableHeader {
        let header = TableHeader { state: self.state().0, len: self.len() };
        self.freeze.begin(header, self.state().pages(), scratch);
        header
    }

    /// Appends the next group of the frozen table to `out`. Take each group once, in order.
    pub(crate) fn take_group(&self, group: u64, out: &mut Vec<u8>) {
        let Some(pages) = self.freeze.header().and_then(TableHeader::pages) else { return };
        let first = group * BLOCK_PAGES as u64;
        let end = first + encoding::pages_of(group, pages) as u64;
        if !self.freeze.has_kept(first..end)
            && let Some(bytes) = self.directory.uncopied_group(group, pages)
        {
            out.extend_from_slice(&bytes);
            self.freeze.skip(end);
            return;
        }
        self.freeze.take(
            end,
            |number| self.directory.page(number).words(),
            |words| encoding::encode(words, out),
        );
    }

    /// Ends the freeze.
    pub(crate) fn thaw(&self) {
        self.freeze.end();
    }
}
