//! `ReusedBuffer`: a byte buffer that hands out its next bytes as a slice. An entry is then written without a check
//! of the capacity for each field, and a buffer that is used again needs no zeroing.
//!
//! Invariant: the bytes of the vector from `length` on are stale, and are read only after they were overwritten.

use std::ops::{Deref, DerefMut};

use crate::env::reserve_large;

/// The buffer grows by this many spare bytes: enough to make few calls, and few enough to stay in the cache.
const AHEAD_BYTES: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct ReusedBuffer {
    bytes: Vec<u8>,
    length: usize,
}

impl ReusedBuffer {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn reserve(&mut self, bytes: usize) {
        let missing = (self.length + bytes + AHEAD_BYTES).saturating_sub(self.bytes.len());
        reserve_large(&mut self.bytes, missing);
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.length = 0;
    }

    /// Appends `count` stale bytes, and returns them. The caller must overwrite them all.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn append_stale(&mut self, count: usize) -> &mut [u8] {
        let start = self.length;
        let end = start + count;
        // After this loop the compiler knows that the bytes exist.
        while end > self.bytes.len() {
            self.grow_to(end);
        }
        self.length = end;
        &mut self.bytes[start..end]
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.append_stale(bytes.len()).copy_from_slice(bytes);
    }

    #[cold]
    fn grow_to(&mut self, length: usize) {
        self.bytes.resize(length + AHEAD_BYTES, 0);
    }
}

impl Deref for ReusedBuffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl DerefMut for ReusedBuffer {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.length]
    }
}
