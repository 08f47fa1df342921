//! The contents of a container: the newest value of each key hash, and the regions that cannot be trusted.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};

use pentad_engine::env::FileExt as _;

use crc32fast::Hasher;

use super::chain::{Chain, Payload, Region};
use crate::interrupt;
use crate::progress::Progress;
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
        Value { file, stored: self, read: 0, hasher: Hasher::new() }
    }
}

/// The live entries of a container.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// In write order.
    pub(crate) stored: Vec<Stored>,
    /// The key hashes whose newest value is damaged, each with the value's offset.
    pub(crate) damaged: Vec<(u64, u64)>,
    /// The byte ranges that contain no recognizable entry.
    pub(crate) unrecognized: Vec<(u64, u64)>,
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
        let mut is_container = length == 0;
        Chain::new(file, length)?.walk(progress, &mut |region| {
            if interrupt::requested() {
                return Err(io::Error::other("interrupted"));
            }
            is_container |= matches!(region, Region::Valid(_) | Region::Deleted { .. });
            match region {
                Region::Valid(Payload { hash, start, length, checksum }) => {
                    newest.insert(hash, Ok(Stored { hash, offset: start, length, checksum }));
                }
                Region::Deleted { hash } => {
                    newest.remove(&hash);
                }
                Region::Damaged { hash, from } => {
                    newest.insert(hash, Err(from));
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
        for (hash, value) in newest {
            match value {
                Ok(value) => stored.push(value),
                Err(offset) => damaged.push((hash, offset)),
            }
        }
        stored.sort_unstable_by_key(|stored| stored.offset);
        damaged.sort_unstable_by_key(|&(_, offset)| offset);
        Ok(Self { stored, damaged, unrecognized })
    }

    /// One line for each region that cannot be trusted. `name` shows the key of a hash.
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
struct Value<'f> {
    file: &'f File,
    stored: Stored,
    read: u64,
    hasher: Hasher,
}

impl Read for Value<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.stored.length - self.read;
        let wanted = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        let read = self.file.read_at(&mut buffer[..wanted], self.stored.offset + self.read)?;
        self.hasher.update(&buffer[..read]);
        self.read += read as u64;
        let is_cut = read == 0 && wanted > 0;
        let is_whole = self.read == self.stored.length;
        if is_cut || (is_whole && self.hasher.clone().finalize() != self.stored.checksum) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file changed while it was read"));
        }
        Ok(read)
    }
}
