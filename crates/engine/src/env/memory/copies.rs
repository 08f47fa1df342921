//! Keeps copies of parts of a map whose bytes may change. `Map::slice` must return a `&[u8]`, so it lends
//! such a copy instead of the bytes themselves.
//!
//! The copies form a tree in which each node has four children. A lookup starts at the root, and picks each
//! child with two more bits of the hash of the bytes. It ends at a node with equal bytes, or fills the first
//! empty link with a new copy.
//!
//! Invariant: a copy never moves or changes, and lives as long as the collection. Each link is set only once,
//! so no lock and no unsafe code is needed.

use std::fmt;

use bytemuck::{Pod, Zeroable};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::env::lock::OnceLock;

/// The greatest alignment that a store gives its values.
const ALIGN: usize = 64;
/// Only this many bytes are hashed. The beginning and the length distinguish most copies.
const HASHED_BYTES_MAX: usize = 128;

/// The unit in which copies are allocated, so that their memory is aligned to [`ALIGN`].
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C, align(64))]
struct CacheLine([u8; ALIGN]);

/// A place for another copy.
type Link = OnceLock<Box<Copied>>;

/// All copies of parts of one map.
#[derive(Default)]
pub(super) struct Copies {
    root: Link,
}

/// One copy, and a node of the tree.
struct Copied {
    lines: Box<[CacheLine]>,
    /// The position of the bytes in the first line. It gives them the alignment of the original.
    shift: usize,
    length: usize,
    /// Further copies, selected by two bits of their hashes per level.
    children: [Link; 4],
}

impl Copied {
    fn new(shift: usize, bytes: &[u8]) -> Self {
        let line_count = (shift + bytes.len()).div_ceil(ALIGN);
        let mut lines = vec![CacheLine::zeroed(); line_count].into_boxed_slice();
        let memory = bytemuck::cast_slice_mut::<_, u8>(&mut lines);
        memory[shift..][..bytes.len()].copy_from_slice(bytes);
        Self { lines, shift, length: bytes.len(), children: Default::default() }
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
        let hashed_bytes = &bytes[..bytes.len().min(HASHED_BYTES_MAX)];
        let mut hash = xxh3_64_with_seed(hashed_bytes, bytes.len() as u64);
        let mut link = &self.root;
        loop {
            let copied = link.get_or_init(|| Box::new(Copied::new(shift, bytes)));
            if copied.shift == shift && copied.bytes() == bytes {
                return copied.bytes();
            }
            let child = usize::try_from(hash % 4).expect("two bits");
            link = &copied.children[child];
            hash = hash.rotate_right(2);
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
            // Offset 72 has the same position in a cache line as offset 8, and offset 9 has another.
            assert!(std::ptr::eq(copy, copies.of(72, text.as_bytes())), "there is one copy of {text}");
            assert!(!std::ptr::eq(copy, copies.of(9, text.as_bytes())));
        }
        assert_eq!(copies.of(64, b""), b"");
    }
}
