//! The hash of a key, and the range of a prefix.

use std::ops::Bound;

use crate::limits::clip_key;

/// The 64-bit XXH3 hash (seed 0) of a key. It never changes, because entries can be stored under the hash
/// alone.
///
/// Source: <https://github.com/Cyan4973/xxHash>, XXH3_64bits.
#[inline(always)]
pub fn key_hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// The bounds of all keys that start with `prefix`: from `prefix` to the least key that is greater than all
/// of them.
pub fn prefix_bounds(prefix: &[u8]) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
    let prefix = clip_key(prefix);
    // Drop the trailing `0xff` bytes, and increment the last remaining byte: `[1, 2, 0xff]` ends at `[1, 3]`.
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            return (Bound::Included(prefix.to_vec()), Bound::Excluded(end));
        }
    }
    // The prefix is empty or has only `0xff` bytes, so every greater key starts with it.
    (Bound::Included(prefix.to_vec()), Bound::Unbounded)
}

#[cfg(test)]
mod tests {
    use super::key_hash;

    #[test]
    fn golden_values_never_change() {
        assert_eq!(key_hash(b""), 0x2d06_8005_38d3_94c2);
        assert_eq!(key_hash(b"a"), 0xe6c6_32b6_1e96_4e1f);
        assert_eq!(key_hash(b"abc"), 0x78af_5f94_892f_3950);
    }
}
