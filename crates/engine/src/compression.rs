//! Compresses single values with LZ4, alone or with the dictionary of their segment (`docs/format.md` §6).
//!
//! Commits call [`Compression::apply`]. Compactions also call [`Encoder::apply`], which uses a *dictionary*:
//! sample bytes that the short values of a segment have in common. Reads call [`expand`].
//!
//! The *stored form* of a compressed value has two parts:
//!
//! 1. A little-endian `u32`. Its top bit says whether the block needs the dictionary, and its other bits are
//!    the length of the original value.
//! 2. One LZ4 block.
//!
//! Blocks of several values would shrink more. But addresses point to single entries, and each get would have to
//! decompress a whole block.
//!
//! Invariant: the checksum in an entry covers the stored bytes, so recovery and `verify` expand nothing.

mod encoder;

use std::ops::RangeInclusive;

pub(crate) use self::encoder::Encoder;
use crate::format::CHUNKED_ABOVE;
use crate::value::Value;

/// The lengths of the values that are compressed without a dictionary. Shorter values hardly shrink. Longer
/// values must stay readable piece by piece.
const LENGTHS: RangeInclusive<u64> = 64..=CHUNKED_ABOVE;
/// The lengths for which a dictionary helps. Longer values repeat themselves enough.
pub(crate) const DICTIONARY_LENGTHS: RangeInclusive<usize> = 24..=4096;
/// This bit in the length of a stored form says that it needs the dictionary.
const USES_DICTIONARY: u32 = 1 << 31;
/// The id of the codec can make the entry of a compressed value this much longer.
const CODEC_ID_BYTES: usize = 8;
/// The decoder is faster if its buffer has this many spare bytes.
const SPARE_BYTES: usize = 64;
/// Short values are expanded in a buffer of this length on the stack.
const STACK_BYTES: usize = 512;

/// How a store compresses values; see [`Options::compression`](crate::Options::compression).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// Values are stored as they are, and read without a copy.
    #[default]
    None,
    /// LZ4, for each value of 64 bytes to 1 MiB that shrinks by an eighth or more. Compactions also
    /// compress values of 24 bytes to 4 KiB with a dictionary, which they sample from the values themselves.
    Lz4,
}

impl Compression {
    /// The stored form of a value. `None` if the value is to be stored as it is.
    #[inline]
    pub(crate) fn apply(self, value: &[u8]) -> Option<Vec<u8>> {
        if self == Self::None || !LENGTHS.contains(&(value.len() as u64)) {
            return None;
        }
        let stored = lz4_flex::block::compress_prepend_size(value);
        let saves_an_eighth = stored.len() <= value.len() / 8 * 7;
        saves_an_eighth.then_some(stored)
    }
}

impl Encoder {
    /// The stored form of a value, compressed with this encoder's dictionary. `None` if that saves too
    /// little.
    pub(crate) fn apply(&self, value: &[u8]) -> Option<Vec<u8>> {
        if !DICTIONARY_LENGTHS.contains(&value.len()) {
            return None;
        }
        let mut stored = Vec::with_capacity(value.len());
        let length_word = u32::try_from(value.len()).ok()? | USES_DICTIONARY;
        stored.extend(length_word.to_le_bytes());
        self.encode(value, &mut stored);
        // The stored form must save an eighth of the value, and pay for the id of the codec.
        let saving_min = (value.len() / 8).max(CODEC_ID_BYTES);
        if stored.len() + saving_min > value.len() {
            return None;
        }
        // The compaction is about to remove the original, so a wrong block would lose the value.
        let alignment = 1;
        let is_exact =
            expand(&stored, self.dictionary(), alignment).is_some_and(|expanded| expanded == value);
        debug_assert!(is_exact, "the encoder wrote a wrong block");
        is_exact.then_some(stored)
    }
}

/// Whether a stored form needs the dictionary of its segment.
#[inline]
pub(crate) fn uses_dictionary(stored: &[u8]) -> bool {
    stored.first_chunk().is_some_and(|word| u32::from_le_bytes(*word) & USES_DICTIONARY != 0)
}

/// The length of the value in a stored form. `None` if the form is invalid.
#[inline]
pub(crate) fn expanded_length(stored: &[u8]) -> Option<usize> {
    let length = u32::from_le_bytes(*stored.first_chunk()?) & !USES_DICTIONARY;
    (u64::from(length) <= CHUNKED_ABOVE).then_some(length as usize)
}

/// Decompresses a stored form into new memory with this `alignment`. An empty `dictionary` stands for none.
/// Returns `None` if the form is invalid.
pub(crate) fn expand(stored: &[u8], dictionary: &[u8], alignment: u64) -> Option<Value> {
    let length = expanded_length(stored)?;
    let block = &stored[size_of::<u32>()..];
    // Fails unless the block expands to exactly `length` bytes.
    let decode = |buffer: &mut [u8]| {
        let written = match dictionary {
            [] => lz4_flex::block::decompress_into(block, buffer),
            _ => lz4_flex::block::decompress_into_with_dict(block, buffer, dictionary),
        };
        written.ok().filter(|written| *written == length)
    };
    let bytes = if length + SPARE_BYTES <= STACK_BYTES {
        let mut buffer = [0; STACK_BYTES];
        decode(&mut buffer)?;
        buffer[..length].to_vec()
    } else {
        let mut bytes = vec![0; length];
        decode(&mut bytes)?;
        bytes
    };
    Some(Value::owning(bytes, usize::try_from(alignment).ok()?))
}

#[cfg(test)]
mod tests {
    use super::{Compression, expand};

    #[test]
    fn f16_a_cut_block_and_a_wrong_length_are_refused() {
        let value = "to be or not ".repeat(20);
        let stored = Compression::Lz4.apply(value.as_bytes()).unwrap();
        assert_eq!(expand(&stored, &[], 8).unwrap(), value);

        // No shorter part of the stored form is valid.
        assert!((0..stored.len()).all(|cut| expand(&stored[..cut], &[], 8).is_none()));

        // The value has 260 bytes. Put other lengths into the first 4 bytes, before the intact block.
        for length in [0, 259, 261, u32::MAX] {
            let with_wrong_length = [&length.to_le_bytes(), &stored[4..]].concat();
            assert!(expand(&with_wrong_length, &[], 8).is_none(), "{length}");
        }
    }
}
