//! `ZeroedBuffer`: a byte buffer that hands out its next bytes as zeros. An entry is then written into one slice, and
//! its padding needs no writes at all.
//!
//! Invariant: the bytes of the vector from `length` on are zeros.

use std::ops::{Deref, DerefMut};

use crate::env::reserve_large;

/// The buffer zeroes this many bytes ahead: enough to make few calls, and few enough to stay in the cache.
const AHEAD_BYTES: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct ZeroedBuffer {
    bytes: Vec<u8>,
    length: usize,
}

impl ZeroedBuffer {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn reserve(&mut self, bytes: usize) {
        reserve_large(&mut self.bytes, bytes + AHEAD_BYTES);
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        // The next short group then finds its zeros.
        self.bytes.truncate(AHEAD_BYTES);
        self.bytes[..self.length.min(AHEAD_BYTES)].fill(0);
        self.length = 0;
    }

    /// Appends `count` zeros, and returns them.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn append_zeros(&mut self, count: usize) -> &mut [u8] {
        let start = self.length;
        self.length += count;
        if self.length > self.bytes.len() {
            self.zero_ahead();
        }
        &mut self.bytes[start..self.length]
    }

    #[inline]
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.append_zeros(bytes.len()).copy_from_slice(bytes);
    }

    #[cold]
    fn zero_ahead(&mut self) {
        self.bytes.resize(self.length + AHEAD_BYTES, 0);
    }
}

impl Deref for ZeroedBuffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl DerefMut for ZeroedBuffer {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.length]
    }
}

#[cfg(test)]
mod tests {
    use super::ZeroedBuffer;

    #[test]
    fn new_bytes_are_zeros_whatever_the_buffer_has_held() {
        let mut buffer = ZeroedBuffer::default();
        // The lengths lie on both sides of the bytes that are zeroed ahead.
        for lengths in [[1, 1023, 1], [1, 1025, 5_000], [0, 8, 300], [300, 724, 2_000]] {
            for length in lengths {
                let appended = buffer.append_zeros(length);
                assert_eq!(appended, vec![0; length]);
                appended.fill(7);
            }
            assert_eq!(*buffer, vec![7; lengths.iter().sum()]);
            buffer.clear();
        }
    }
}
