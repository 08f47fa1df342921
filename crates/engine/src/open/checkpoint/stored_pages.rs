//! Reads the pages of the hash index from the files of a checkpoint: a page of the base, with the changes of each
//! delta applied to it.
//!
//! Invariant: a page is verified each time that it is returned. The changes were verified once, and are in memory.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::env::Helpers;
use crate::format::checkpoint::SectionKind;
use crate::index::{SlotChange, TableHeader, changed_page, pages_in};
use crate::log::checkpoint::reader::Checkpoint;

/// The pages in a chunk of a checkpoint of version 3.
const FORMER_CHUNK_PAGES: u64 = 16;

#[derive(Debug)]
pub(super) struct StoredPages {
    checkpoint: Arc<Checkpoint>,
    /// The section with the pages of the base.
    section: usize,
    /// The number of pages in the base. Later pages are empty there.
    base_pages: u64,
    /// The number of pages in a chunk. The last chunk may have fewer.
    chunk_pages: u64,
    /// The sorted changes of each delta, oldest first.
    changes: Vec<Vec<SlotChange>>,
}

impl StoredPages {
    /// Returns `None` if the changes are damaged, or if the base contradicts its header.
    pub(super) fn new(checkpoint: &Arc<Checkpoint>) -> Option<Self> {
        let section = checkpoint.of_kind(SectionKind::Slots).next()?;
        let base = &checkpoint.layer_of(section).header;
        let (state, len) = base.slots;
        let base_pages = TableHeader { state, len }.pages()?;
        let chunk_pages = if base.has_short_parts() { 1 } else { FORMER_CHUNK_PAGES };
        if checkpoint.section(section).chunks.len() as u64 != base_pages.div_ceil(chunk_pages) {
            return None;
        }
        let oldest_first = checkpoint.of_kind(SectionKind::SlotChanges).rev();
        let changes = oldest_first.map(|section| checkpoint.tuples_in(section)).collect::<Option<_>>()?;
        Some(Self { checkpoint: Arc::clone(checkpoint), section, base_pages, chunk_pages, changes })
    }

    fn chunk_of(&self, page: u64) -> usize {
        usize::try_from(page / self.chunk_pages).expect("the table is in memory")
    }

    /// An encoded page; `None` if it is damaged.
    pub(super) fn page(&self, number: u64) -> Option<Bytes> {
        let in_base = if number < self.base_pages { Some(self.page_of_base(number)?) } else { None };
        changed_page(number, in_base, &self.changes)
    }

    fn page_of_base(&self, number: u64) -> Option<Bytes> {
        let chunk = self.checkpoint.chunk(self.section, self.chunk_of(number))?;
        let page = pages_in(&chunk).nth(usize::try_from(number % self.chunk_pages).ok()?)?;
        Some(chunk.slice_ref(page))
    }

    pub(super) fn damaged(&self) -> impl Iterator<Item = u64> {
        self.will_read(0..self.base_pages);
        (0..self.base_pages).filter(|page| self.page_of_base(*page).is_none())
    }

    /// Whether all pages are valid. Reads the section as a whole, which takes fewer and longer requests.
    pub(super) fn are_intact(&self, helpers: Helpers) -> bool {
        let Some(bytes) = self.checkpoint.verified(self.section, helpers) else { return false };
        pages_in(bytes).count() as u64 == self.base_pages
    }

    pub(super) fn will_read(&self, pages: Range<u64>) {
        let end = self.chunk_of(pages.end.next_multiple_of(self.chunk_pages));
        self.checkpoint.will_read_chunks(self.section, self.chunk_of(pages.start)..end);
    }

    pub(super) fn before_cold_read(&self, address: usize) {
        self.checkpoint.before_cold_read(self.section, address);
    }
}
