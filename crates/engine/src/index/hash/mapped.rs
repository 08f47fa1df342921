//! Reads the pages of the hash index in place from a mapped checkpoint, so that processes share them and the
//! system can evict them.
//!
//! The first lookup in a group verifies its bytes, and finds the lines of its pages. Later lookups get a
//! [`MappedPage`] without a lock.
//!
//! The alternative is to copy a group into memory, where lookups are faster:
//!
//! - A read-only store copies a group only to apply a change, or if the whole table is below 4 MiB or fits an
//!   explicit `Options::index_memory_bytes`.
//! - A writer copies each group at its first use. Once it has needed a share of the groups, a background task
//!   copies the rest. If the table would take most of the memory, a writer reads in place too.

mod page;

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use self::page::LineStarts;
pub(super) use self::page::MappedPage;
use super::encoding::{EncodedPage, pages_of};
use super::page::GROUP_PAGES;
use crate::env::if_reading_from_disk;
use crate::env::lock::OnceLock;

/// The groups of pages that a checkpoint holds.
pub(crate) trait Groups: Debug + Send + Sync {
    /// The bytes of a group, verified now. `None` if the group is lost; the store then answers no further
    /// call.
    fn group(&self, number: u64) -> Option<Bytes>;

    /// Asks the disk for a group that will be read soon.
    fn will_read(&self, number: u64);

    /// Notes that a thread which has read from a disk lately is about to read a group near this address.
    fn before_cold_read(&self, _address: usize) {}

    /// Verifies all groups now. The runs of the checkpoint must be loaded.
    fn verify(&self);
}

/// The pages of a checkpoint.
#[derive(Debug)]
pub(super) struct MappedPages {
    pub(super) checkpoint: Arc<dyn Groups>,
    page_count: u64,
    /// Each cell is set by the first lookup in its group, to `None` if the group is lost or invalid. The box
    /// keeps the cells small, because an open allocates them all.
    groups: Box<[OnceLock<Option<Box<MappedGroup>>>]>,
    // Relaxed: the count protects no other memory.
    memory_bytes: AtomicUsize,
}

#[derive(Debug)]
struct MappedGroup {
    bytes: Bytes,
    /// Where the lines of each page lie in `bytes`.
    pages: [LineStarts; GROUP_PAGES],
}

impl MappedPages {
    pub(super) fn new(page_count: u64, checkpoint: Arc<dyn Groups>) -> Self {
        let groups: Box<[_]> = (0..page_count).step_by(GROUP_PAGES).map(|_| OnceLock::new()).collect();
        let memory_bytes = AtomicUsize::new(size_of_val(&*groups));
        Self { checkpoint, page_count, groups, memory_bytes }
    }

    /// The page with this number; `None` if its group is lost or has an invalid entry.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn page(&self, number: u64) -> Option<MappedPage<'_>> {
        let number = usize::try_from(number).ok()?;
        let group_number = number / GROUP_PAGES;
        let page = number % GROUP_PAGES;

        let cell = self.groups.get(group_number)?;
        let group = cell.get_or_init(|| self.read_group(group_number as u64)).as_deref()?;
        if_reading_from_disk(move || {
            // The pages of a group have similar sizes, so this is close to the page.
            let estimated_offset = group.bytes.len() * page / GROUP_PAGES;
            self.checkpoint.before_cold_read(group.bytes.as_ptr().addr() + estimated_offset);
        });
        Some(MappedPage::new(&group.bytes, &group.pages[page]))
    }

    /// Returns `None` if the group is lost or invalid.
    #[cold]
    fn read_group(&self, number: u64) -> Option<Box<MappedGroup>> {
        let bytes = self.checkpoint.group(number)?;
        let mut pages = [LineStarts::EMPTY; GROUP_PAGES];
        let mut unread = &bytes[..];
        for starts in &mut pages[..pages_of(number, self.page_count)] {
            let offset = bytes.len() - unread.len();
            let page = EncodedPage::split_off(&mut unread)?;
            *starts = LineStarts::of(&page, offset)?;
        }
        self.memory_bytes.fetch_add(size_of::<MappedGroup>(), Ordering::Relaxed);
        Some(Box::new(MappedGroup { bytes, pages }))
    }

    /// The memory that the groups take outside the mapped file.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }
}
