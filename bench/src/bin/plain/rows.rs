//! The rows of all stores: keys of 16 hexadecimal digits, and values of 100 bytes.

pub(crate) type Key = [u8; 16];
pub(crate) type Value = [u8; 100];

/// The rows of one write.
pub(crate) const BATCH_ROWS: usize = 1_000;

/// Different keys, in no order.
pub(crate) fn keys(count: u64) -> Vec<Key> {
    let digits =
        |word: u64| std::array::from_fn(|at| b"0123456789abcdef"[(word >> (60 - 4 * at)) as usize % 16]);
    (0..count).map(|number| digits(number.wrapping_mul(0x9E37_79B9_7F4A_7C15))).collect()
}

/// The same keys in another order for each seed.
pub(crate) fn shuffled(keys: &[Key], seed: u8) -> Vec<Key> {
    let mut keys = keys.to_vec();
    keys.sort_by_cached_key(|key| pentad_engine::key_hash(&key.map(|digit| digit ^ seed)));
    keys
}

/// The value names its key and its version, so that a reader can check both.
pub(crate) fn value(key: &Key, version: u8) -> Value {
    let mut value = [version; _];
    value[..key.len()].copy_from_slice(key);
    value
}
