//! Copies of bytes that start at a multiple of an alignment, which is a power of two.

use bytes::{Buf as _, Bytes};

/// Common allocators align every allocation to this many bytes.
const ALLOCATOR_ALIGNMENT: usize = 8;

/// The distance from the start of `bytes` to the next aligned address.
#[inline]
pub(crate) fn padding(bytes: &[u8], alignment: usize) -> usize {
    bytes.as_ptr().addr().wrapping_neg() & (alignment - 1)
}

/// A copy of `bytes` at an aligned address.
#[inline]
pub(crate) fn aligned_copy(bytes: &[u8], alignment: usize) -> Bytes {
    // A copy without padding saves an allocation.
    if alignment <= ALLOCATOR_ALIGNMENT {
        let copy = Bytes::copy_from_slice(bytes);
        if padding(&copy, alignment) == 0 {
            return copy;
        }
    }
    let mut memory = Vec::with_capacity(bytes.len() + alignment);
    let start = padding(&memory, alignment);
    memory.resize(start, 0);
    memory.extend_from_slice(bytes);
    let mut copy = Bytes::from(memory);
    copy.advance(start);
    copy
}
