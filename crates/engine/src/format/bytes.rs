//! Reads and writes fields in byte slices.
//!
//! The readers of fixed-size fields panic if a field is outside the slice, so callers must check the length
//! first.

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

/// Appends a number with seven bits per byte, the lowest first. The top bit says that more follow.
#[inline]
pub(crate) fn put_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        bytes.push(0x80 | number.to_le_bytes()[0]);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// Takes a number that [`put_varint`] has written from the beginning of `bytes`; `None` if it does not end within
/// `length_max` bytes, which must be at most 10.
#[inline]
pub(crate) fn take_varint(bytes: &mut &[u8], length_max: u32) -> Option<u64> {
    let mut number = 0;
    for place in 0..length_max {
        let byte = bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// Whether all bytes are zero.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|&byte| byte == 0)
}

/// Tests this many bytes at a time, with one branch per piece instead of one per byte.
const BLOCK_BYTES: usize = 256;

fn is_zero_throughout(piece: &[u8]) -> bool {
    piece.iter().fold(0, |all, byte| all | byte) == 0
}

/// The number of zeros at the beginning.
pub(crate) fn leading_zeros(bytes: &[u8]) -> usize {
    let whole: usize =
        bytes.chunks(BLOCK_BYTES).take_while(|piece| is_zero_throughout(piece)).map(<[u8]>::len).sum();
    whole + bytes[whole..].iter().take_while(|&&byte| byte == 0).count()
}

/// The number of zeros at the end.
pub(crate) fn trailing_zeros(bytes: &[u8]) -> usize {
    let whole: usize =
        bytes.rchunks(BLOCK_BYTES).take_while(|piece| is_zero_throughout(piece)).map(<[u8]>::len).sum();
    whole + bytes[..bytes.len() - whole].iter().rev().take_while(|&&byte| byte == 0).count()
}

/// A length in memory, in the type that files use.
pub(crate) fn length_u64(length: usize) -> u64 {
    u64::try_from(length).expect("lengths in memory fit 64 bits")
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, leading_zeros, trailing_zeros};

    #[test]
    fn zeros_at_both_ends_are_counted_to_the_byte() {
        for length in [0, 1, 7, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES + 5] {
            assert_eq!((leading_zeros(&vec![0; length]), trailing_zeros(&vec![0; length])), (length, length));
            for at in 0..length {
                let mut bytes = vec![0; length];
                bytes[at] = 1;
                assert_eq!(
                    (leading_zeros(&bytes), trailing_zeros(&bytes)),
                    (at, length - at - 1),
                    "{length}"
                );
            }
        }
    }
}
