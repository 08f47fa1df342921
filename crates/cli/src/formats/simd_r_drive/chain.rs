//! Finds the entries in a container, and verifies each. An import gets them in write order, together with the
//! ranges that are damaged.
//!
//! The file has no header and no lengths. All numbers are little-endian. One entry is:
//!
//! ```text
//! | padding | payload | key hash: 8 | link: 8 | CRC-32 of the payload: 4 |
//!                     |<------------------- trailer ------------------->|
//! ```
//!
//! The *link* is the offset where the previous entry ends, and so where this entry begins. The padding aligns
//! the payload, in a way that depends on the version. A payload of one zero byte deletes the key.
//!
//! 1. [`Chain::new`] follows the links backwards from the end of the file, and notes where entries end.
//! 2. [`Chain::walk`] goes forwards from offset 0, and checks the entry between each two of those ends.
//! 3. If that entry is not valid, the walk searches byte by byte for a trailer that fits, because the links
//!    after a torn write are arbitrary. If the search fails too, the walk reports the bytes up to the next
//!    end from step 1 as damaged or unrecognized.
//!
//! The file does not record its version. So the check and the search try each alignment, and the checksum
//! tells the right one.
//!
//! For example, a write is torn at offset 100, and a later entry fills 100 to 200 and links to 100. Step 1
//! notes 200 and 100, and then reads arbitrary bytes as a link. The intact entries before the tear are not on
//! that chain, so only the search finds them.
//!
//! Invariant: an entry counts as valid only if it begins where the previous region ends, links to that
//! offset, and passes its checksum.

use std::fs::File;
use std::io;

use crc32fast::Hasher;

use super::window::{Direction, Window};
use crate::terminal::progress::Progress;

/// The length of the trailer after each payload, for indexes into a buffer.
const TRAILER: usize = 20;
/// The length of the trailer, for offsets in the file.
const TRAILER_BYTES: u64 = TRAILER as u64;
/// The offsets of the fields in a trailer.
const HASH_OFFSET: usize = 0;
const LINK_OFFSET: usize = 8;
const CHECKSUM_OFFSET: usize = 16;
/// The payload alignments of all versions, the current one first.
const ALIGNMENTS: [u64; 3] = [64, 16, 1];
/// The budget for unsuccessful searches, in multiples of the file length. Within the budget, a search runs to
/// the end of the file. After that, it stops at the next end that the links name. Without a budget, a file
/// with many damaged entries would take quadratic time.
const SEARCHES_MAX: u64 = 4;

/// A contiguous range of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Region {
    /// A payload that passes its checksum.
    Valid(Payload),
    /// The deletion of the key with this hash.
    Deleted { hash: u64 },
    /// An entry that begins at the offset `from`, and whose payload fails its checksum.
    Damaged { hash: u64, from: u64 },
    /// Bytes that contain no recognizable entry.
    Unrecognized { from: u64, to: u64 },
}

/// The location of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Payload {
    pub(super) hash: u64,
    /// The offset of the value in the file, after any padding.
    pub(super) start: u64,
    pub(super) length: u64,
    pub(super) checksum: u32,
}

/// The metadata that follows a payload.
#[derive(Clone, Copy, Debug)]
struct Trailer {
    hash: u64,
    /// The offset where the previous entry ends.
    link: u64,
    checksum: u32,
}

#[derive(Debug)]
pub(super) struct Chain<'f> {
    /// A buffer over the file. `window.at(offset, n)` returns at least `n` bytes from `offset` on.
    window: Window<'f>,
    file_length: u64,
    /// The ends of entries according to the links, ascending. The last element is the end of the file. The
    /// first element is where the links stopped, which is 0 in an intact file.
    linked_ends: Vec<u64>,
    /// The bytes that searches have read without a result.
    bytes_searched_in_vain: u64,
}

impl<'f> Chain<'f> {
    /// Follows the links from the end of the file backwards.
    pub(super) fn new(file: &'f File, file_length: u64) -> io::Result<Self> {
        let mut chain = Self {
            window: Window::new(file, file_length, Direction::Backward),
            file_length,
            linked_ends: vec![file_length],
            bytes_searched_in_vain: 0,
        };
        let mut end = file_length;
        while let Some(trailer) = chain.trailer_ending_at(end)? {
            end = trailer.link;
            chain.linked_ends.push(end);
        }
        chain.linked_ends.reverse();

        // The walk reads forwards.
        chain.window = Window::new(file, file_length, Direction::Forward);
        Ok(chain)
    }

    /// Reads the whole file in order, and calls `visit` with every region.
    pub(super) fn walk(
        mut self,
        progress: &Progress,
        visit: &mut dyn FnMut(Region) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut entry_start = 0;
        // The index of the first element of `linked_ends` that is not before `entry_start`.
        let mut index = 0;
        while entry_start < self.file_length {
            progress.set_position(entry_start);
            while self.linked_ends[index] < entry_start {
                index += 1;
            }
            // The end of the file is the last linked end, so some linked end lies after `entry_start`.
            let is_linked = self.linked_ends[index] == entry_start;
            let next_linked_end = self.linked_ends[if is_linked { index + 1 } else { index }];
            let (region, end) = self.region_at(entry_start, next_linked_end, is_linked)?;
            visit(region)?;
            entry_start = end;
        }
        Ok(())
    }

    /// The region that begins at `entry_start`, and its end. `is_linked` says that the links name an entry
    /// from `entry_start` to `next_linked_end`.
    fn region_at(
        &mut self,
        entry_start: u64,
        next_linked_end: u64,
        is_linked: bool,
    ) -> io::Result<(Region, u64)> {
        if is_linked && let Some(region) = self.verify_entry(entry_start, next_linked_end)? {
            return Ok((region, next_linked_end));
        }
        if let Some(found) = self.search_entry(entry_start, next_linked_end)? {
            return Ok(found);
        }
        // No valid entry begins here. If the trailer at least links here, the damaged key is known.
        let region = match self.trailer_of_entry(entry_start, next_linked_end)? {
            Some(trailer) => Region::Damaged { hash: trailer.hash, from: entry_start },
            None => Region::Unrecognized { from: entry_start, to: next_linked_end },
        };
        Ok((region, next_linked_end))
    }

    /// The trailer that ends at `end`; `None` if those bytes cannot be a trailer.
    fn trailer_ending_at(&mut self, end: u64) -> io::Result<Option<Trailer>> {
        if end <= TRAILER_BYTES {
            return Ok(None);
        }
        let trailer_start = end - TRAILER_BYTES;
        let trailer = Trailer::read(self.window.at(trailer_start, TRAILER)?);
        // A payload has at least one byte, so the entry must begin before its trailer.
        Ok((trailer.link < trailer_start).then_some(trailer))
    }

    /// The trailer that ends at `end`, if it links to `entry_start`.
    fn trailer_of_entry(&mut self, entry_start: u64, end: u64) -> io::Result<Option<Trailer>> {
        Ok(self.trailer_ending_at(end)?.filter(|trailer| trailer.link == entry_start))
    }

    /// The entry between `entry_start` and `end`, if it passes its checksum with one of the alignments.
    fn verify_entry(&mut self, entry_start: u64, end: u64) -> io::Result<Option<Region>> {
        let Some(trailer) = self.trailer_of_entry(entry_start, end)? else {
            return Ok(None);
        };
        let payload_end = end - TRAILER_BYTES;
        for payload_start in payload_starts(entry_start).filter(|&start| start < payload_end) {
            if self.checksum(payload_start, payload_end)? == trailer.checksum {
                return self.valid_region(payload_start, payload_end - payload_start, trailer).map(Some);
            }
        }
        Ok(None)
    }

    /// The CRC-32 of the bytes from `start` to `end`.
    fn checksum(&mut self, start: u64, end: u64) -> io::Result<u32> {
        let mut hasher = Hasher::new();
        let mut offset = start;
        while offset < end {
            let piece = at_most(self.window.at(offset, 1)?, end - offset);
            hasher.update(piece);
            offset += piece.len() as u64;
        }
        Ok(hasher.finalize())
    }

    /// Searches for a valid entry of any length that begins at `entry_start`. Returns it with its end.
    fn search_entry(&mut self, entry_start: u64, next_linked_end: u64) -> io::Result<Option<(Region, u64)>> {
        let has_budget = self.bytes_searched_in_vain < self.file_length.saturating_mul(SEARCHES_MAX);
        let search_end = if has_budget { self.file_length } else { next_linked_end };
        for payload_start in payload_starts(entry_start) {
            if let Some((length, trailer)) = self.search_payload(entry_start, payload_start, search_end)? {
                let end = payload_start + length + TRAILER_BYTES;
                return Ok(Some((self.valid_region(payload_start, length, trailer)?, end)));
            }
            self.bytes_searched_in_vain += search_end.saturating_sub(payload_start);
        }
        Ok(None)
    }

    /// Finds the shortest payload at `payload_start` whose trailer has its checksum and links to
    /// `entry_start`. Returns the length of the payload, and the trailer.
    fn search_payload(
        &mut self,
        entry_start: u64,
        payload_start: u64,
        search_end: u64,
    ) -> io::Result<Option<(u64, Trailer)>> {
        // One byte of payload, and a trailer.
        const ENTRY_BYTES_MIN: usize = 1 + TRAILER;
        let link = entry_start.to_le_bytes();
        // The hasher has seen the file from `payload_start` up to `block[hashed]`, without that byte.
        let mut hasher = Hasher::new();
        let mut block_offset = payload_start;
        while block_offset + ENTRY_BYTES_MIN as u64 <= search_end {
            let block = at_most(self.window.at(block_offset, ENTRY_BYTES_MIN)?, search_end - block_offset);
            // Try each position in the block as the start of the trailer. Position 0 is skipped: in the first
            // block it would leave no payload, and in a later block it was the last position of the block
            // before.
            let last_trailer_start = block.len() - TRAILER;
            let mut hashed = 0;
            for trailer_start in 1..=last_trailer_start {
                // The link is cheaper to compare than the checksum, so it comes first.
                if block[trailer_start + LINK_OFFSET..trailer_start + CHECKSUM_OFFSET] != link {
                    continue;
                }
                hasher.update(&block[hashed..trailer_start]);
                hashed = trailer_start;
                let trailer = Trailer::read(&block[trailer_start..]);
                if hasher.clone().finalize() == trailer.checksum {
                    let payload_end = block_offset + trailer_start as u64;
                    return Ok(Some((payload_end - payload_start, trailer)));
                }
            }
            // The next block repeats the last bytes of this block, so that no trailer is split.
            hasher.update(&block[hashed..last_trailer_start]);
            block_offset += last_trailer_start as u64;
        }
        Ok(None)
    }

    /// The region for a payload that has passed its checksum: a deletion or a value.
    fn valid_region(&mut self, start: u64, length: u64, trailer: Trailer) -> io::Result<Region> {
        let Trailer { hash, checksum, .. } = trailer;
        let is_deletion = length == 1 && self.window.at(start, 1)?[0] == 0;
        if is_deletion {
            return Ok(Region::Deleted { hash });
        }
        Ok(Region::Valid(Payload { hash, start, length, checksum }))
    }
}

impl Trailer {
    /// Decodes the trailer at the start of `bytes`.
    fn read(bytes: &[u8]) -> Self {
        let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let checksum = u32::from_le_bytes(bytes[CHECKSUM_OFFSET..TRAILER].try_into().expect("four bytes"));
        Self { hash: u64_at(HASH_OFFSET), link: u64_at(LINK_OFFSET), checksum }
    }
}

/// The offsets where the payload of an entry can begin: one for each alignment, without duplicates.
fn payload_starts(entry_start: u64) -> impl Iterator<Item = u64> {
    let starts = ALIGNMENTS.map(|alignment| entry_start.next_multiple_of(alignment));
    let is_first_occurrence = move |&index: &usize| !starts[..index].contains(&starts[index]);
    (0..starts.len()).filter(is_first_occurrence).map(move |index| starts[index])
}

/// The first `length` bytes, or all of `bytes` if there are fewer.
fn at_most(bytes: &[u8], length: u64) -> &[u8] {
    &bytes[..bytes.len().min(usize::try_from(length).unwrap_or(usize::MAX))]
}
