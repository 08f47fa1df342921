//! Finds the values that an import takes from a container.
//!
//! A container is an append-only log that stores the hash of each key instead of the key. An import reads it
//! twice:
//!
//! 1. [`Contents::read`] replays the log. It keeps the location of the newest value of each hash, and the
//!    regions that cannot be trusted.
//! 2. [`Stored::open`] reads each of these values, and verifies its checksum again.
//!
//! If the newest value of a hash is damaged, the hash is reported, and no older value takes its place.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};

use pentad_engine::env::FileExt as _;

use crc32fast::Hasher;

use super::chain::{Chain, Payload, Region};
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::text::human::{count, counted};

/// A value in the file, under the hash of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) hash: u64,
    /// The offset of the value.
    pub(crate) offset: u64,
    /// The length in bytes.
    pub(crate) length: u64,
    checksum: u32,
}

impl Stored {
    /// A reader of the value. It checks the value once more, and ends in an error if `file` has changed.
    pub(crate) fn open(self, file: &File) -> impl Read + '_ {
        ValueReader { file, stored: self, bytes_read: 0, hasher: Hasher::new() }
    }
}

/// The live entries of a container.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// The newest value of each hash that is neither deleted nor damaged, in write order.
    pub(crate) stored: Vec<Stored>,
    /// The entries that are the newest of their hash and are damaged, as `(hash, offset)`, in write order.
    pub(crate) damaged: Vec<(u64, u64)>,
    /// The byte ranges that contain no recognizable entry, as `(start, end)`.
    pub(crate) unrecognized: Vec<(u64, u64)>,
}

/// The newest entry of a hash, at some point of the replay.
enum Newest {
    Valid(Stored),
    Damaged { offset: u64 },
}

impl Contents {
    /// Reads all of `file` and checks every checksum, including those of overwritten values.
    ///
    /// # Errors
    ///
    /// I/O errors, and [`io::ErrorKind::InvalidData`] if a non-empty file contains no entry.
    pub(crate) fn read(file: &File, length: u64, progress: &Progress) -> io::Result<Self> {
        let mut newest = HashMap::new();
        let mut unrecognized = Vec::new();
        // The format has no magic number. A file counts as a container if it is empty, or has a valid entry.
        let mut is_container = length == 0;
        Chain::new(file, length)?.walk(progress, &mut |region| {
            if interrupt::requested() {
                return Err(io::Error::other("interrupted"));
            }
            is_container |= matches!(region, Region::Valid(_) | Region::Deleted { .. });
            match region {
                Region::Valid(Payload { hash, start, length, checksum }) => {
                    newest.insert(hash, Newest::Valid(Stored { hash, offset: start, length, checksum }));
                }
                Region::Deleted { hash } => {
                    newest.remove(&hash);
                }
                Region::Damaged { hash, from } => {
                    newest.insert(hash, Newest::Damaged { offset: from });
                }
                Region::Unrecognized { from, to } => unrecognized.push((from, to)),
            }
            Ok(())
        })?;
        if !is_container {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "it is not a container of simd-r-drive, or all of it is damaged: no entry passes its \
                 checksum",
            ));
        }

        let mut stored = Vec::new();
        let mut damaged = Vec::new();
        for (hash, entry) in newest {
            match entry {
                Newest::Valid(value) => stored.push(value),
                Newest::Damaged { offset } => damaged.push((hash, offset)),
            }
        }
        stored.sort_unstable_by_key(|stored| stored.offset);
        damaged.sort_unstable_by_key(|&(_, offset)| offset);
        Ok(Self { stored, damaged, unrecognized })
    }

    /// One message for each region that cannot be trusted. `name` returns the words for the key of a hash.
    pub(crate) fn faults(&self, name: impl Fn(u64) -> String) -> impl Iterator<Item = String> {
        let damaged = self.damaged.iter().map(move |&(hash, offset)| {
            format!("{}: its newest value, at byte {}, fails its checksum", name(hash), count(offset))
        });
        let unrecognized = self.unrecognized.iter().map(|&(from, to)| {
            format!(
                "{} from byte {} on, which are not a complete entry; keys written there may have older \
                 values now",
                counted(to - from, "byte", "bytes"),
                count(from)
            )
        });
        damaged.chain(unrecognized)
    }
}

/// Reads one value from the file.
struct ValueReader<'f> {
    file: &'f File,
    stored: Stored,
    bytes_read: u64,
    /// The checksum of the bytes that were read so far.
    hasher: Hasher,
}

impl Read for ValueReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes_left = self.stored.length - self.bytes_read;
        let wanted = buffer.len().min(usize::try_from(bytes_left).unwrap_or(usize::MAX));
        let length = self.file.read_at(&mut buffer[..wanted], self.stored.offset + self.bytes_read)?;
        self.hasher.update(&buffer[..length]);
        self.bytes_read += length as u64;

        let is_truncated = length == 0 && wanted > 0;
        let is_complete = self.bytes_read == self.stored.length;
        let fails_checksum = is_complete && self.hasher.clone().finalize() != self.stored.checksum;
        if is_truncated || fails_checksum {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file changed while it was read"));
        }
        Ok(length)
    }
}
