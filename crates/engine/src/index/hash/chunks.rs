//! Allocates the blocks of pages.
//!
//! The first blocks of a table are on the heap, because most tables are small. The others are in chunks that
//! the system may back with huge pages. A lookup goes to a random page, so a large table would otherwise miss
//! the TLB.
//!
//! Invariant: blocks never overlap, because a chunk hands out each part once.

use super::directory::BLOCK_PAGES;
use super::filter::Filter;
use super::page::Page;
use crate::env::Slab;

/// Pages with their filters. All zeros is an empty block.
#[derive(Debug)]
#[cfg_attr(not(loom), derive(bytemuck::Zeroable))]
pub(super) struct Block {
    pub(super) pages: [Page; BLOCK_PAGES],
    pub(super) filters: [Filter; BLOCK_PAGES],
}

/// An empty block on the heap.
fn on_heap() -> (Slab<Block>, usize) {
    #[cfg(not(loom))]
    let block = bytemuck::zeroed_vec(1);
    #[cfg(loom)]
    let block = vec![Block {
        pages: std::array::from_fn(|_| Page::new()),
        filters: std::array::from_fn(|_| Filter::new()),
    }];
    (block.into(), size_of::<Block>())
}

#[cfg(not(loom))]
mod off_heap {
    use super::{Block, on_heap};
    use crate::env::lock::OnceLock;
    use crate::env::{Slab, ZeroedArena};
    use crate::index::hash::directory::{BLOCK_PAGES, LEAF_BLOCKS};

    /// 2 MiB, the usual size of a huge page.
    const CHUNK_BYTES: usize = 2 << 20;
    const CHUNK_BLOCKS: usize = CHUNK_BYTES / size_of::<Block>();
    /// This many blocks are on the heap, 5 MiB, so that the unused rest of a chunk is a small part of the
    /// table. Whole chunks fill the remainder of the first leaf.
    const HEAP_BLOCKS: usize = LEAF_BLOCKS % CHUNK_BLOCKS + 2 * CHUNK_BLOCKS;

    /// The chunks of a leaf of the directory. If the system refused a chunk, it is `None`, and its blocks are
    /// on the heap.
    #[derive(Debug)]
    pub(in crate::index::hash) struct Chunks(
        [OnceLock<Option<ZeroedArena>>; LEAF_BLOCKS.div_ceil(CHUNK_BLOCKS)],
    );

    impl Default for Chunks {
        fn default() -> Self {
            Self(std::array::from_fn(|_| OnceLock::new()))
        }
    }

    impl Chunks {
        /// Allocates the empty block for the page with this number. Also returns the bytes of newly allocated
        /// memory.
        pub(in crate::index::hash) fn block(&self, number: u64) -> (Slab<Block>, usize) {
            let block = usize::try_from(number).expect("a page number fits the address space") / BLOCK_PAGES;
            if block < HEAP_BLOCKS {
                return on_heap();
            }
            let mut taken = 0;
            let from_end = LEAF_BLOCKS - 1 - block % LEAF_BLOCKS;
            let memory = self.0[from_end / CHUNK_BLOCKS].get_or_init(|| {
                taken = CHUNK_BYTES;
                ZeroedArena::new(CHUNK_BYTES).ok()
            });
            let next = memory.as_ref().and_then(|memory| memory.take(1));
            next.map_or_else(on_heap, |block| (block, taken))
        }
    }
}
#[cfg(not(loom))]
pub(super) use off_heap::Chunks;

/// Tables under loom are small, and need no chunks.
#[cfg(loom)]
#[derive(Debug, Default)]
pub(super) struct Chunks;

#[cfg(loom)]
impl Chunks {
    pub(super) fn block(&self, _number: u64) -> (Slab<Block>, usize) {
        on_heap()
    }
}
