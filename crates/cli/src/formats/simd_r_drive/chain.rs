//! Iterates over the entries of a container in write order, and verifies each.
//!
//! Invariant: an entry counts as valid only if it begins where another one ends, links to that offset, and
//! passes its checksum. The walk follows the links from the end of the file to find where entries end. If a
//! link leads to no valid entry, the walk searches for the next one byte by byte, because the links after a
//! torn write are arbitrary.

use std::fs::File;
use std::io;

use crc32fast::Hasher;

use super::window::Window;
use crate::progress::Progress;

/// The length of the trailer after each payload.
const TRAILER: usize = 20;
const TRAILER_BYTES: u64 = TRAILER as u64;
/// The payload alignments of all versions, the current one first.
const ALIGNMENTS: [u64; 3] = [64, 16, 1];
/// The budget for unsuccessful searches, in multiples of the file length. After that, only the range of a
/// damaged entry is searched.
const SEARCHES_MAX: u64 = 4;

/// A contiguous range of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Region {
    /// A payload that passes its checksum.
    Valid(Payload),
    /// The deletion of the key with this hash.
    Deleted { hash: u64 },
    /// An entry whose payload fails its checksum.
    Damaged { hash: u64, from: u64 },
    /// Bytes that contain no recognizable entry.
    Unrecognized { from: u64, to: u64 },
}

/// The location of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Payload {
    pub(super) hash: u64,
    pub(super) start: u64,
    pub(super) length: u64,
    pub(super) checksum: u32,
}

/// The metadata that follows a payload.
#[derive(Clone, Copy, Debug)]
struct Trailer {
    hash: u64,
    /// The end of the previous entry.
    previous: u64,
    checksum: u32,
}

/// A walk through a container.
#[derive(Debug)]
pub(super) struct Chain<'f> {
    window: Window<'f>,
    length: u64,
    /// The ends of entries according to the links, ascending. No entry was found before the first one.
    ends: Vec<u64>,
    /// Bytes that were searched without a result.
    searched: u64,
}

impl<'f> Chain<'f> {
    /// Follows the links of a file of the given length.
    pub(super) fn new(file: &'f File, length: u64) -> io::Result<Self> {
        let window = Window::new(file, length, true);
        let mut chain = Self { window, length, ends: vec![length], searched: 0 };
        let mut end = length;
        while let Some(trailer) = chain.trailer(end)? {
            end = trailer.previous;
            chain.ends.push(end);
        }
        chain.ends.reverse();
        Ok(Self { window: Window::new(file, length, false), ..chain })
    }

    /// Reads the whole file in order, and calls `each` with every range.
    pub(super) fn walk(
        mut self,
        progress: &Progress,
        each: &mut dyn FnMut(Region) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut at = 0;
        // The index of the first element of `ends` that is not before `at`.
        let mut end_index = 0;
        while at < self.length {
            progress.set_position(at);
            while self.ends[end_index] < at {
                end_index += 1;
            }
            // The end of the file is the last known end, so another one follows `at`.
            let is_linked = self.ends[end_index] == at;
            let next = self.ends[end_index + usize::from(is_linked)];
            let linked = if is_linked { self.check(at, next)?.map(|valid| (valid, next)) } else { None };
            let valid = if linked.is_some() { linked } else { self.search(at, next)? };
            let (region, end) = match valid {
                Some(valid) => valid,
                None => (self.fault(at, next)?, next),
            };
            each(region)?;
            at = end;
        }
        Ok(())
    }

    /// Classifies the bytes between `at` and `next`, where no valid entry begins.
    fn fault(&mut self, at: u64, next: u64) -> io::Result<Region> {
        let trailer = self.trailer(next)?.filter(|trailer| trailer.previous == at);
        Ok(match trailer {
            Some(trailer) => Region::Damaged { hash: trailer.hash, from: at },
            None => Region::Unrecognized { from: at, to: next },
        })
    }

    /// The trailer that ends at `end`; `None` if those bytes cannot be a trailer.
    fn trailer(&mut self, end: u64) -> io::Result<Option<Trailer>> {
        if end <= TRAILER_BYTES {
            return Ok(None);
        }
        let trailer = Trailer::read(self.window.at(end - TRAILER_BYTES, TRAILER)?);
        Ok(Some(trailer).filter(|trailer| trailer.previous < end - TRAILER_BYTES))
    }

    /// The entry between `at` and `end`, if it is valid.
    fn check(&mut self, at: u64, end: u64) -> io::Result<Option<Region>> {
        let Some(trailer) = self.trailer(end)?.filter(|trailer| trailer.previous == at) else {
            return Ok(None);
        };
        for start in starts(at).filter(|&start| start < end - TRAILER_BYTES) {
            let length = end - TRAILER_BYTES - start;
            let mut hasher = Hasher::new();
            let mut offset = start;
            while offset < start + length {
                let bytes = self.window.at(offset, 1)?;
                let piece = bytes.len().min(usize::try_from(start + length - offset).unwrap_or(usize::MAX));
                hasher.update(&bytes[..piece]);
                offset += piece as u64;
            }
            if hasher.finalize() == trailer.checksum {
                return self.region(start, length, trailer).map(Some);
            }
        }
        Ok(None)
    }

    /// The next valid entry that begins at `at`, of any length, and its end.
    fn search(&mut self, at: u64, next: u64) -> io::Result<Option<(Region, u64)>> {
        let is_worth_it = self.searched < self.length.saturating_mul(SEARCHES_MAX);
        let until = if is_worth_it { self.length } else { next };
        for start in starts(at) {
            if let Some((length, trailer)) = self.search_payload(at, start, until)? {
                let end = start + length + TRAILER_BYTES;
                return Ok(Some((self.region(start, length, trailer)?, end)));
            }
            self.searched += until.saturating_sub(start);
        }
        Ok(None)
    }

    /// The shortest payload at `start` that is followed by its checksum and a link to `at`.
    fn search_payload(&mut self, at: u64, start: u64, until: u64) -> io::Result<Option<(u64, Trailer)>> {
        const LEAST: usize = TRAILER + 1;
        // The link is in the bytes 8 to 15 of a trailer. Only where they match is a checksum compared.
        let link = at.to_le_bytes();
        let mut hasher = Hasher::new();
        let mut offset = start;
        while offset + LEAST as u64 <= until {
            let bytes = self.window.at(offset, LEAST)?;
            let bytes = &bytes[..bytes.len().min(usize::try_from(until - offset).unwrap_or(usize::MAX))];
            let mut hashed = 0;
            // A payload has at least one byte; its last byte is the one before `split`.
            for split in 1..=bytes.len() - TRAILER {
                if bytes[split + 8..split + 16] != link {
                    continue;
                }
                hasher.update(&bytes[hashed..split]);
                hashed = split;
                let trailer = Trailer::read(&bytes[split..]);
                if hasher.clone().finalize() == trailer.checksum {
                    return Ok(Some((offset + split as u64 - start, trailer)));
                }
            }
            let next = bytes.len() - TRAILER;
            hasher.update(&bytes[hashed..next]);
            offset += next as u64;
        }
        Ok(None)
    }

    fn region(&mut self, start: u64, length: u64, trailer: Trailer) -> io::Result<Region> {
        let Trailer { hash, checksum, .. } = trailer;
        if length == 1 && self.window.at(start, 1)?[0] == 0 {
            return Ok(Region::Deleted { hash });
        }
        Ok(Region::Valid(Payload { hash, start, length, checksum }))
    }
}

impl Trailer {
    /// Reads the first 20 bytes.
    fn read(bytes: &[u8]) -> Self {
        let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let checksum = u32::from_le_bytes(bytes[16..20].try_into().expect("four bytes"));
        Self { hash: number(0), previous: number(8), checksum }
    }
}

/// Where the payload of an entry at `at` can begin.
fn starts(at: u64) -> impl Iterator<Item = u64> {
    let starts = ALIGNMENTS.map(|alignment| at.next_multiple_of(alignment));
    (0..starts.len()).filter(move |&n| !starts[..n].contains(&starts[n])).map(move |n| starts[n])
}
