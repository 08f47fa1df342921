//! A checksum for each page of a segment. Checkpoints store them, so that the first read of an entry after an
//! open verifies one page and not a whole frame.
//!
//! The log writer, compaction and the replay at an open pass the bytes of a segment to [`PageSums::append`],
//! in ascending order. At any time, at most one page is *in progress*. It gets its checksum when its last
//! byte arrives. The caller may skip bytes, as it does inside long values. A page with skipped bytes gets no
//! checksum.
//!
//! Invariant: a checksum is computed from the bytes that are being written, or from frames that were just
//! verified. A page that was not seen completely has none.

use crate::format::checksum::new_hasher;
use crate::format::segment_header;

/// The length of a page. It belongs to the format, whatever the pages of the machine are.
pub(crate) const PAGE: u64 = 4096;
/// Stands for a missing checksum. A page whose checksum really is 0 counts as a page without a checksum.
const NO_CHECKSUM: u32 = 0;
/// Appended pieces up to this length wait in a buffer, and are hashed together. A longer piece costs less to
/// hash than to copy.
const WAITING_PIECE_BYTES_MAX: usize = 1 << 10;

/// The offset of the first byte that the checksum of a page covers. The first page omits the header of the
/// segment.
pub(in crate::log) fn page_start(page: u64) -> u64 {
    (page * PAGE).max(segment_header::LENGTH)
}

/// The checksums of one segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct PageSums {
    /// The checksum of each page, by its number.
    sums: Vec<u32>,
    /// The hasher of the page in progress. `None` if there is no such page, or if bytes of it were skipped.
    open: Option<crc32fast::Hasher>,
    /// The last short pieces of the page in progress, which `open` has not hashed yet. Hashing them together
    /// costs far less than hashing each frame alone.
    waiting: Vec<u8>,
    /// The offset behind the last appended byte. An append at another offset has skipped bytes.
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
        let continues_page = offset == self.open_end && self.open.is_some();
        let leaves_page_unfinished = end / PAGE == offset / PAGE;
        if continues_page && leaves_page_unfinished && bytes.len() <= WAITING_PIECE_BYTES_MAX {
            self.waiting.extend_from_slice(bytes);
            self.open_end = end;
        } else {
            self.append_pages(offset, bytes);
        }
    }

    /// Cuts the bytes at the boundaries of pages, and hashes each piece.
    fn append_pages(&mut self, mut offset: u64, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let left_in_page = to_usize(PAGE - offset % PAGE);
            let (piece, rest) = bytes.split_at(bytes.len().min(left_in_page));
            self.hash_piece(offset, piece);
            offset += piece.len() as u64;
            bytes = rest;
        }
    }

    /// Hashes bytes that lie within one page. Stores the checksum of the page if they complete it.
    #[inline]
    fn hash_piece(&mut self, offset: u64, piece: &[u8]) {
        let page = offset / PAGE;
        if offset == page_start(page) {
            self.open = Some(new_hasher());
            self.waiting.clear();
            self.waiting.reserve_exact(to_usize(PAGE));
        } else if offset != self.open_end {
            // Bytes of this page were skipped.
            self.open = None;
        }
        self.open_end = offset + piece.len() as u64;

        let Some(hasher) = &mut self.open else { return };
        if !self.waiting.is_empty() {
            hasher.update(&self.waiting);
            self.waiting.clear();
        }
        hasher.update(piece);
        if self.open_end.is_multiple_of(PAGE) {
            self.sums.resize(to_usize(page), NO_CHECKSUM);
            self.sums.push(hasher.clone().finalize());
            self.open = None;
        }
    }

    /// Takes a long value, and skips the pages that lie wholly inside it. Those pages hold no key, so they
    /// need no checksum.
    pub(crate) fn append_ends(&mut self, offset: u64, value: &[u8]) {
        let end = offset + value.len() as u64;
        // The first piece of the value reaches to the first page boundary, and its last piece begins at the
        // last.
        let first_end = value.len().min(to_usize(offset.next_multiple_of(PAGE) - offset));
        let last_start = value.len().saturating_sub(to_usize(end % PAGE)).max(first_end);
        self.append(offset, &value[..first_end]);
        self.append(offset + last_start as u64, &value[last_start..]);
    }

    /// The checksum of a page, if it has one.
    pub(in crate::log) fn get(&self, page: u64) -> Option<u32> {
        self.sums.get(to_usize(page)).copied().filter(|sum| *sum != NO_CHECKSUM)
    }

    /// Whether at least a quarter of the pages have a checksum. If not, the segment holds mostly long values.
    /// Pages after the last checksum do not count, because a reader that follows the log computes no
    /// checksums.
    pub(in crate::log) fn are_dense(&self) -> bool {
        let with_checksum = self.sums.iter().filter(|sum| **sum != NO_CHECKSUM).count();
        with_checksum * 4 >= self.sums.len()
    }

    /// The form that a checkpoint stores: one little-endian word for each whole page before the offset `end`.
    pub(crate) fn encode(&self, end: u64) -> Vec<u8> {
        (0..end / PAGE).flat_map(|page| self.get(page).unwrap_or(NO_CHECKSUM).to_le_bytes()).collect()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.sums.capacity() * size_of::<u32>() + self.waiting.capacity()) as u64
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("a segment is mapped as a whole")
}

#[cfg(test)]
mod tests {
    use super::PageSums;

    /// The length of the segment header, which no checksum covers.
    const HEADER: usize = 128;

    #[test]
    fn the_pages_around_a_long_value_get_checksums_wherever_it_begins_and_ends() {
        let file: Vec<u8> = (0..=250).cycle().take(5 * 4096).collect();
        // The value begins and ends before, at and after the boundaries of pages.
        for start in [4095, 4096, 4097] {
            for end in [7000, 8191, 8192, 8193, 16_384] {
                let mut sums = PageSums::default();
                sums.append(HEADER as u64, &file[HEADER..start]);
                sums.append_ends(start as u64, &file[start..end]);
                sums.append(end as u64, &file[end..]);
                for (page, bytes) in file.chunks(4096).enumerate() {
                    let is_inner = start <= page * 4096 && (page + 1) * 4096 <= end;
                    let sum = crc32fast::hash(&bytes[if page == 0 { HEADER } else { 0 }..]);
                    assert_eq!(sums.get(page as u64), (!is_inner).then_some(sum), "{start}..{end}");
                }
            }
        }
    }

    #[test]
    fn only_pages_that_were_seen_completely_get_a_checksum() {
        let file: Vec<u8> = (0..=250).cycle().take(40_000).collect();
        let mut sums = PageSums::default();
        // Pages 0 and 1 arrive completely. Page 2 lacks the bytes 9000..9008.
        for (start, end) in [(HEADER, HEADER + 1), (HEADER + 1, 4096), (4096, 9000), (9008, 13_000)] {
            sums.append(start as u64, &file[start..end]);
        }
        // This long value begins in page 3 and ends in page 7, so the pages 4 to 6 are skipped.
        sums.append_ends(13_000, &file[13_000..30_000]);
        // The file ends in the middle of page 9.
        sums.append(30_000, &file[30_000..]);
        for (page, bytes) in (0..).zip(file.chunks(4096)) {
            let sum = crc32fast::hash(&bytes[if page == 0 { HEADER } else { 0 }..]);
            assert_eq!(sums.get(page), [0, 1, 3, 7, 8].contains(&page).then_some(sum), "page {page}");
        }
    }
}
