//! Compresses single values (`docs/format.md` §6).
//!
//! Invariant: the checksum in an entry covers the stored bytes, so recovery and `verify` expand nothing.

use std::ops::RangeInclusive;

use crate::env::StoreMap;
use crate::format::CHUNKED_ABOVE;
use crate::value::Value;

/// Shorter values hardly shrink. Longer ones must stay readable piece by piece.
const LENGTHS: RangeInclusive<u64> = 64..=CHUNKED_ABOVE;

/// How a store compresses values; see [`Options::compression`](crate::Options::compression).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// Values are stored as they are, and read without a copy.
    #[default]
    None,
    /// LZ4, for each value of 64 bytes to 1 MiB that shrinks by an eighth or more.
    Lz4,
}

impl Compression {
    /// The stored form of a value, if compression pays.
    #[inline]
    pub(crate) fn apply(self, value: &[u8]) -> Option<Vec<u8>> {
        if self == Self::None || !LENGTHS.contains(&(value.len() as u64)) {
            return None;
        }
        Some(lz4_flex::compress_prepend_size(value)).filter(|stored| stored.len() <= value.len() / 8 * 7)
    }
}

/// The value in a stored form, in memory of its own with this alignment. `None` if the form is invalid.
pub(crate) fn expand(stored: &[u8], alignment: u64) -> Option<Value> {
    let (length, block) = lz4_flex::block::uncompressed_size(stored).ok()?;
    if length as u64 > CHUNKED_ABOVE {
        return None;
    }
    let alignment = usize::try_from(alignment).ok()?;
    let mut memory = vec![0; length + alignment];
    let start = memory.as_ptr().addr().wrapping_neg() % alignment;
    let written = lz4_flex::decompress_into(block, &mut memory[start..start + length]).ok()?;
    (written == length).then(|| Value::new(&StoreMap::of_heap(memory), start as u64, length as u64))
}

#[cfg(test)]
mod tests {
    use super::{Compression, expand};

    #[test]
    fn f16_a_cut_block_and_a_wrong_length_are_refused() {
        let value = "to be or not ".repeat(20);
        let stored = Compression::Lz4.apply(value.as_bytes()).unwrap();
        assert_eq!(expand(&stored, 8).unwrap(), value);
        assert!((0..stored.len()).all(|cut| expand(&stored[..cut], 8).is_none()));
        for length in [0, 259, 261, u32::MAX] {
            assert!(expand(&[&length.to_le_bytes(), &stored[4..]].concat(), 8).is_none(), "{length}");
        }
    }
}
