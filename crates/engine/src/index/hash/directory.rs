//! The directory of pages. It allocates blocks of pages on demand, and loads them lazily from a checkpoint.
//!
//! Every lookup reads the directory. A block has several pages to keep it small: at ten million keys it takes
//! 30 KB, and stays in the cache.
//!
//! Invariant: a page never moves. So the directory grows without a copy, and readers need no lock.

use super::chunks::{Block, Chunks};
use super::encoding::{PageSource, pages_of};
use super::filter::Filter;
use super::page::Page;
use crate::env::lock::OnceLock;
use crate::env::sync::atomic::{AtomicU64, Ordering};
use crate::env::{Slab, Trigger, will_read_now};
use crate::format::bytes::length_u64;

#[cfg(not(loom))]
mod size {
    /// 64 KiB of pages.
    pub(in crate::index::hash) const BLOCK_PAGES: usize = 16;
    pub(in crate::index::hash) const LEAF_BLOCKS: usize = 1024;
    pub(super) const LEAVES: usize = 1024;
}
#[cfg(loom)]
mod size {
    pub(in crate::index::hash) const BLOCK_PAGES: usize = 2;
    pub(in crate::index::hash) const LEAF_BLOCKS: usize = 2;
    pub(super) const LEAVES: usize = 2;
}
use size::LEAVES;
pub(super) use size::{BLOCK_PAGES, LEAF_BLOCKS};

/// The largest number of pages: at the default size more than 8 * 10^9 slots, 64 GiB.
pub(super) const PAGES_MAX: u64 = (BLOCK_PAGES * LEAF_BLOCKS * LEAVES) as u64;

/// The preload starts when lookups have needed one in this many groups of the checkpoint. So a short-lived
/// process does not load the whole table.
const DEMAND_SHARE: u64 = 16;
/// The preload asks the disk for this many groups ahead.
const GROUPS_AHEAD: u64 = 16;

/// The second level of the directory: the blocks of consecutive pages.
#[derive(Debug)]
struct Leaf {
    blocks: [OnceLock<Slab<Block>>; LEAF_BLOCKS],
    chunks: Chunks,
}

/// Maps page numbers to pages.
#[derive(Debug)]
pub(super) struct Directory {
    leaves: Box<[OnceLock<Box<Leaf>>; LEAVES]>,
    memory_bytes: AtomicU64,
    /// The source of the pages that are not loaded yet.
    source: Option<PageSource>,
    /// The number of loaded groups. Relaxed, because it only decides when the preload begins.
    read_groups: AtomicU64,
    /// Wakes the task that calls [`Directory::preload`].
    pub(super) in_demand: Trigger,
}

impl Directory {
    /// An empty directory.
    pub(super) fn new() -> Self {
        let leaves: Box<[OnceLock<Box<Leaf>>; LEAVES]> = boxed(OnceLock::new);
        let memory_bytes = AtomicU64::new(length_u64(size_of_val(&*leaves)));
        Self {
            leaves,
            memory_bytes,
            source: None,
            read_groups: AtomicU64::new(0),
            in_demand: Trigger::default(),
        }
    }

    /// A directory with the pages of a checkpoint.
    pub(super) fn of(source: PageSource) -> Self {
        Self { source: Some(source), ..Self::new() }
    }

    /// The page with this number.
    ///
    /// # Panics
    ///
    /// If the page does not exist.
    #[inline]
    pub(super) fn page(&self, number: u64) -> &Page {
        self.filtered(number).0
    }

    /// Like [`Self::page`], with the filter of the page.
    #[inline(always)]
    pub(super) fn filtered(&self, number: u64) -> (&Page, &Filter) {
        let (leaf, block, page) = split_number(number);
        let found = self.leaves[leaf].get().and_then(|leaf| leaf.blocks[block].get());
        match found {
            Some(block) => (&block[0].pages[page], &block[0].filters[page]),
            None => self.fetch(number),
        }
    }

    /// Loads a page from the checkpoint on its first use.
    #[cold]
    fn fetch(&self, number: u64) -> (&Page, &Filter) {
        let is_held = self.source.as_ref().is_some_and(|source| number < source.pages());
        assert!(is_held, "a page exists before the state refers to it");
        self.make(number)
    }

    /// Returns a page, and allocates its block if necessary.
    pub(super) fn make(&self, number: u64) -> (&Page, &Filter) {
        let (leaf, block, page) = split_number(number);
        let leaf = self.leaves[leaf].get_or_init(|| {
            let leaf = Leaf { blocks: std::array::from_fn(|_| OnceLock::new()), chunks: Chunks::default() };
            self.account(size_of::<Leaf>());
            Box::new(leaf)
        });
        let block = leaf.blocks[block].get_or_init(|| self.block_of(number, &leaf.chunks));
        (&block[0].pages[page], &block[0].filters[page])
    }

    /// Reads all pages of the checkpoint, if this many changes would need most of them anyway.
    pub(super) fn expect_changes(&self, count: usize) {
        let is_needed = |source: &&PageSource| length_u64(count) >= source.groups();
        if let Some(source) = self.source.as_ref().filter(is_needed) {
            source.all_groups(|group| {
                self.make(group * BLOCK_PAGES as u64);
                true
            });
        }
    }

    /// The memory that all pages of the checkpoint take once they are loaded.
    pub(super) fn source_bytes(&self) -> u64 {
        self.source.as_ref().map_or(0, |source| source.groups() * length_u64(size_of::<Block>()))
    }

    /// Loads the rest of the checkpoint, if lookups have needed enough of it. Returns early when `continues`
    /// returns `false`.
    pub(super) fn preload(&self, continues: &dyn Fn() -> bool) {
        let Some(source) = &self.source else { return };
        if self.read_groups.load(Ordering::Relaxed) < source.groups().div_ceil(DEMAND_SHARE) {
            return;
        }
        for group in (0..source.groups()).take_while(|_| continues()) {
            if group + GROUPS_AHEAD < source.groups() {
                self.with_unread_group(group + GROUPS_AHEAD, source.pages(), will_read_now);
            }
            self.make(group * BLOCK_PAGES as u64);
        }
    }

    /// Allocates the block of a page, and fills it from the checkpoint if there is one.
    fn block_of(&self, number: u64, chunks: &Chunks) -> Slab<Block> {
        let (block, taken) = chunks.block(number);
        self.account(taken);
        if let Some(source) = &self.source {
            if self.read_groups.fetch_add(1, Ordering::Relaxed) + 1 == source.groups().div_ceil(DEMAND_SHARE)
            {
                self.in_demand.fire();
            }
            source.read(number / BLOCK_PAGES as u64, |page, words| {
                block[0].pages[page].fill(words);
                block[0].filters[page].fill(words);
            });
        }
        block
    }

    /// Calls `read` with the bytes of a group in the checkpoint, if no lookup has loaded the group and it has
    /// as many pages there as in a table of `pages` pages.
    pub(super) fn with_unread_group<T>(
        &self,
        group: u64,
        pages: u64,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Option<T> {
        let source = self.source.as_ref()?;
        let (leaf, block, _) = split_number(group * BLOCK_PAGES as u64);
        let is_read = self.leaves[leaf].get().is_some_and(|leaf| leaf.blocks[block].get().is_some());
        let is_same = pages_of(group, pages) == pages_of(group, source.pages());
        if is_read || !is_same { None } else { source.with_group(group, read) }
    }

    /// Releases the checkpoint. The pages that are not loaded yet are lost.
    pub(super) fn release(&self) {
        self.source.iter().for_each(PageSource::release);
    }

    /// The memory of all allocated pages and of the directory itself.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    fn account(&self, bytes: usize) {
        self.memory_bytes.fetch_add(length_u64(bytes), Ordering::Relaxed);
    }
}

#[inline]
fn split_number(number: u64) -> (usize, usize, usize) {
    let number = usize::try_from(number).expect("a page number fits the address space");
    (number / BLOCK_PAGES / LEAF_BLOCKS, number / BLOCK_PAGES % LEAF_BLOCKS, number % BLOCK_PAGES)
}

/// An array that is too large for the stack.
fn boxed<T, const N: usize>(make: impl Fn() -> T) -> Box<[T; N]> {
    let made: Box<[T]> = (0..N).map(|_| make()).collect();
    made.try_into().unwrap_or_else(|_| unreachable!("it was made with this length"))
}
