//! `EntryHandleExt`: methods of simd-r-drive's `EntryHandle` for the handles of all places.

use std::ops::Deref;

/// Gives `as_slice` and `checksum` to the result of every read, as in simd-r-drive.
///
/// A node, a client, a bucket and `pentad-any` return [`Bytes`](crate::Bytes), which has no room for the hash of the
/// key. Call [`key_hash`](crate::key_hash) on the key there. The `Value` of a `LocalBackend` has all three methods
/// without this trait.
///
/// ```
/// use pentad_keyspace::{Bytes, EntryHandleExt};
///
/// let entry = Bytes::from("123456789");
/// assert_eq!(entry.as_slice(), b"123456789");
/// assert_eq!(entry.checksum(), 0xCBF4_3926);
/// ```
pub trait EntryHandleExt: Deref<Target = [u8]> {
    /// The bytes of the value, without a copy.
    fn as_slice(&self) -> &[u8] {
        self
    }

    /// The CRC-32 of the value. Each call computes it; `read_metadata` returns the stored checksum.
    fn checksum(&self) -> u32 {
        crc32fast::hash(self)
    }
}

impl<T: Deref<Target = [u8]>> EntryHandleExt for T {}
