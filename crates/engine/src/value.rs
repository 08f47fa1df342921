//! [`Value`], the result of a read. It points into the memory map of its segment, and keeps that map alive,
//! so a read copies nothing. A value that was stored compressed has memory of its own instead.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;

use crate::env::{HeldBytes, StoreMap};

/// A value in place, borrowed from the memory map of the store without a copy.
///
/// It stays valid, with the same bytes, after its key is overwritten or deleted, after a compaction and after
/// the store is closed. The disk space of its segment is freed when the last value in that segment is
/// dropped. Converts to [`Bytes`] without a copy. A value that was stored compressed has memory of its own.
#[derive(Clone)]
pub struct Value {
    bytes: Memory,
    /// The hash of the key. The constructors leave it 0, and every public read sets it with `with_key_hash`.
    key_hash: u64,
}

#[derive(Clone)]
enum Memory {
    Shared(Bytes),
    /// Cheaper to make and to drop, but not to convert.
    Held(HeldBytes),
}

impl Value {
    /// The bytes `[start, start + length)` of `map`, which must be published.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn new(map: &StoreMap, start: u64, length: u64) -> Self {
        Self::of(map.share(start, length))
    }

    /// [`Self::new`] for bytes that [`StoreMap::lend`] has returned, and that will probably not become [`Bytes`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn held(map: &StoreMap, start: u64, length: u64) -> Self {
        match map.hold(start, length) {
            Some(held) => Self { bytes: Memory::Held(held), key_hash: 0 },
            // Only a simulated disk lends copies.
            None if cfg!(any(test, feature = "sim")) => Self::new(map, start, length),
            None => unreachable!("the bytes were lent in place"),
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn of(bytes: Bytes) -> Self {
        Self { bytes: Memory::Shared(bytes), key_hash: 0 }
    }

    /// A value with memory of its own. Copies the bytes if their address is not a multiple of `alignment`,
    /// which must be a power of two.
    #[inline]
    pub(crate) fn owning(bytes: Vec<u8>, alignment: usize) -> Self {
        // The distance to the next aligned address is the negated address modulo `alignment`.
        let padding_for = |memory: &[u8]| memory.as_ptr().addr().wrapping_neg() & (alignment - 1);
        if padding_for(&bytes) == 0 {
            return Self::of(bytes.into());
        }
        // The capacity covers any padding, so the vector never moves to another address.
        let mut memory = Vec::with_capacity(bytes.len() + alignment);
        let start = padding_for(&memory);
        memory.resize(start, 0);
        memory.extend_from_slice(&bytes);
        Self::of(Bytes::from(memory).slice(start..))
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn with_key_hash(self, key_hash: u64) -> Self {
        Self { key_hash, ..self }
    }

    /// The bytes of the value, without a copy.
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        match &self.bytes {
            Memory::Shared(bytes) => bytes,
            Memory::Held(held) => held.as_slice(),
        }
    }

    /// The [hash](crate::key_hash) of the value's key, or the hash under which it was stored without a key.
    #[inline]
    pub fn key_hash(&self) -> u64 {
        self.key_hash
    }

    /// The CRC-32 of the value. Each call computes it; [`Store::entry_info`](crate::Store::entry_info)
    /// returns the stored checksum.
    pub fn checksum(&self) -> u32 {
        crc32fast::hash(self)
    }

    /// The value as a slice of `T`, without a copy. Returns `None` if the length is not a multiple of the
    /// size of `T`, or if the start is not aligned for `T`. Values are aligned as the store is: the default
    /// of 8 bytes suits every type up to `u64` and `f64`;
    /// [`Alignment::CacheLine`](crate::Alignment::CacheLine) suits every primitive type and vectors of up to
    /// 512 bits.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let numbers: Vec<u8> = [1.5_f64, 2.5].iter().flat_map(|number| number.to_le_bytes()).collect();
    /// store.put("numbers", numbers)?;
    /// let value = store.get("numbers")?.unwrap();
    /// // The slice has the machine's byte order. A big-endian machine would have to swap the bytes.
    /// assert_eq!(value.slice_of::<f64>(), Some(&[1.5, 2.5][..]));
    /// assert_eq!(value.slice_of::<[u8; 5]>(), None);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn slice_of<T: bytemuck::AnyBitPattern>(&self) -> Option<&[T]> {
        if self.is_empty() { Some(&[]) } else { bytemuck::try_cast_slice(self).ok() }
    }
}

/// A type in which a read returns values. Making [`Bytes`] by way of a [`Value`] would cost a scan a tenth of its time.
pub(crate) trait FromMap: From<Value> {
    fn from_map(map: &StoreMap, start: u64, length: u64) -> Self;

    /// Adds the hash of the key, if the type keeps one.
    fn with_hash(self, key_hash: impl FnOnce() -> u64) -> Self;
}

impl FromMap for Value {
    #[cfg_attr(optimized, inline(always))]
    fn from_map(map: &StoreMap, start: u64, length: u64) -> Self {
        Self::new(map, start, length)
    }

    #[cfg_attr(optimized, inline(always))]
    fn with_hash(self, key_hash: impl FnOnce() -> u64) -> Self {
        self.with_key_hash(key_hash())
    }
}

impl FromMap for Bytes {
    #[cfg_attr(optimized, inline(always))]
    fn from_map(map: &StoreMap, start: u64, length: u64) -> Self {
        map.share(start, length)
    }

    #[cfg_attr(optimized, inline(always))]
    fn with_hash(self, _key_hash: impl FnOnce() -> u64) -> Self {
        self
    }
}

impl Deref for Value {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl AsRef<[u8]> for Value {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::escape_key(self))
    }
}

impl From<Value> for Bytes {
    #[inline]
    fn from(value: Value) -> Self {
        match value.bytes {
            Memory::Shared(bytes) => bytes,
            Memory::Held(held) => held.into_bytes(),
        }
    }
}

impl<T: AsRef<[u8]> + ?Sized> PartialEq<T> for Value {
    fn eq(&self, other: &T) -> bool {
        **self == *other.as_ref()
    }
}

impl Eq for Value {}
