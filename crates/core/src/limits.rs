//! The limits on keys and values that hold in every place.
//!
//! A caller may pass gigabytes as a key that is only searched for, or as the bound of a range. No stored key is
//! longer than [`KEY_BYTES_MAX`], so one further byte decides every comparison, and [`clip_key`] cuts off the rest.

/// The longest key of any store, in bytes.
pub const KEY_BYTES_MAX: usize = 65_535;

/// The longest value outside a stream, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 30;

/// The beginning of `key` that matters for a search. A clipped key is still too long, so it equals no stored
/// key, and no stored key begins with it. It has another hash than the whole key.
#[inline]
pub fn clip_key(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX + 1)]
}

#[cfg(test)]
mod tests {
    use super::{KEY_BYTES_MAX, clip_key};

    #[test]
    fn a_clipped_key_sorts_like_the_whole_key_among_stored_keys() {
        let whole = vec![7; 2 * KEY_BYTES_MAX];
        for last in [6, 7, 8] {
            let mut longest = vec![7; KEY_BYTES_MAX];
            longest[KEY_BYTES_MAX - 1] = last;
            assert_eq!(clip_key(&longest), longest);
            assert_eq!(clip_key(&whole).cmp(&longest), whole.cmp(&longest));
        }
    }
}
