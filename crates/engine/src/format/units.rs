//! The format version, the basic sizes of the format, and the magic of its files.
//!
//! Invariant: these values are part of the format, and never change within a version.

/// The format version of files.
pub(crate) const VERSION: u32 = 1;
/// Frames and entries start on multiples of this many bytes.
pub(crate) const UNIT: u64 = 8;
/// Longer values have a checksum per chunk.
pub(crate) const CHUNKED_ABOVE: u64 = 1 << 20;
/// The part of a value that one chunk checksum covers.
pub(crate) const CHUNK_BYTES: u64 = CHUNK_SIZE as u64;
/// The part of a value that one chunk checksum covers, as a length in memory.
pub(crate) const CHUNK_SIZE: usize = 64 << 10;

/// All numbers, lengths and offsets in files are smaller, so a sum of a few of them cannot overflow. Times
/// may be greater.
pub(crate) const NUMBERS_END: u64 = 1 << 62;

/// `value` rounded up to a multiple of `unit`, a power of two.
#[inline]
pub(crate) const fn align_up(value: u64, unit: u64) -> u64 {
    (value + unit - 1) & !(unit - 1)
}

/// The magic of a kind of file, which contains its `tag`.
pub(crate) const fn magic(tag: &[u8; 4]) -> [u8; 16] {
    let mut magic = *b"\x89PENTAD\r\n\x1a\n....\0";
    let mut i = 0;
    while i < 4 {
        magic[11 + i] = tag[i];
        i += 1;
    }
    magic
}
