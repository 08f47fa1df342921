//! The directory of pages. It allocates blocks of pages on demand, and copies them from a checkpoint.
//!
//! Every lookup reads the directory. A block has several pages to keep it small: at ten million keys it takes
//! 30 KB, and stays in the cache.
//!
//! Invariant: a page never moves. So the directory grows without a copy, and readers need no lock.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;

use super::chunks::{Block, Chunks};
use super::encoding::{decode, pages_of};
use super::mapped::{AnyPage, Groups, MappedPages};
use super::page::Page;
use crate::env::lock::OnceLock;
use crate::env::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::env::{Helpers, Slab, Trigger};
use crate::format::bytes::length_u64;
use crate::likely::likely_some;

#[cfg(not(loom))]
mod size {
    /// 64 KiB of pages.
    pub(in crate::index::hash) const BLOCK_PAGES: usize = 16;
    pub(super) const LEAF_BLOCKS: usize = 1024;
    pub(super) const LEAVES: usize = 1024;
}
#[cfg(loom)]
mod size {
    pub(in crate::index::hash) const BLOCK_PAGES: usize = 2;
    pub(super) const LEAF_BLOCKS: usize = 2;
    pub(super) const LEAVES: usize = 2;
}
pub(super) use size::BLOCK_PAGES;
use size::{LEAF_BLOCKS, LEAVES};

/// The largest number of pages: at the default size more than 8 * 10^9 slots, 64 GiB.
pub(super) const PAGES_MAX: u64 = (BLOCK_PAGES * LEAF_BLOCKS * LEAVES) as u64;

/// The preload starts when lookups have needed one in this many groups of the checkpoint. So a short-lived
/// process does not load the whole table.
const DEMAND_SHARE: u64 = 16;
/// The preload asks the disk for this many groups ahead.
const GROUPS_AHEAD: u64 = 16;
/// A helper thread copies this many groups at a time, about 2 MiB.
const GROUPS_AT_ONCE: usize = 32;

/// The second level of the directory: the blocks of consecutive pages.
type Leaf = [OnceLock<Slab<Block>>; LEAF_BLOCKS];

/// Maps page numbers to pages.
#[derive(Debug)]
pub(super) struct Directory {
    leaves: Box<[OnceLock<Box<Leaf>>; LEAVES]>,
    // Relaxed: the count protects no other memory.
    memory_bytes: AtomicU64,
    chunks: Chunks,
    /// The pages of the checkpoint, until the store is closed, and their number.
    source: ArcSwapOption<MappedPages>,
    source_pages: u64,
    helpers: Helpers,
    /// Whether lookups copy their groups too. Relaxed, because both ways give the same answers.
    lookups_copy: AtomicBool,
    /// The number of loaded groups. Relaxed, because it only decides when more are copied.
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
            chunks: Chunks::default(),
            source: ArcSwapOption::empty(),
            source_pages: 0,
            helpers: Helpers::default(),
            lookups_copy: AtomicBool::new(false),
            read_groups: AtomicU64::new(0),
            in_demand: Trigger::default(),
        }
    }

    /// A directory with the pages of a checkpoint.
    pub(super) fn of(pages: u64, groups: Arc<dyn Groups>, helpers: Helpers) -> Self {
        let source = ArcSwapOption::from_pointee(MappedPages::new(pages, groups));
        Self { source, source_pages: pages, helpers, ..Self::new() }
    }

    /// Lets lookups copy their groups into memory, where they are faster.
    pub(super) fn copy_on_lookup(&self) {
        self.lookups_copy.store(true, Ordering::Relaxed);
    }

    /// A page, unless it is only in the checkpoint.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn in_memory(&self, number: u64) -> Option<&Page> {
        let PagePath { leaf, block, page } = PagePath::of(number);
        let leaf = likely_some!(self.leaves[leaf].get());
        Some(&likely_some!(leaf[block].get())[0].pages[page])
    }

    /// Calls `read` with a page, wherever it is.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn with_page<T>(&self, number: u64, read: impl FnOnce(AnyPage<'_>) -> T) -> T {
        if self.in_memory(number).is_none()
            && !self.lookups_copy.load(Ordering::Relaxed)
            && let Some(source) = &*self.source.load()
            && let Some(page) = source.page(number)
        {
            return read(AnyPage::Mapped(page));
        }
        read(AnyPage::InMemory(self.page(number)))
    }

    /// The page with this number, in memory.
    ///
    /// # Panics
    ///
    /// If the page does not exist.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn page(&self, number: u64) -> &Page {
        self.in_memory(number).unwrap_or_else(|| self.fetch(number))
    }

    /// Copies a page from the checkpoint.
    #[cold]
    fn fetch(&self, number: u64) -> &Page {
        assert!(number < self.source_pages, "a page exists before the state refers to it");
        self.make(number)
    }

    /// Returns a page, and allocates its block if necessary.
    pub(super) fn make(&self, number: u64) -> &Page {
        let PagePath { leaf, block, page } = PagePath::of(number);
        let leaf = self.leaves[leaf].get_or_init(|| {
            self.account(size_of::<Leaf>());
            boxed(OnceLock::new)
        });
        let block = leaf[block].get_or_init(|| self.block_of(number / BLOCK_PAGES as u64));
        &block[0].pages[page]
    }

    /// Copies all pages of the checkpoint, if this many changes would need most of them anyway.
    pub(super) fn expect_changes(&self, count: usize) {
        let end = self.source_groups();
        if length_u64(count) >= end && self.read_groups.load(Ordering::Relaxed) < end {
            self.helpers.each(&Vec::from_iter((0..end).step_by(GROUPS_AT_ONCE)), |first| {
                for group in (*first..end).take(GROUPS_AT_ONCE) {
                    self.make(group * BLOCK_PAGES as u64);
                }
            });
        }
    }

    fn source_groups(&self) -> u64 {
        self.source_pages.div_ceil(BLOCK_PAGES as u64)
    }

    /// The memory that all pages of the checkpoint take once they are copied.
    pub(super) fn source_bytes(&self) -> u64 {
        self.source_groups() * length_u64(size_of::<Block>())
    }

    /// Copies the rest of the checkpoint, if lookups have needed enough of it. Returns early when `continues`
    /// returns `false`.
    pub(super) fn preload(&self, continues: &dyn Fn() -> bool) {
        let Some(source) = self.source.load_full() else { return };
        if self.read_groups.load(Ordering::Relaxed) < self.source_groups().div_ceil(DEMAND_SHARE) {
            return;
        }
        for group in (0..self.source_groups()).take_while(|_| continues()) {
            source.groups.will_read(group + GROUPS_AHEAD);
            self.make(group * BLOCK_PAGES as u64);
        }
    }

    /// Allocates the block of a group, and fills it from the checkpoint if that has the group.
    fn block_of(&self, group: u64) -> Slab<Block> {
        let (block, taken) = self.chunks.block();
        self.account(taken);
        let Some(bytes) = self.source_group(group) else { return block };
        let read_groups = self.read_groups.fetch_add(1, Ordering::Relaxed) + 1;
        if read_groups == self.source_groups().div_ceil(DEMAND_SHARE) {
            self.in_demand.fire();
        }
        let mut bytes = &bytes[..];
        for page in &block[0].pages {
            let Some((words, rest)) = decode(bytes) else { break };
            page.fill(&words);
            bytes = rest;
        }
        block
    }

    fn source_group(&self, group: u64) -> Option<Bytes> {
        if group >= self.source_groups() {
            return None;
        }
        self.source.load_full()?.groups.group(group)
    }

    /// The bytes of a group in the checkpoint, if the group has no copy and has as many pages there as in a
    /// table of `pages` pages.
    pub(super) fn uncopied_group(&self, group: u64, pages: u64) -> Option<Bytes> {
        let is_same = pages_of(group, pages) == pages_of(group, self.source_pages);
        if !is_same || self.in_memory(group * BLOCK_PAGES as u64).is_some() {
            return None;
        }
        self.source_group(group)
    }

    /// See [`Groups::verify`].
    pub(super) fn verify(&self) {
        if let Some(source) = self.source.load_full() {
            source.groups.verify();
        }
    }

    /// Releases the checkpoint. The pages without a copy are empty from now on.
    pub(super) fn release(&self) {
        self.source.store(None);
    }

    /// The memory of all allocated pages and of the directory itself.
    pub(super) fn memory_bytes(&self) -> u64 {
        let mapped = self.source.load().as_deref().map_or(0, MappedPages::memory_bytes);
        self.memory_bytes.load(Ordering::Relaxed) + length_u64(mapped)
    }

    fn account(&self, bytes: usize) {
        self.memory_bytes.fetch_add(length_u64(bytes), Ordering::Relaxed);
    }
}

/// The way from the root of the directory to a page.
struct PagePath {
    leaf: usize,
    /// The position of the block in its leaf.
    block: usize,
    /// The position of the page in its block.
    page: usize,
}

impl PagePath {
    #[inline]
    fn of(number: u64) -> Self {
        let number = usize::try_from(number).expect("a page number fits the address space");
        let block = number / BLOCK_PAGES;
        Self { leaf: block / LEAF_BLOCKS, block: block % LEAF_BLOCKS, page: number % BLOCK_PAGES }
    }
}

/// An array that is too large for the stack.
fn boxed<T, const N: usize>(make: impl Fn() -> T) -> Box<[T; N]> {
    let made: Box<[T]> = (0..N).map(|_| make()).collect();
    made.try_into().unwrap_or_else(|_| unreachable!("it was made with this length"))
}
