//! The directory of the hash index: finds a page by its number.
//!
//! It has two levels. The root points to *leaves*, and a leaf points to groups of pages. Both are allocated
//! at their first use. Every lookup reads the directory, and groups keep it small: at ten million keys it
//! takes 30 KB, and stays in the cache.
//!
//! After an open, the pages are only in the mapped checkpoint, the *source*. A lookup can read a group there
//! in place. The group is copied into memory:
//!
//! - before the first change to one of its pages;
//! - by a lookup, once `copy_on_lookup` was called;
//! - together with all other groups, before a large batch of changes or by the background *preload*.
//!
//! Four methods find a page. They differ only for a page whose group is not in memory:
//!
//! | method | a page in the checkpoint | any other page |
//! | --- | --- | --- |
//! | `in_memory` | returns `None` | returns `None` |
//! | `with_page` | reads it in place, or copies its group | panics |
//! | `page` | copies its group | panics |
//! | `make` | copies its group | allocates its group |
//!
//! Invariant: a page never moves. So the directory grows without a copy, and readers need no lock.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;

use super::chunks::{Chunks, Group};
use super::encoding::{EncodedPage, pages_of};
use super::mapped::{Groups, MappedPage, MappedPages};
use super::page::{GROUP_PAGES, Lines, Page, Words};
use crate::env::lock::OnceLock;
use crate::env::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::env::{Helpers, Slab, Trigger};
use crate::format::bytes::length_u64;
use crate::likely::likely_some;

#[cfg(not(loom))]
mod size {
    pub(super) const LEAF_GROUPS: usize = 1024;
    pub(super) const LEAVES: usize = 1024;
}
#[cfg(loom)]
mod size {
    pub(super) const LEAF_GROUPS: usize = 2;
    pub(super) const LEAVES: usize = 2;
}
use size::{LEAF_GROUPS, LEAVES};

/// The largest number of pages: at the default size more than 8 * 10^9 slots, 64 GiB.
pub(super) const PAGES_MAX: u64 = (GROUP_PAGES * LEAF_GROUPS * LEAVES) as u64;

/// The preload starts when one in this many groups of the checkpoint has been copied. So a short-lived
/// process does not load the whole table.
const DEMAND_SHARE: u64 = 16;
/// The preload asks the disk for this many groups ahead.
const GROUPS_AHEAD: u64 = 16;
/// A helper thread copies this many groups at a time, about 2 MiB.
const GROUPS_AT_ONCE: usize = 32;

/// The second level of the directory: the groups of consecutive pages. Each slab holds exactly one group.
type Leaf = [OnceLock<Slab<Group>>; LEAF_GROUPS];

/// A page for a lookup: in memory, or still in the checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) enum AnyPage<'p> {
    InMemory(&'p Page),
    Mapped(MappedPage<'p>),
}

impl Lines for AnyPage<'_> {
    #[cfg_attr(optimized, inline(always))]
    fn line(&self, line: usize) -> Words {
        match self {
            Self::InMemory(page) => page.line(line),
            Self::Mapped(page) => page.line(line),
        }
    }
}

/// Maps page numbers to pages.
#[derive(Debug)]
pub(super) struct Directory {
    /// The leaf of the first six million keys or so, which a lookup reaches without the root.
    first_leaf: Box<Leaf>,
    /// The root of the directory. Its first place stays empty.
    leaves: Box<[OnceLock<Box<Leaf>>; LEAVES]>,
    // Relaxed: the count protects no other memory.
    memory_bytes: AtomicU64,
    /// Allocates the groups.
    chunks: Chunks,
    /// The pages of the checkpoint, until the store is closed.
    source: ArcSwapOption<MappedPages>,
    /// The number of pages in the checkpoint; 0 without one.
    source_pages: u64,
    /// Lets other threads help to copy all groups.
    helpers: Helpers,
    /// Whether a lookup copies its group, instead of reading it in place. Relaxed, because both ways give the
    /// same answers.
    lookups_copy: AtomicBool,
    /// The number of groups that were copied. Relaxed, because it only decides when more are copied.
    copied_groups: AtomicU64,
    /// Wakes the task that calls [`Directory::preload`].
    pub(super) in_demand: Trigger,
}

impl Directory {
    pub(super) fn new() -> Self {
        let leaves: Box<[OnceLock<Box<Leaf>>; LEAVES]> = boxed(OnceLock::new);
        let memory_bytes = AtomicU64::new(length_u64(size_of_val(&*leaves) + size_of::<Leaf>()));
        Self {
            first_leaf: boxed(OnceLock::new),
            leaves,
            memory_bytes,
            chunks: Chunks::default(),
            source: ArcSwapOption::empty(),
            source_pages: 0,
            helpers: Helpers::default(),
            lookups_copy: AtomicBool::new(false),
            copied_groups: AtomicU64::new(0),
            in_demand: Trigger::default(),
        }
    }

    /// A directory whose first `pages` pages are in the `groups` of a checkpoint.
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
        let number = usize::try_from(number).ok()?;
        let place = match self.first_leaf.get(number / GROUP_PAGES) {
            Some(place) => place,
            None => self.later_place(number as u64)?,
        };
        let group = likely_some!(likely_some!(place.get()).first());
        Some(&group.pages[number % GROUP_PAGES])
    }

    /// The place of a page's group beyond the first leaf, if its leaf exists.
    #[cfg_attr(optimized, inline(always))]
    fn later_place(&self, number: u64) -> Option<&OnceLock<Slab<Group>>> {
        std::hint::cold_path();
        let PagePath { leaf, group, .. } = PagePath::of(number);
        Some(&self.leaves[leaf].get()?[group])
    }

    /// Calls `read` with a page for a lookup. A page that is only in the checkpoint is read in place, unless
    /// lookups copy their groups or the group cannot be read in place.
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
        self.in_memory(number).unwrap_or_else(|| self.copy_from_source(number))
    }

    /// Copies the group of a page from the checkpoint, and returns the page.
    #[cold]
    fn copy_from_source(&self, number: u64) -> &Page {
        assert!(number < self.source_pages, "a page exists before the state refers to it");
        self.make(number)
    }

    /// Returns a page. If its group is not in memory yet, allocates it and fills it from the checkpoint.
    pub(super) fn make(&self, number: u64) -> &Page {
        let PagePath { leaf, group, page } = PagePath::of(number);
        let new_leaf = || {
            self.account(size_of::<Leaf>());
            boxed(OnceLock::new)
        };
        let leaf = if leaf == 0 { &self.first_leaf } else { self.leaves[leaf].get_or_init(new_leaf) };
        let slab = leaf[group].get_or_init(|| self.allocate_group(number / GROUP_PAGES as u64));
        &slab[0].pages[page]
    }

    /// Copies all pages of the checkpoint, if `count` changes would need most of them anyway: if there are at
    /// least as many changes as groups.
    pub(super) fn expect_changes(&self, count: usize) {
        let groups = self.source_groups();
        if length_u64(count) < groups || self.copied_groups.load(Ordering::Relaxed) >= groups {
            return;
        }
        let task_starts = Vec::from_iter((0..groups).step_by(GROUPS_AT_ONCE));
        self.helpers.each(&task_starts, |first| {
            for group in (*first..groups).take(GROUPS_AT_ONCE) {
                self.copy_group(group);
            }
        });
    }

    /// Copies a group of the checkpoint into memory, unless it is there already.
    fn copy_group(&self, group: u64) {
        self.make(group * GROUP_PAGES as u64);
    }

    /// The preload is due when this many groups have been copied.
    fn preload_threshold(&self) -> u64 {
        self.source_groups().div_ceil(DEMAND_SHARE)
    }

    fn source_groups(&self) -> u64 {
        self.source_pages.div_ceil(GROUP_PAGES as u64)
    }

    /// The memory that all pages of the checkpoint take once they are copied.
    pub(super) fn source_bytes(&self) -> u64 {
        self.source_groups() * length_u64(size_of::<Group>())
    }

    /// Copies the rest of the checkpoint, if lookups have needed enough of it. Returns early when `continues`
    /// returns `false`.
    pub(super) fn preload(&self, continues: &dyn Fn() -> bool) {
        let Some(source) = self.source.load_full() else { return };
        if self.copied_groups.load(Ordering::Relaxed) < self.preload_threshold() {
            return;
        }
        for group in (0..self.source_groups()).take_while(|_| continues()) {
            source.checkpoint.will_read(group + GROUPS_AHEAD);
            self.copy_group(group);
        }
    }

    /// Allocates a group, and fills it from the checkpoint if that has the group.
    fn allocate_group(&self, number: u64) -> Slab<Group> {
        let (group, allocated_bytes) = self.chunks.group();
        self.account(allocated_bytes);
        let Some(bytes) = self.source_group(number) else { return group };
        let copied_groups = self.copied_groups.fetch_add(1, Ordering::Relaxed) + 1;
        if copied_groups == self.preload_threshold() {
            self.in_demand.fire();
        }

        // The last group of a checkpoint may be short.
        let mut undecoded = &bytes[..];
        for page in &group[0].pages {
            let Some(encoded) = EncodedPage::split_off(&mut undecoded) else { break };
            page.fill(&encoded.decode());
        }
        group
    }

    /// The verified bytes of a group; `None` if the checkpoint lacks it, has lost it, or was released. A lost
    /// group or a release leaves its pages empty, but the store answers no further call in either case.
    fn source_group(&self, group: u64) -> Option<Bytes> {
        if group >= self.source_groups() {
            return None;
        }
        self.source.load_full()?.checkpoint.group(group)
    }

    /// The bytes of a group in the old checkpoint, if a new checkpoint of `pages` pages can reuse them. The
    /// group must have no copy in memory, which may have changed, and must have as many pages in both
    /// checkpoints.
    pub(super) fn uncopied_group(&self, group: u64, pages: u64) -> Option<Bytes> {
        let has_same_pages = pages_of(group, pages) == pages_of(group, self.source_pages);
        if !has_same_pages || self.in_memory(group * GROUP_PAGES as u64).is_some() {
            return None;
        }
        self.source_group(group)
    }

    /// Verifies all groups of the checkpoint now. The runs of the checkpoint must be loaded.
    pub(super) fn verify(&self) {
        if let Some(source) = self.source.load_full() {
            source.checkpoint.verify();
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

    /// Adds a new allocation to the memory of the directory.
    fn account(&self, bytes: usize) {
        self.memory_bytes.fetch_add(length_u64(bytes), Ordering::Relaxed);
    }
}

/// The way from the root of the directory to a page.
struct PagePath {
    leaf: usize,
    /// The position of the group in its leaf.
    group: usize,
    /// The position of the page in its group.
    page: usize,
}

impl PagePath {
    #[inline]
    fn of(number: u64) -> Self {
        let number = usize::try_from(number).expect("a page number fits the address space");
        let group = number / GROUP_PAGES;
        Self { leaf: group / LEAF_GROUPS, group: group % LEAF_GROUPS, page: number % GROUP_PAGES }
    }
}

/// An array that is too large for the stack.
fn boxed<T, const N: usize>(make: impl Fn() -> T) -> Box<[T; N]> {
    let made: Box<[T]> = (0..N).map(|_| make()).collect();
    made.try_into().unwrap_or_else(|_| unreachable!("it was made with this length"))
}
