//! The contents of a simulated file. They are sparse and shared page by page, so the live and the durable
//! copy of a file, and the copy of a disk at a crash, cost memory only for written pages.
//!
//! Invariant: a byte without a page is zero. Pages exist beyond the end of the file only while a crash is
//! computed; `cut` removes them.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a page in bytes.
pub(super) const PAGE: u64 = 4096;
const PAGE_BYTES: usize = 4096;
/// The smallest unit that a disk writes atomically, in bytes.
const SECTOR: u64 = 512;

#[derive(Clone, Debug)]
struct Page {
    bytes: [u8; PAGE_BYTES],
    /// One bit per sector: whether it was ever written.
    written: u8,
}

/// Sparse bytes with a length.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    length: u64,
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
        for (start, piece) in pieces(offset, bytes.len() as u64, PAGE) {
            let page = self
                .pages
                .entry(start / PAGE)
                .or_insert_with(|| Arc::new(Page { bytes: [0; PAGE_BYTES], written: 0 }));
            let page = Arc::make_mut(page);
            let in_page = size(start % PAGE);
            let from = size(start - offset);
            page.bytes[in_page..in_page + size(piece)].copy_from_slice(&bytes[from..from + size(piece)]);
            for (sector, _) in pieces(start % PAGE, piece, SECTOR) {
                page.written |= 1 << (sector / SECTOR);
            }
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
        let whole = self.length.div_ceil(PAGE);
        self.pages.split_off(&whole);
        let rest = self.length % PAGE;
        if rest != 0
            && let Some(page) = self.pages.get_mut(&(self.length / PAGE))
        {
            let page = Arc::make_mut(page);
            page.bytes[size(rest)..].fill(0);
            for sector in rest.div_ceil(SECTOR)..PAGE / SECTOR {
                page.written &= !(1 << sector);
            }
        }
    }

    /// Copies bytes up to the end of the file. Returns how many.
    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> usize {
        let there = self.length.saturating_sub(offset).min(buffer.len() as u64);
        for (start, piece) in pieces(offset, there, PAGE) {
            let to = size(start - offset);
            let target = &mut buffer[to..to + size(piece)];
            match self.pages.get(&(start / PAGE)) {
                Some(page) => {
                    let in_page = size(start % PAGE);
                    target.copy_from_slice(&page.bytes[in_page..in_page + size(piece)]);
                }
                None => target.fill(0),
            }
        }
        size(there)
    }

    /// Whether a sector that overlaps `[start, start + length)` was written.
    pub(super) fn is_written(&self, start: u64, length: u64) -> bool {
        pieces(start, length, SECTOR).any(|(at, _)| {
            self.pages.get(&(at / PAGE)).is_some_and(|page| page.written >> (at % PAGE / SECTOR) & 1 == 1)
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

    /// The size of the used blocks in bytes if `[0, allocated)` is reserved.
    pub(super) fn blocks_bytes(&self, allocated: u64) -> u64 {
        let reserved = allocated.div_ceil(PAGE);
        (reserved + self.pages.range(reserved..).count() as u64) * PAGE
    }
}

/// Splits `[offset, offset + length)` at the multiples of `unit`. Returns offset and length of each piece.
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
