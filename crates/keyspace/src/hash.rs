//! The hash of keys.

/// The hash under which prehashed entries are stored: XXH3 with 64 bits and the seed 0.
pub fn key_hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}
