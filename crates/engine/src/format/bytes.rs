//! Reads and writes fields in byte slices, for the encoders and decoders of the file formats. Numbers are
//! little-endian, and `at` is an offset in bytes.
//!
//! The functions for fixed-size fields panic if a field is outside the slice, so callers must check the
//! length first.

/// The 2 bytes at `at`.
#[inline]
pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(array_at(bytes, at))
}

/// The 4 bytes at `at`.
#[inline]
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, at))
}

/// The 8 bytes at `at`.
#[inline]
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, at))
}

/// The `N` bytes at `at`.
#[inline]
pub(crate) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the slice has the array's length")
}

/// Writes `field` at `at`.
#[inline]
pub(crate) fn put_at(bytes: &mut [u8], at: usize, field: &[u8]) {
    bytes[at..at + field.len()].copy_from_slice(field);
}

/// Appends a number as a varint: seven bits per byte, the lowest first. The top bit of a byte says that more
/// bytes follow.
#[inline]
pub(crate) fn put_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        bytes.push(0x80 | number.to_le_bytes()[0]);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// Takes a number that [`put_varint`] has written from the beginning of `bytes`; `None` if it does not end
/// within `length_max` bytes, which must be at most 10.
#[inline]
pub(crate) fn take_varint(bytes: &mut &[u8], length_max: u32) -> Option<u64> {
    let mut number = 0;
    for index in 0..length_max {
        let byte = bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|&byte| byte == 0)
}

/// Long runs of zeros are tested in blocks of this many bytes.
const BLOCK_BYTES: usize = 256;

/// Like [`is_zero`], but reads all bytes. That takes one branch per block instead of one per byte.
fn is_zero_block(block: &[u8]) -> bool {
    block.iter().fold(0, |set_bits, byte| set_bits | byte) == 0
}

/// The number of zero bytes at the beginning. Skips whole blocks first, and then counts single bytes.
pub(crate) fn leading_zeros(bytes: &[u8]) -> usize {
    let zero_blocks = bytes.chunks(BLOCK_BYTES).take_while(|block| is_zero_block(block));
    let skipped: usize = zero_blocks.map(<[u8]>::len).sum();
    let remaining = &bytes[skipped..];
    skipped + remaining.iter().take_while(|&&byte| byte == 0).count()
}

/// The number of zero bytes at the end. Skips whole blocks first, and then counts single bytes.
pub(crate) fn trailing_zeros(bytes: &[u8]) -> usize {
    let zero_blocks = bytes.rchunks(BLOCK_BYTES).take_while(|block| is_zero_block(block));
    let skipped: usize = zero_blocks.map(<[u8]>::len).sum();
    let remaining = &bytes[..bytes.len() - skipped];
    skipped + remaining.iter().rev().take_while(|&&byte| byte == 0).count()
}

/// A length in memory, in the type that files use.
pub(crate) fn length_u64(length: usize) -> u64 {
    u64::try_from(length).expect("lengths in memory fit 64 bits")
}

/// Copies `from` to the start of `to`. For the usual lengths of keys and headers it avoids a call of `memcpy`, which
/// would cost more than the copy.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn copy_short(to: &mut [u8], from: &[u8]) {
    /// The first and the last `N` bytes together cover `N` to `2 * N` bytes.
    #[cfg_attr(optimized, inline(always))]
    fn copy_ends<const N: usize>(to: &mut [u8], from: &[u8]) {
        if let (Some(first), Some(last)) = (from.first_chunk::<N>(), from.last_chunk::<N>()) {
            *to.first_chunk_mut().expect("the lengths are equal") = *first;
            *to.last_chunk_mut().expect("the lengths are equal") = *last;
        }
    }

    let to = &mut to[..from.len()];
    match from.len() {
        16..=32 => copy_ends::<16>(to, from),
        33..=64 => copy_ends::<32>(to, from),
        8..16 => copy_ends::<8>(to, from),
        _ => to.copy_from_slice(from),
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, copy_short, leading_zeros, trailing_zeros};

    #[test]
    fn a_short_copy_of_any_length_changes_only_its_own_bytes() {
        for length in 0..80 {
            let from = Vec::from_iter(1..=length);
            let mut to = [0; 80];
            copy_short(&mut to, &from);
            let (copied, rest) = to.split_at(from.len());
            assert_eq!((copied, leading_zeros(rest)), (&from[..], rest.len()));
        }
    }

    #[test]
    fn zeros_at_both_ends_are_counted_to_the_byte() {
        for length in [0, 1, 7, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES + 5] {
            let zeros = vec![0; length];
            assert_eq!(leading_zeros(&zeros), length);
            assert_eq!(trailing_zeros(&zeros), length);

            // A single other byte ends both runs, wherever it is.
            for at in 0..length {
                let mut bytes = zeros.clone();
                bytes[at] = 1;
                assert_eq!(leading_zeros(&bytes), at, "{length}");
                assert_eq!(trailing_zeros(&bytes), length - at - 1, "{length}");
            }
        }
    }
}
