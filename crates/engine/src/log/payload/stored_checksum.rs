//! The checksum of stored bytes, which are usually not in the processor's cache.
//!
//! The processor's own prefetcher stops at each page. With explicit prefetches, the first read of a long value takes
//! about a quarter less time.

use crate::env::prefetch;
use crate::format::checksum;

/// A long value is summed in pieces of this length, and prefetched this far ahead.
const PIECE_BYTES: usize = 1 << 10;
const AHEAD_BYTES: usize = 4 << 10;
/// The processor fetches cache lines in pairs.
const PREFETCH_STEP_BYTES: usize = 128;

/// Equals [`checksum::plain`].
#[inline]
pub(super) fn stored_checksum(bytes: &[u8]) -> u32 {
    if bytes.len() <= 2 * AHEAD_BYTES { checksum::plain(bytes) } else { with_prefetches(bytes) }
}

#[inline(never)]
fn with_prefetches(bytes: &[u8]) -> u32 {
    let fetch = |part: &[u8]| part.iter().step_by(PREFETCH_STEP_BYTES).for_each(prefetch);
    let (first, later) = bytes.split_at(AHEAD_BYTES);
    fetch(first);
    let mut ahead = later.chunks(PIECE_BYTES);
    let mut hasher = checksum::new_hasher();
    for piece in bytes.chunks(PIECE_BYTES) {
        fetch(ahead.next().unwrap_or_default());
        hasher.update(piece);
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::stored_checksum;

    #[test]
    fn prefetches_do_not_change_a_checksum() {
        let bytes: Vec<u8> = (0..=250).cycle().take(70_000).collect();
        for length in [0, 8_192, 8_193, 65_536, 70_000] {
            assert_eq!(stored_checksum(&bytes[..length]), crc32fast::hash(&bytes[..length]), "{length}");
        }
    }
}
