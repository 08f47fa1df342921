//! Reads the pages of a checkpoint in place, so that processes share them and the system can evict them.
//!
//! An [encoded](super::encoding) page omits its empty slots. So the first lookup in a group notes where each
//! line begins, in two bytes for each line.
//!
//! A reader copies a group only to apply a change, or if the whole table is below 4 MiB or an explicit
//! `Options::index_memory_bytes`. A writer copies each group at its first use, because the copy is faster.
//! Once it has needed a share of the groups, a background task copies the rest. If the table would take most
//! of the memory, a writer reads in place too. Runs are mapped copy-on-write.
//!
//! Invariant: a mapped line has the entries of the written line in their order, and is closed if the written line was.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;

use super::directory::BLOCK_PAGES;
use super::encoding::{DELETED_BYTES, OCCUPIED_BYTES, pages_of};
use super::page::{LAST, LINE_SLOTS, LINES, Lines, Page, Words};
use super::slot::Slot;
use crate::env::lock::OnceLock;
use crate::env::{if_reading_from_disk, prefetch};

const BITMAP_BYTES: usize = OCCUPIED_BYTES + DELETED_BYTES;
const LINE_BYTES: usize = 8 * LINE_SLOTS;
/// The list of groups is allocated in leaves of this length, so that an open allocates little.
const LEAF_GROUPS: usize = 64;
/// From `LINE_SLOTS - n` on, the masks that keep the first `n` slots of a line.
static MASKS: [[u64; LINE_SLOTS]; 2] = [[u64::MAX; LINE_SLOTS], [0; LINE_SLOTS]];

/// The groups of pages that a checkpoint holds.
pub(crate) trait Groups: Debug + Send + Sync {
    /// The bytes of a group, verified now. `None` if the group is lost; the store then answers no further call.
    fn group(&self, number: u64) -> Option<Bytes>;

    /// Asks the disk for a group.
    fn will_read(&self, number: u64);

    /// Notes that a thread which has read from a disk lately is about to read a group near this address.
    fn before_cold_read(&self, _address: usize) {}

    /// Verifies all groups now. The runs of the checkpoint must be loaded.
    fn verify(&self);
}

type Leaf = [OnceLock<Option<Group>>; LEAF_GROUPS];

/// The pages of a checkpoint.
#[derive(Debug)]
pub(super) struct MappedPages {
    pages: u64,
    pub(super) groups: Arc<dyn Groups>,
    leaves: Box<[OnceLock<Box<Leaf>>]>,
}

#[derive(Debug)]
struct Group {
    bytes: Bytes,
    /// For each line, and for the end: twice the number of earlier entries, plus one if the line is closed.
    starts: Box<[u16; BLOCK_PAGES * LINES + 1]>,
}

/// A page in a checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct MappedPage<'g> {
    group: &'g Group,
    /// The position of the page in its group.
    page: usize,
}

/// A line in a checkpoint.
struct MappedLine<'g> {
    /// The bytes of the group from the first entry of the line on.
    bytes: &'g [u8],
    /// The number of entries in the line.
    count: usize,
    is_closed: bool,
}

/// A page for a lookup.
#[derive(Clone, Copy, Debug)]
pub(super) enum AnyPage<'p> {
    InMemory(&'p Page),
    Mapped(MappedPage<'p>),
}

impl MappedPages {
    pub(super) fn new(pages: u64, groups: Arc<dyn Groups>) -> Self {
        let leaves = (0..pages).step_by(BLOCK_PAGES * LEAF_GROUPS).map(|_| OnceLock::new()).collect();
        Self { pages, groups, leaves }
    }

    /// The page with this number; `None` if its group is lost or has an invalid entry.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn page(&self, number: u64) -> Option<MappedPage<'_>> {
        let page = usize::try_from(number).ok()?;
        let group = page / BLOCK_PAGES;
        let leaf = self.leaves.get(group / LEAF_GROUPS)?;
        let leaf = leaf.get_or_init(|| Box::new(std::array::from_fn(|_| OnceLock::new())));
        let group = leaf[group % LEAF_GROUPS].get_or_init(|| self.locate_lines(group as u64)).as_ref()?;
        let page = page % BLOCK_PAGES;
        if_reading_from_disk(move || {
            self.groups
                .before_cold_read(group.bytes.as_ptr().addr() + group.bytes.len() * page / BLOCK_PAGES);
        });
        Some(MappedPage { group, page })
    }

    /// Reads a group, and computes where its lines begin. Returns `None` if the group is lost or invalid.
    #[cold]
    fn locate_lines(&self, group: u64) -> Option<Group> {
        let bytes = self.groups.group(group)?;
        let mut starts = Box::new([0_u16; BLOCK_PAGES * LINES + 1]);
        let mut rest = &bytes[..];
        for first in (0..pages_of(group, self.pages)).map(|page| page * LINES) {
            let occupied = rest.split_off(..OCCUPIED_BYTES)?;
            let deleted = rest.split_off(..DELETED_BYTES)?;
            for (line, occupied) in occupied.iter().enumerate() {
                let count = u16::try_from(occupied.count_ones()).ok()?;
                // A line is closed if its last slot holds an entry or is marked as deleted.
                let closed_bit = (occupied >> LAST | deleted[line / 8] >> (line % 8)) & 1;
                starts[first + line + 1] = starts[first + line] + 2 * count;
                starts[first + line] |= u16::from(closed_bit);
            }
            let entries = rest.split_off(..8 * usize::from(starts[first + LINES] / 2 - starts[first] / 2))?;
            if entries.as_chunks().0.iter().any(|word| Slot::of_entry(u64::from_le_bytes(*word)).is_none()) {
                return None;
            }
        }
        Some(Group { bytes, starts })
    }

    /// The memory that the positions of the lines take.
    pub(super) fn memory_bytes(&self) -> usize {
        let groups = self.leaves.iter().filter_map(OnceLock::get).flat_map(|leaf| leaf.iter());
        groups.filter_map(|group| group.get()?.as_ref()).map(|group| size_of_val(&*group.starts)).sum()
    }
}

impl MappedPage<'_> {
    /// Finds a line in the bytes of the group.
    #[cfg_attr(optimized, inline(always))]
    fn locate(&self, line: usize) -> MappedLine<'_> {
        let at = self.page * LINES + line;
        let start = usize::from(self.group.starts[at]);
        let next = usize::from(self.group.starts[at + 1]);
        let bytes = &self.group.bytes[(self.page + 1) * BITMAP_BYTES + start / 2 * 8..];
        MappedLine { bytes, count: next / 2 - start / 2, is_closed: start % 2 == 1 }
    }

    /// Fetches a line into the cache.
    #[inline]
    pub(super) fn prefetch(&self, line: usize) {
        let bytes = self.locate(line).bytes;
        if let Some(first) = bytes.first() {
            prefetch(first);
        }
        if let Some(last) = bytes.get(LINE_BYTES - 1) {
            prefetch(last);
        }
    }
}

impl Lines for MappedPage<'_> {
    /// Loads a whole line and masks the surplus, because a loop over the entries would be mispredicted.
    #[cfg_attr(optimized, inline(always))]
    fn line(&self, line: usize) -> Words {
        let MappedLine { bytes, count, is_closed } = self.locate(line);
        let bytes = bytes.first_chunk().copied().unwrap_or_else(|| padded(bytes));
        let masks = &MASKS.as_flattened()[LINE_SLOTS - count..][..LINE_SLOTS];
        let mut words: Words =
            std::array::from_fn(|slot| Slot(u64::from_le_bytes(bytes.as_chunks().0[slot]) & masks[slot]));
        words[LAST].0 |= u64::from(is_closed & (count < LINE_SLOTS)) * Slot::DELETED.0;
        words
    }
}

/// The end of a group, followed by zeros.
#[cold]
fn padded(bytes: &[u8]) -> [u8; LINE_BYTES] {
    std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0))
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
