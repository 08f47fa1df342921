//! Reads the lines of one [encoded](crate::index::hash::encoding) page in place.
//!
//! An encoded page leaves out its empty slots, so a line has no fixed offset. [`LineStarts`] notes where each
//! line begins, in two bytes for each line.
//!
//! Invariant: a mapped line has the entries of the written line in their order, and is closed if the written
//! line was.

use crate::env::prefetch;
use crate::index::hash::encoding::{BITMAP_BYTES, ENTRY_BYTES, EncodedPage};
use crate::index::hash::page::{LAST, LINE_SLOTS, LINES, Lines, Words};
use crate::index::hash::slot::Slot;

/// The size of the entries of a full line.
const LINE_BYTES: usize = ENTRY_BYTES * LINE_SLOTS;
/// A line of all ones, and then a line of zeros. A window that begins `n` words before the middle masks all
/// but the first `n` slots of a line.
static MASKS: [[u64; LINE_SLOTS]; 2] = [[u64::MAX; LINE_SLOTS], [0; LINE_SLOTS]];

/// The offset of a line in units of [`ENTRY_BYTES`], and in the lowest bit whether the line is closed.
#[derive(Clone, Copy, Debug)]
struct LineStart(u16);

impl LineStart {
    const CLOSED: u16 = 1;

    /// An open line at this offset in bytes.
    fn at(offset: usize) -> Option<Self> {
        debug_assert!(offset.is_multiple_of(ENTRY_BYTES), "the bitmaps of a page fill whole words");
        u16::try_from((offset / ENTRY_BYTES) << 1).ok().map(Self)
    }

    fn closed(self) -> Self {
        Self(self.0 | Self::CLOSED)
    }

    #[cfg_attr(optimized, inline(always))]
    fn word(self) -> usize {
        usize::from(self.0 >> 1)
    }

    #[cfg_attr(optimized, inline(always))]
    fn is_closed(self) -> bool {
        self.0 & Self::CLOSED != 0
    }
}

/// The start of each line of a page, and then the end of the last line.
#[derive(Clone, Copy, Debug)]
pub(super) struct LineStarts([LineStart; LINES + 1]);

impl LineStarts {
    /// Finds the lines of a page. Returns `None` if the page has an invalid entry, because lookups use the words as they are.
    pub(super) fn of(page: &EncodedPage<'_>) -> Option<Self> {
        if page.entries().any(|entry| entry.is_none()) {
            return None;
        }
        let mut starts = Self([LineStart(0); LINES + 1]);
        let mut offset = BITMAP_BYTES;
        for (line, slot) in starts.0[..LINES].iter_mut().enumerate() {
            let start = LineStart::at(offset)?;
            *slot = if page.is_closed(line) { start.closed() } else { start };
            offset += ENTRY_BYTES * page.entry_count(line);
        }
        starts.0[LINES] = LineStart::at(offset)?;
        Some(starts)
    }
}

/// A page in a checkpoint.
#[derive(Clone, Copy, Debug)]
pub(in crate::index::hash) struct MappedPage<'c> {
    /// The bytes in which the offsets of `starts` count.
    bytes: &'c [u8],
    starts: &'c LineStarts,
}

impl<'c> MappedPage<'c> {
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn new(bytes: &'c [u8], starts: &'c LineStarts) -> Self {
        Self { bytes, starts }
    }

    /// All bytes from the first entry of a line on, also those beyond the line.
    #[cfg_attr(optimized, inline(always))]
    fn bytes_from(&self, start: LineStart) -> &'c [u8] {
        &self.bytes[start.word() * ENTRY_BYTES..]
    }

    /// Fetches a line into the cache. It is not aligned, so it may span two cache lines.
    #[inline]
    pub(in crate::index::hash) fn prefetch(&self, line: usize) {
        let bytes = self.bytes_from(self.starts.0[line]);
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
        let start = self.starts.0[line];
        let count = self.starts.0[line + 1].word() - start.word();
        let bytes = self.bytes_from(start);
        let bytes = bytes.first_chunk().copied().unwrap_or_else(|| padded(bytes));
        let masks = &MASKS.as_flattened()[LINE_SLOTS - count..][..LINE_SLOTS];
        let (stored, _) = bytes.as_chunks::<ENTRY_BYTES>();
        // The compiler does not inline `array::from_fn` here.
        let mut words: Words = [Slot::EMPTY; LINE_SLOTS];
        for ((word, stored), mask) in words.iter_mut().zip(stored).zip(masks) {
            word.0 = u64::from_le_bytes(*stored) & mask;
        }

        // A closed line that is not full needs a deleted last slot. The multiplication avoids a branch.
        let needs_deleted_mark = start.is_closed() & (count < LINE_SLOTS);
        words[LAST].0 |= u64::from(needs_deleted_mark) * Slot::DELETED.0;
        words
    }
}

/// Fills the last bytes up with zeros, to the size of a full line.
#[cold]
fn padded(bytes: &[u8]) -> [u8; LINE_BYTES] {
    std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0))
}
