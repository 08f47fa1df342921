//! Compresses single values, alone or with the dictionary of their segment (`docs/format.md` §6).
//!
//! Invariant: the checksum in an entry covers the stored bytes, so recovery and `verify` expand nothing.

mod encoder;

use std::ops::RangeInclusive;

pub(crate) use self::encoder::Encoder;
use crate::format::CHUNKED_ABOVE;
use crate::value::Value;

/// Shorter values hardly shrink. Longer ones must stay readable piece by piece.
const LENGTHS: RangeInclusive<u64> = 64..=CHUNKED_ABOVE;
/// The lengths for which a dictionary helps. Longer values repeat themselves enough.
pub(crate) const DICTIONARY_LENGTHS: RangeInclusive<usize> = 24..=4096;
/// This bit in the length of a stored form says that it needs the dictionary.
const USES_DICTIONARY: u32 = 1 << 31;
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
    /// The stored form of a value, if compression pays.
    #[inline]
    pub(crate) fn apply(self, value: &[u8]) -> Option<Vec<u8>> {
        if self == Self::None || !LENGTHS.contains(&(value.len() as u64)) {
            return None;
        }
        let stored = lz4_flex::compress_prepend_size(value);
        (stored.len() <= value.len() / 8 * 7).then_some(stored)
    }
}

impl Encoder {
    /// The stored form of a value, if the dictionary pays.
    pub(crate) fn apply(&self, value: &[u8]) -> Option<Vec<u8>> {
        if !DICTIONARY_LENGTHS.contains(&value.len()) {
            return None;
        }
        let mut stored = Vec::with_capacity(value.len());
        stored.extend((u32::try_from(value.len()).ok()? | USES_DICTIONARY).to_le_bytes());
        self.encode(value, &mut stored);
        // The codec id can add 8 bytes to the entry.
        if stored.len() + (value.len() / 8).max(8) > value.len() {
            return None;
        }
        // The compaction is about to remove the original.
        let is_exact = expand(&stored, self.dictionary(), 1).is_some_and(|expanded| expanded == value);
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

/// The value in a stored form, in memory of its own with this alignment. `None` if the form is invalid.
pub(crate) fn expand(stored: &[u8], dictionary: &[u8], alignment: u64) -> Option<Value> {
    let length = expanded_length(stored)?;
    let block = &stored[size_of::<u32>()..];
    let decode = |buffer: &mut [u8]| {
        let written = match dictionary {
            [] => lz4_flex::decompress_into(block, buffer),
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
        assert!((0..stored.len()).all(|cut| expand(&stored[..cut], &[], 8).is_none()));
        for length in [0, 259, 261, u32::MAX] {
            assert!(expand(&[&length.to_le_bytes(), &stored[4..]].concat(), &[], 8).is_none(), "{length}");
        }
    }
}
