//! The contents of a simulated file: a length, and a sparse map of pages.
//!
//! A clone shares its pages with the original until one of the two writes to them. So the live and the
//! durable copy of a file, and the copy of a disk at a crash, cost memory only for written pages.
//!
//! A write does not change the length, because bytes and length survive a power cut independently. A caller
//! that writes beyond the end must afterwards either `grow` the file or `cut` the surplus off.
//!
//! Invariant: a byte without a page is zero. Pages exist beyond the end of the file only between those steps.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a page in bytes.
pub(super) const PAGE: u64 = 4096;
const PAGE_BYTES: usize = 4096;
/// The smallest unit that a disk writes atomically, in bytes. A page has eight sectors.
pub(super) const SECTOR: u64 = 512;

#[derive(Clone, Debug)]
struct Page {
    bytes: [u8; PAGE_BYTES],
    /// Bit `n` is set if sector `n` of the page was written, and not cut off since. A power cut may fill
    /// unwritten sectors with garbage, so the bytes alone do not suffice: written zeros must stay zero.
    written: u8,
}

impl Page {
    const UNWRITTEN: Self = Self { bytes: [0; PAGE_BYTES], written: 0 };

    /// Stores `bytes` at `offset` in the page, and marks their sectors as written.
    fn write(&mut self, bytes: &[u8], offset: u64) {
        self.bytes[size(offset)..][..bytes.len()].copy_from_slice(bytes);
        for (start, _) in pieces(offset, bytes.len() as u64, SECTOR) {
            self.written |= 1 << (start / SECTOR);
        }
    }

    /// Zeroes the bytes from `offset` on. The sectors that are zeroed completely count as unwritten again.
    fn clear_from(&mut self, offset: u64) {
        self.bytes[size(offset)..].fill(0);
        for sector in offset.div_ceil(SECTOR)..PAGE / SECTOR {
            self.written &= !(1 << sector);
        }
    }

    /// Whether the sector that contains `offset` was written.
    fn is_written(&self, offset: u64) -> bool {
        self.written & (1 << (offset / SECTOR)) != 0
    }
}

/// Sparse bytes with a length.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    length: u64,
    /// The written pages by their number, which is their offset divided by [`PAGE`].
    pages: BTreeMap<u64, Arc<Page>>,
}

/// Converts a size to `usize`, which suffices for simulated files.
pub(super) fn size(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a simulated file fits in memory")
}

impl Content {
    pub(super) fn of(bytes: &[u8]) -> Self {
        let mut content = Self::default();
        content.write(bytes, 0);
        content.grow(bytes.len() as u64);
        content
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Stores bytes without changing the length.
    pub(super) fn write(&mut self, bytes: &[u8], offset: u64) {
        for (start, length) in pieces(offset, bytes.len() as u64, PAGE) {
            let piece = &bytes[size(start - offset)..][..size(length)];
            let page = self.pages.entry(start / PAGE).or_insert_with(|| Arc::new(Page::UNWRITTEN));
            Arc::make_mut(page).write(piece, start % PAGE);
        }
    }

    /// Extends the length to at least `length`.
    pub(super) fn grow(&mut self, length: u64) {
        self.length = self.length.max(length);
    }

    /// Sets the length. Bytes after it are removed.
    pub(super) fn set_length(&mut self, length: u64) {
        self.length = length;
        self.cut();
    }

    /// Removes the bytes after the end.
    pub(super) fn cut(&mut self) {
        let page_count = self.length.div_ceil(PAGE);
        self.pages.split_off(&page_count);
        let end_in_page = self.length % PAGE;
        if end_in_page != 0
            && let Some(last_page) = self.pages.get_mut(&(self.length / PAGE))
        {
            Arc::make_mut(last_page).clear_from(end_in_page);
        }
    }

    /// Copies the bytes from `offset` on, until `buffer` is full or the file ends. Returns how many.
    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> usize {
        let count = self.length.saturating_sub(offset).min(buffer.len() as u64);
        for (start, length) in pieces(offset, count, PAGE) {
            let target = &mut buffer[size(start - offset)..][..size(length)];
            match self.pages.get(&(start / PAGE)) {
                Some(page) => target.copy_from_slice(&page.bytes[size(start % PAGE)..][..size(length)]),
                None => target.fill(0),
            }
        }
        size(count)
    }

    /// Whether a sector that overlaps `[start, start + length)` was written.
    pub(super) fn is_written(&self, start: u64, length: u64) -> bool {
        pieces(start, length, SECTOR).any(|(offset, _)| {
            self.pages.get(&(offset / PAGE)).is_some_and(|page| page.is_written(offset % PAGE))
        })
    }

    /// The existing pages, with their offsets.
    pub(super) fn pages(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.pages.iter().map(|(number, page)| (number * PAGE, &page.bytes[..]))
    }

    /// All bytes, holes as zeros.
    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; size(self.length)];
        self.read(&mut bytes, 0);
        bytes
    }

    /// The disk space of the file in bytes, if blocks are reserved for its first `allocated` bytes. A block
    /// is as large as a page. After the reserved blocks, only the written pages take space.
    pub(super) fn blocks_bytes(&self, allocated: u64) -> u64 {
        let reserved_pages = allocated.div_ceil(PAGE);
        let further_pages = self.pages.range(reserved_pages..).count() as u64;
        (reserved_pages + further_pages) * PAGE
    }
}

/// Splits `[offset, offset + length)` at the multiples of `unit`. Returns offset and length of each piece:
/// `pieces(500, 600, 512)` yields `(500, 12)`, `(512, 512)` and `(1024, 76)`.
pub(super) fn pieces(offset: u64, length: u64, unit: u64) -> impl Iterator<Item = (u64, u64)> {
    let end = offset + length;
    let mut at = offset;
    std::iter::from_fn(move || {
        if at >= end {
            return None;
        }
        let start = at;
        at = ((start / unit + 1) * unit).min(end);
        Some((start, at - start))
    })
}
