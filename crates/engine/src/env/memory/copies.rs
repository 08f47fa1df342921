//! Copies of bytes that may change, so that the copies can be borrowed.
//!
//! Invariant: a copy never moves or changes, and lives as long as the collection. The copies form a tree of
//! cells that are set only once, so no lock and no unsafe code is needed.

use std::fmt;

use bytemuck::{Pod, Zeroable};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::env::lock::OnceLock;

/// The greatest alignment in a store.
const ALIGN: usize = 64;

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, align(64))]
struct CacheLine([u8; ALIGN]);

/// A place for another copy.
type Link = OnceLock<Box<Copied>>;

/// All copies of parts of one map.
#[derive(Default)]
pub(super) struct Copies {
    first: Link,
}

struct Copied {
    lines: Box<[CacheLine]>,
    /// The position of the bytes in the first line.
    shift: usize,
    length: usize,
    /// Further copies, selected by two bits of their hashes per level.
    next: [Link; 4],
}

impl Copied {
    fn new(shift: usize, bytes: &[u8]) -> Self {
        let mut lines = vec![CacheLine::zeroed(); (shift + bytes.len()).div_ceil(ALIGN)].into_boxed_slice();
        bytemuck::cast_slice_mut::<_, u8>(&mut lines)[shift..][..bytes.len()].copy_from_slice(bytes);
        Self { lines, shift, length: bytes.len(), next: Default::default() }
    }

    fn bytes(&self) -> &[u8] {
        &bytemuck::cast_slice(&self.lines)[self.shift..][..self.length]
    }
}

impl Copies {
    /// A copy of `bytes`, which are at `offset` of the map. Equal bytes share a copy. The copy has the
    /// alignment of the original.
    pub(super) fn of(&self, offset: u64, bytes: &[u8]) -> &[u8] {
        let shift = usize::try_from(offset % ALIGN as u64).expect("less than a line");
        // The beginning and the length distinguish most copies.
        let mut path = xxh3_64_with_seed(&bytes[..bytes.len().min(128)], bytes.len() as u64);
        let mut link = &self.first;
        loop {
            let copied = link.get_or_init(|| Box::new(Copied::new(shift, bytes)));
            if copied.shift == shift && copied.bytes() == bytes {
                return copied.bytes();
            }
            link = &copied.next[usize::try_from(path % 4).expect("two bits")];
            path = path.rotate_right(2);
        }
    }
}

impl fmt::Debug for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copies").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::Copies;

    #[test]
    fn equal_bytes_share_a_copy_and_all_stay_as_they_were() {
        let copies = Copies::default();
        let texts: Vec<String> = (0..300).map(|number| number.to_string()).collect();
        let first: Vec<&[u8]> = texts.iter().map(|text| copies.of(8, text.as_bytes())).collect();
        for (text, copy) in texts.iter().zip(first) {
            assert_eq!(copy, text.as_bytes());
            assert_eq!(copy.as_ptr().addr() % 64, 8, "a copy has the alignment of the original");
            assert!(std::ptr::eq(copy, copies.of(72, text.as_bytes())), "there is one copy of {text}");
            assert!(!std::ptr::eq(copy, copies.of(9, text.as_bytes())));
        }
        assert_eq!(copies.of(64, b""), b"");
    }
}
