//! Reads the pages of the hash index in place from a mapped checkpoint, so that processes share them and the
//! system can evict them.
//!
//! The first lookup in a page verifies its bytes, and finds its lines. Later lookups get a [`MappedPage`] without a lock.
//! A page that a delta has changed is not in the file, so each process holds it on the heap.
//!
//! The alternative is to copy a page into memory, where lookups are faster:
//!
//! - A read-only store copies a page only to apply a change, or if the whole table is below 4 MiB or fits an
//!   explicit `Options::index_memory_bytes`.
//! - A writer copies each page at its first use. Once it has needed a share of the pages, a background task
//!   copies the rest. If the table would take most of the memory, a writer reads in place too.

mod page;

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use self::page::LineStarts;
pub(super) use self::page::MappedPage;
use super::encoding::EncodedPage;
use super::page::GROUP_PAGES;
use crate::env::if_reading_from_disk;
use crate::env::lock::OnceLock;

/// The pages that a checkpoint holds.
pub(crate) trait Pages: Debug + Send + Sync {
    /// An encoded page, verified now. `None` if the page is lost; the store then answers no further call.
    fn page(&self, number: u64) -> Option<Bytes>;

    /// Asks the disk for pages that will be read soon, as far as they exist.
    fn will_read(&self, pages: Range<u64>);

    /// Notes that a thread which has read from a disk lately is about to read a page at this address.
    fn before_cold_read(&self, _address: usize) {}

    /// Verifies all pages now. The runs of the checkpoint must be loaded.
    fn verify(&self);
}

/// The pages of a checkpoint.
#[derive(Debug)]
pub(super) struct MappedPages {
    pub(super) checkpoint: Arc<dyn Pages>,
    /// Each cell is set by the first lookup in its group. The box keeps the cells small, because an open allocates them all.
    groups: Box<[OnceLock<Box<MappedGroup>>]>,
    // Relaxed: the count protects no other memory.
    memory_bytes: AtomicUsize,
}

/// Each cell is set by the first lookup in its page, to `None` if the page is lost or invalid.
type MappedGroup = [OnceLock<Option<(Bytes, LineStarts)>>; GROUP_PAGES];

impl MappedPages {
    pub(super) fn new(page_count: u64, checkpoint: Arc<dyn Pages>) -> Self {
        let groups: Box<[_]> = (0..page_count).step_by(GROUP_PAGES).map(|_| OnceLock::new()).collect();
        let memory_bytes = AtomicUsize::new(size_of_val(&*groups));
        Self { checkpoint, groups, memory_bytes }
    }

    /// The page with this number; `None` if it is lost or has an invalid entry.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn page(&self, number: u64) -> Option<MappedPage<'_>> {
        let position = usize::try_from(number).ok()?;
        let group = self.groups.get(position / GROUP_PAGES)?.get_or_init(|| self.new_group());
        let (bytes, starts) =
            group[position % GROUP_PAGES].get_or_init(|| self.read_page(number)).as_ref()?;
        if_reading_from_disk(move || self.checkpoint.before_cold_read(bytes.as_ptr().addr()));
        Some(MappedPage::new(bytes, starts))
    }

    /// Whether [`Self::page`] has verified this page.
    #[inline]
    pub(super) fn has_read(&self, number: u64) -> bool {
        let Ok(position) = usize::try_from(number) else { return false };
        let group = self.groups.get(position / GROUP_PAGES).and_then(OnceLock::get);
        group.is_some_and(|group| group[position % GROUP_PAGES].get().is_some())
    }

    #[cold]
    fn new_group(&self) -> Box<MappedGroup> {
        self.memory_bytes.fetch_add(size_of::<MappedGroup>(), Ordering::Relaxed);
        Box::default()
    }

    #[cold]
    fn read_page(&self, number: u64) -> Option<(Bytes, LineStarts)> {
        self.checkpoint.will_read(number..number + 1);
        let bytes = self.checkpoint.page(number)?;
        if bytes.is_unique() {
            self.memory_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        }
        let starts = LineStarts::of(&EncodedPage::split_off(&mut &bytes[..])?)?;
        Some((bytes, starts))
    }

    /// The memory that the groups take outside the mapped file.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }
}
