//! A checksum for each page of a segment. Checkpoints store them, so that the first read of an entry after an
//! open verifies one page and not a whole frame (`verified_keys.rs`).
//!
//! Invariant: a checksum is computed from the bytes that are being written, or from frames that were just
//! verified. A page that was not seen completely has none.

use crate::format::checksum::new_hasher;
use crate::format::segment_header;

/// The length of a page. It belongs to the format, whatever the pages of the machine are.
pub(crate) const PAGE: u64 = 4096;
/// Stands for a missing checksum.
const NONE: u32 = 0;
/// A longer piece costs less to hash than to copy.
const WAITING_PIECE_BYTES_MAX: usize = 1 << 10;

/// The first byte that the checksum of a page covers.
pub(in crate::log) fn page_start(page: u64) -> u64 {
    (page * PAGE).max(segment_header::LENGTH)
}

/// The checksums of one segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct PageSums {
    sums: Vec<u32>,
    /// The checksum of the page in progress without `waiting`; `None` unless the page was seen from its start.
    open: Option<crc32fast::Hasher>,
    /// The last short pieces of the page in progress. One checksum of them all costs far less than one for each frame.
    waiting: Vec<u8>,
    /// The offset of the next byte of the page in progress.
    open_end: u64,
}

impl PageSums {
    /// The checksums from a checkpoint.
    pub(crate) fn of(sums: Vec<u32>) -> Self {
        Self { sums, ..Self::default() }
    }

    /// Takes the bytes at `offset`. Offsets must ascend.
    #[inline]
    pub(crate) fn append(&mut self, offset: u64, bytes: &[u8]) {
        let end = offset + bytes.len() as u64;
        let continues_page = offset == self.open_end && self.open.is_some() && end / PAGE == offset / PAGE;
        if continues_page && bytes.len() <= WAITING_PIECE_BYTES_MAX {
            self.waiting.extend_from_slice(bytes);
            self.open_end = end;
        } else {
            self.append_pages(offset, bytes);
        }
    }

    fn append_pages(&mut self, mut offset: u64, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let page = offset / PAGE;
            let (piece, rest) = bytes.split_at(bytes.len().min(index(PAGE - offset % PAGE)));
            if offset == page_start(page) {
                self.open = Some(new_hasher());
                self.waiting.clear();
                self.waiting.reserve_exact(index(PAGE));
            } else if offset != self.open_end {
                self.open = None;
            }
            offset += piece.len() as u64;
            bytes = rest;
            self.open_end = offset;
            let Some(hasher) = &mut self.open else { continue };
            if !self.waiting.is_empty() {
                hasher.update(&self.waiting);
                self.waiting.clear();
            }
            hasher.update(piece);
            if offset.is_multiple_of(PAGE) {
                self.sums.resize(index(page), NONE);
                self.sums.push(hasher.clone().finalize());
                self.open = None;
            }
        }
    }

    /// Takes a long value. Its inner pages hold no key, so they need no checksum.
    pub(crate) fn append_ends(&mut self, offset: u64, value: &[u8]) {
        let end = offset + value.len() as u64;
        let first = value.len().min(index(offset.next_multiple_of(PAGE) - offset));
        let last = value.len().saturating_sub(index(end % PAGE)).max(first);
        self.append(offset, &value[..first]);
        self.append(offset + last as u64, &value[last..]);
    }

    pub(in crate::log) fn get(&self, page: u64) -> Option<u32> {
        self.sums.get(index(page)).copied().filter(|sum| *sum != NONE)
    }

    /// Whether a quarter of the pages have a checksum, which the inner pages of long values lack. Pages after the
    /// last checksum do not count, because a reader that follows the log computes none.
    pub(in crate::log) fn are_dense(&self) -> bool {
        self.sums.iter().filter(|sum| **sum != NONE).count() * 4 >= self.sums.len()
    }

    /// The stored form for the whole pages before `end`.
    pub(crate) fn encode(&self, end: u64) -> Vec<u8> {
        (0..end / PAGE).flat_map(|page| self.get(page).unwrap_or(NONE).to_le_bytes()).collect()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.sums.capacity() * size_of::<u32>() + self.waiting.capacity()) as u64
    }
}

fn index(number: u64) -> usize {
    usize::try_from(number).expect("a segment is mapped as a whole")
}

#[cfg(test)]
mod tests {
    use super::PageSums;

    #[test]
    fn the_pages_around_a_long_value_get_checksums_wherever_it_begins_and_ends() {
        let file: Vec<u8> = (0..=250).cycle().take(5 * 4096).collect();
        for start in [4095, 4096, 4097] {
            for end in [7000, 8191, 8192, 8193, 16_384] {
                let mut sums = PageSums::default();
                sums.append(128, &file[128..start]);
                sums.append_ends(start as u64, &file[start..end]);
                sums.append(end as u64, &file[end..]);
                for (page, bytes) in file.chunks(4096).enumerate() {
                    let is_inner = start <= page * 4096 && (page + 1) * 4096 <= end;
                    let sum = crc32fast::hash(&bytes[if page == 0 { 128 } else { 0 }..]);
                    assert_eq!(sums.get(page as u64), (!is_inner).then_some(sum), "{start}..{end}");
                }
            }
        }
    }

    #[test]
    fn only_pages_that_were_seen_completely_get_a_checksum() {
        let file: Vec<u8> = (0..=250).cycle().take(40_000).collect();
        let mut sums = PageSums::default();
        for (start, end) in [(128, 129), (129, 4096), (4096, 9000), (9008, 13_000)] {
            sums.append(start as u64, &file[start..end]);
        }
        sums.append_ends(13_000, &file[13_000..30_000]);
        sums.append(30_000, &file[30_000..]);
        for (page, bytes) in (0..).zip(file.chunks(4096)) {
            let sum = crc32fast::hash(&bytes[if page == 0 { 128 } else { 0 }..]);
            assert_eq!(sums.get(page), [0, 1, 3, 7, 8].contains(&page).then_some(sum), "page {page}");
        }
    }
}
