//! Reads the pages of the hash index in place from a mapped checkpoint, so that processes share them and the
//! system can evict them.
//!
//! A page consists of *lines* of slots. A line is *closed* if its last slot holds an entry or is marked as
//! deleted; a lookup then continues in the next line. A checkpoint stores the pages in *groups*. Each
//! [encoded](super::encoding) page has two bitmaps and then its entries, without the empty slots. So a line
//! has no fixed offset, and the first lookup in a group notes where each line begins, in two bytes for each
//! line.
//!
//! The alternative is to copy a group into memory, where lookups are faster:
//!
//! - A read-only store copies a group only to apply a change, or if the whole table is below 4 MiB or fits an
//!   explicit `Options::index_memory_bytes`.
//! - A writer copies each group at its first use. Once it has needed a share of the groups, a background task
//!   copies the rest. If the table would take most of the memory, a writer reads in place too.
//!
//! Invariant: a mapped line has the entries of the written line in their order, and is closed if the written
//! line was.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;

use super::directory::BLOCK_PAGES;
use super::encoding::{BITMAP_BYTES, DELETED_BYTES, ENTRY_BYTES, OCCUPIED_BYTES, pages_of};
use super::page::{LAST, LINE_SLOTS, LINES, Lines, Page, Words};
use super::slot::Slot;
use crate::env::lock::OnceLock;
use crate::env::{if_reading_from_disk, prefetch};

/// The size of the entries of a full line.
const LINE_BYTES: usize = ENTRY_BYTES * LINE_SLOTS;
/// The list of groups is allocated in leaves of this length, so that an open allocates little.
const LEAF_GROUPS: usize = 64;
/// A line of all ones, and then a line of zeros. A window that begins `n` words before the middle masks all
/// but the first `n` slots of a line.
static MASKS: [[u64; LINE_SLOTS]; 2] = [[u64::MAX; LINE_SLOTS], [0; LINE_SLOTS]];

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

/// A part of the list of groups. A cell is set by the first lookup in its group, to `None` if the group is
/// lost or invalid.
type Leaf = [OnceLock<Option<Group>>; LEAF_GROUPS];

/// The pages of a checkpoint.
#[derive(Debug)]
pub(super) struct MappedPages {
    /// The number of pages.
    pages: u64,
    /// The source of the bytes of each group.
    pub(super) groups: Arc<dyn Groups>,
    leaves: Box<[OnceLock<Box<Leaf>>]>,
}

/// The encoded pages of a group, and where their lines begin.
#[derive(Debug)]
struct Group {
    bytes: Bytes,
    /// One number for each line of the group, and one for the end. Its lowest bit says whether the line is
    /// closed. The other bits count the entries in all earlier lines of the group. For example, lines with
    /// 3, 8 and 2 entries, of which only the full line is closed, have the numbers 0, 2 * 3 + 1 and 2 * 11.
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

/// A page for a lookup: in memory, or still in the checkpoint.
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
        let number = usize::try_from(number).ok()?;
        let group_number = number / BLOCK_PAGES;
        let page = number % BLOCK_PAGES;

        let leaf_cell = self.leaves.get(group_number / LEAF_GROUPS)?;
        let leaf = leaf_cell.get_or_init(|| Box::new(std::array::from_fn(|_| OnceLock::new())));
        let group_cell = &leaf[group_number % LEAF_GROUPS];
        let group = group_cell.get_or_init(|| self.locate_lines(group_number as u64)).as_ref()?;

        if_reading_from_disk(move || {
            // The pages of a group have similar sizes, so this is close to the page.
            let estimated_offset = group.bytes.len() * page / BLOCK_PAGES;
            self.groups.before_cold_read(group.bytes.as_ptr().addr() + estimated_offset);
        });
        Some(MappedPage { group, page })
    }

    /// Reads a group, and computes where its lines begin. Returns `None` if the group is lost or invalid.
    #[cold]
    fn locate_lines(&self, group: u64) -> Option<Group> {
        let bytes = self.groups.group(group)?;
        let mut starts = Box::new([0_u16; BLOCK_PAGES * LINES + 1]);
        let mut rest = &bytes[..];
        for page in 0..pages_of(group, self.pages) {
            let first_line = page * LINES;
            let occupied = rest.split_off(..OCCUPIED_BYTES)?;
            let deleted = rest.split_off(..DELETED_BYTES)?;
            for (line, occupied_slots) in occupied.iter().enumerate() {
                let count = u16::try_from(occupied_slots.count_ones()).ok()?;
                let last_is_entry = (occupied_slots >> LAST) & 1;
                let last_is_deleted = (deleted[line / 8] >> (line % 8)) & 1;
                // Compute the next start first, so that it does not inherit the bit for a closed line.
                let at = first_line + line;
                starts[at + 1] = starts[at] + 2 * count;
                starts[at] |= u16::from(last_is_entry | last_is_deleted);
            }

            // Lookups use the words as they are, so each must be a valid entry.
            let entry_count = usize::from(starts[first_line + LINES] / 2 - starts[first_line] / 2);
            let (entries, _) = rest.split_off(..ENTRY_BYTES * entry_count)?.as_chunks::<ENTRY_BYTES>();
            if entries.iter().any(|word| Slot::of_entry(u64::from_le_bytes(*word)).is_none()) {
                return None;
            }
        }
        Some(Group { bytes, starts })
    }

    /// The memory that the positions of the lines take.
    pub(super) fn memory_bytes(&self) -> usize {
        let cells = self.leaves.iter().filter_map(OnceLock::get).flat_map(|leaf| leaf.iter());
        let located_groups = cells.filter_map(|cell| cell.get()?.as_ref());
        located_groups.map(|group| size_of_val(&*group.starts)).sum()
    }
}

impl MappedPage<'_> {
    /// Finds a line in the bytes of the group.
    #[cfg_attr(optimized, inline(always))]
    fn locate(&self, line: usize) -> MappedLine<'_> {
        let at = self.page * LINES + line;
        let start = usize::from(self.group.starts[at]);
        let next = usize::from(self.group.starts[at + 1]);
        let earlier_entries = start / 2;
        // The bitmaps of this page and of all earlier pages lie before the line too.
        let offset = (self.page + 1) * BITMAP_BYTES + earlier_entries * ENTRY_BYTES;
        let bytes = &self.group.bytes[offset..];
        MappedLine { bytes, count: next / 2 - earlier_entries, is_closed: start % 2 == 1 }
    }

    /// Fetches a line into the cache. It is not aligned, so it may span two cache lines.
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
    /// Loads the bytes of a full line, and masks the slots beyond its entries, because a loop over the
    /// entries would be mispredicted. The entries come first, so they may be in other slots than in the
    /// written line.
    #[cfg_attr(optimized, inline(always))]
    fn line(&self, line: usize) -> Words {
        let MappedLine { bytes, count, is_closed } = self.locate(line);
        let bytes = bytes.first_chunk().copied().unwrap_or_else(|| padded(bytes));
        let masks = &MASKS.as_flattened()[LINE_SLOTS - count..][..LINE_SLOTS];
        let (stored, _) = bytes.as_chunks::<ENTRY_BYTES>();
        let mut words: Words =
            std::array::from_fn(|slot| Slot(u64::from_le_bytes(stored[slot]) & masks[slot]));

        // A closed line that is not full needs a deleted last slot. The multiplication avoids a branch.
        let needs_deleted_mark = is_closed & (count < LINE_SLOTS);
        words[LAST].0 |= u64::from(needs_deleted_mark) * Slot::DELETED.0;
        words
    }
}

/// Fills the last bytes of a group with zeros, up to the size of a full line.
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
