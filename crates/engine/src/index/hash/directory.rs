//! The directory of the hash index: finds a page by its number.
//!
//! It has two levels. The root points to *leaves*, and a leaf points to groups of pages. Both are allocated
//! at their first use. Every lookup reads the directory, and groups keep it small: at ten million keys it
//! takes 130 KB, and stays in the cache.
//!
//! After an open, the pages are only in the mapped checkpoint, the *source*. A lookup can read a page there
//! in place. The page is copied into memory before its first change, and by a lookup once `copy_on_lookup` was called.
//!
//! A short run copies single pages, so that it reads no others. A group enters the directory, where the fast paths
//! find it, only when all its pages are copied. That happens:
//!
//! - when its pages have been used often, or a share of all pages has been copied;
//! - together with all other groups, before a large batch of changes or by the background *preload*.
//!
//! Three methods find a page. They differ only for a page whose group is not in the directory:
//!
//! | method | such a page |
//! | --- | --- |
//! | `in_memory` | returns `None` |
//! | `with_page` | reads its copy, or reads it in place, or copies it |
//! | `page` | copies it from the checkpoint, or else allocates an empty page |
//!
//! Invariant: a page never moves. So the directory grows without a copy, and readers need no lock.

use std::ops::Range;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;

use super::chunks::{Chunks, Group};
use super::encoding::EncodedPage;
use super::mapped::{MappedPage, MappedPages, Pages};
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

/// The preload starts when one in this many pages of the checkpoint has been copied. So a short-lived
/// process does not load the whole table.
const DEMAND_SHARE: u64 = 4;
/// A group is copied whole after this many uses of its single pages. A write uses its page about four times.
const GROUP_USES_MAX: u64 = 64;
/// The preload asks the disk for this many groups ahead.
const GROUPS_AHEAD: u64 = 16;
/// A helper thread copies this many groups at a time, about 2 MiB.
const GROUPS_AT_ONCE: usize = 32;

/// The second level of the directory: the groups of consecutive pages.
type Leaf = [Place; LEAF_GROUPS];

/// The slab holds exactly one group. With this alignment, a lookup finds a place by a shift, and in one cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Place(OnceLock<Slab<Group>>);

/// The memory of a group of the checkpoint, which is filled page by page.
#[derive(Debug)]
struct GroupCopy {
    group: Arc<Slab<Group>>,
    /// The cell of a page is set when the page has been copied.
    copied: [OnceLock<()>; GROUP_PAGES],
    /// Relaxed, because it only decides when the other pages are copied.
    uses: AtomicU64,
}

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
    /// For each group of the checkpoint, its copy if any of its pages has one.
    copies: Box<[OnceLock<Box<GroupCopy>>]>,
    /// Lets other threads help to copy all groups.
    helpers: Helpers,
    /// Whether a lookup copies its page, instead of reading it in place. Relaxed, because both ways give the
    /// same answers.
    lookups_copy: AtomicBool,
    /// The number of pages that were copied. Relaxed, because it only decides when more are copied.
    copied_pages: AtomicU64,
    /// Wakes the task that calls [`Directory::preload`].
    pub(super) in_demand: Trigger,
}

impl Directory {
    pub(super) fn new() -> Self {
        let leaves: Box<[OnceLock<Box<Leaf>>; LEAVES]> = boxed(OnceLock::new);
        let memory_bytes = AtomicU64::new(length_u64(size_of_val(&*leaves) + size_of::<Leaf>()));
        Self {
            first_leaf: boxed(Place::default),
            leaves,
            memory_bytes,
            chunks: Chunks::default(),
            source: ArcSwapOption::empty(),
            source_pages: 0,
            helpers: Helpers::default(),
            lookups_copy: AtomicBool::new(false),
            copies: Box::default(),
            copied_pages: AtomicU64::new(0),
            in_demand: Trigger::default(),
        }
    }

    /// A directory whose first `pages` pages are in a checkpoint.
    pub(super) fn of(pages: u64, checkpoint: Arc<dyn Pages>, helpers: Helpers) -> Self {
        let source = ArcSwapOption::from_pointee(MappedPages::new(pages, checkpoint));
        let copies = (0..pages).step_by(GROUP_PAGES).map(|_| OnceLock::new()).collect();
        Self { source, source_pages: pages, copies, helpers, ..Self::new() }
    }

    /// Lets lookups copy their pages into memory, where they are faster.
    pub(super) fn copy_on_lookup(&self) {
        self.lookups_copy.store(true, Ordering::Relaxed);
    }

    /// A page, if its group is in the directory.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn in_memory(&self, number: u64) -> Option<&Page> {
        let number = usize::try_from(number).ok()?;
        let place = match self.first_leaf.get(number / GROUP_PAGES) {
            Some(place) => place,
            None => self.later_place(number as u64)?,
        };
        let group = likely_some!(likely_some!(place.0.get()).first());
        Some(&group.pages[number % GROUP_PAGES])
    }

    /// The place of a page's group beyond the first leaf, if its leaf exists.
    #[cfg_attr(optimized, inline(always))]
    fn later_place(&self, number: u64) -> Option<&Place> {
        std::hint::cold_path();
        let PagePath { leaf, group, .. } = PagePath::of(number);
        Some(&self.leaves[leaf].get()?[group])
    }

    /// Calls `read` with a page for a lookup. A page that is only in the checkpoint is read in place, unless
    /// lookups copy their pages or the page cannot be read in place.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn with_page<T>(&self, number: u64, read: impl FnOnce(AnyPage<'_>) -> T) -> T {
        if self.in_memory(number).is_none()
            && !self.lookups_copy.load(Ordering::Relaxed)
            && !self.is_copied(number)
            && let Some(source) = &*self.source.load()
            && let Some(page) = source.page(number)
        {
            return read(AnyPage::Mapped(page));
        }
        read(AnyPage::InMemory(self.page(number)))
    }

    /// The page with this number, in memory. A page that does not exist yet is empty.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn page(&self, number: u64) -> &Page {
        self.in_memory(number).unwrap_or_else(|| self.page_outside_directory(number))
    }

    #[cold]
    fn page_outside_directory(&self, number: u64) -> &Page {
        let group = number / GROUP_PAGES as u64;
        if !self.is_in_demand()
            && let Some(copy) = self.copy_of(group)
            && copy.uses.fetch_add(1, Ordering::Relaxed) < GROUP_USES_MAX
        {
            if !self.is_copied(number) {
                self.will_read(number..number + 1);
            }
            return self.copy_page(copy, number);
        }
        &self.enter_group(group).pages[PagePath::of(number).page]
    }

    /// Whether a page of the checkpoint has a copy in memory.
    #[cfg_attr(optimized, inline(always))]
    fn is_copied(&self, number: u64) -> bool {
        let Ok(number) = usize::try_from(number) else { return false };
        let copy = self.copies.get(number / GROUP_PAGES).and_then(OnceLock::get);
        copy.is_some_and(|copy| copy.copied[number % GROUP_PAGES].get().is_some())
    }

    /// Prefetches a line of a page outside the directory. Only requests a page that no lookup has needed yet, so that the
    /// disk reads of a batch overlap.
    #[inline]
    pub(super) fn prefetch(&self, number: u64, line: usize) {
        if self.is_copied(number) {
            return self.page(number).prefetch(line);
        }
        let Some(source) = &*self.source.load() else { return };
        if !source.has_read(number) {
            source.checkpoint.will_read(number..number + 1);
        } else if let Some(page) = source.page(number) {
            page.prefetch(line);
        }
    }

    /// The memory for a group of the checkpoint; `None` for a later group.
    fn copy_of(&self, group: u64) -> Option<&GroupCopy> {
        let new_copy = || {
            self.account(size_of::<GroupCopy>());
            let group = Arc::new(self.allocate_group());
            Box::new(GroupCopy { group, copied: Default::default(), uses: AtomicU64::new(0) })
        };
        Some(self.copies.get(usize::try_from(group).ok()?)?.get_or_init(new_copy))
    }

    /// Fills a page of `copy` from the checkpoint, unless that has happened.
    fn copy_page<'c>(&self, copy: &'c GroupCopy, number: u64) -> &'c Page {
        let position = PagePath::of(number).page;
        let page = &copy.group[0].pages[position];
        copy.copied[position].get_or_init(|| {
            let Some(bytes) = self.source_page(number) else { return };
            if let Some(encoded) = EncodedPage::split_off(&mut &bytes[..]) {
                page.fill(&encoded.decode());
            }
            if self.copied_pages.fetch_add(1, Ordering::Relaxed) + 1 == self.preload_threshold() {
                self.in_demand.fire();
            }
        });
        page
    }

    /// Enters a group into the directory, unless it is there, with all its pages from the checkpoint.
    fn enter_group(&self, number: u64) -> &Group {
        let pages = pages_of(number);
        let PagePath { leaf, group, .. } = PagePath::of(pages.start);
        let new_leaf = || {
            self.account(size_of::<Leaf>());
            boxed(Place::default)
        };
        let leaf = if leaf == 0 { &self.first_leaf } else { self.leaves[leaf].get_or_init(new_leaf) };
        let slab = leaf[group].0.get_or_init(|| {
            let Some(copy) = self.copy_of(number) else { return self.allocate_group() };
            self.will_read(pages.clone());
            for page in pages {
                self.copy_page(copy, page);
            }
            copy.group.alias()
        });
        &slab[0]
    }

    fn allocate_group(&self) -> Slab<Group> {
        let (group, allocated_bytes) = self.chunks.group();
        self.account(allocated_bytes);
        group
    }

    /// Copies all pages of the checkpoint, if `count` changes would begin the preload anyway.
    pub(super) fn expect_changes(&self, count: usize) {
        let groups = self.source_groups();
        let is_entered = |group| self.in_memory(pages_of(group).start).is_some();
        if length_u64(count) < self.preload_threshold() || (0..groups).all(is_entered) {
            return;
        }
        let task_starts = Vec::from_iter((0..groups).step_by(GROUPS_AT_ONCE));
        self.helpers.each(&task_starts, |first| {
            for group in (*first..groups).take(GROUPS_AT_ONCE) {
                self.enter_group(group);
            }
        });
    }

    /// The preload is due when this many pages have been copied.
    fn preload_threshold(&self) -> u64 {
        self.source_pages.div_ceil(DEMAND_SHARE)
    }

    fn is_in_demand(&self) -> bool {
        self.copied_pages.load(Ordering::Relaxed) >= self.preload_threshold()
    }

    fn source_groups(&self) -> u64 {
        length_u64(self.copies.len())
    }

    /// The memory that all pages of the checkpoint take once they are copied.
    pub(super) fn source_bytes(&self) -> u64 {
        self.source_groups() * length_u64(size_of::<Group>())
    }

    /// Copies the rest of the checkpoint, if lookups have needed enough of it. Returns early when `continues`
    /// returns `false`.
    pub(super) fn preload(&self, continues: &dyn Fn() -> bool) {
        if !self.is_in_demand() {
            return;
        }
        for group in (0..self.source_groups()).take_while(|_| continues()) {
            self.will_read(pages_of(group + GROUPS_AHEAD));
            self.enter_group(group);
        }
    }

    /// Asks the disk for pages of the checkpoint.
    pub(super) fn will_read(&self, pages: Range<u64>) {
        if let Some(source) = &*self.source.load() {
            source.checkpoint.will_read(pages);
        }
    }

    /// The verified bytes of a page; `None` if the checkpoint lacks it, has lost it, or was released. A lost
    /// page or a release leaves the page empty, but the store answers no further call in either case.
    fn source_page(&self, number: u64) -> Option<Bytes> {
        if number >= self.source_pages {
            return None;
        }
        self.source.load().as_ref()?.checkpoint.page(number)
    }

    /// The bytes of a page in the old checkpoint, unless it has a copy in memory, which may have changed.
    pub(super) fn uncopied_page(&self, number: u64) -> Option<Bytes> {
        if self.is_copied(number) { None } else { self.source_page(number) }
    }

    /// Verifies all pages of the checkpoint now. The runs of the checkpoint must be loaded.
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

/// The numbers of the pages in a group.
pub(super) fn pages_of(group: u64) -> Range<u64> {
    group * GROUP_PAGES as u64..(group + 1) * GROUP_PAGES as u64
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
