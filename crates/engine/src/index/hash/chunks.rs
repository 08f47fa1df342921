//! Allocates the memory of the hash index. Its directory asks for one *block* of pages at a time, 64 KiB.
//!
//! The first blocks of a table are on the heap, because most tables are small. Later blocks are cut from
//! *chunks* of 2 MiB, which the system may back with huge pages. A lookup goes to a random page, so a large
//! table would otherwise miss the TLB. Models under loom use only the heap.
//!
//! Invariant: blocks never overlap, because a chunk hands out each part once.

use super::directory::BLOCK_PAGES;
use super::page::Page;
use crate::env::Slab;

/// Neighbouring pages. All zeros is an empty block.
#[derive(Debug)]
#[cfg_attr(not(loom), derive(bytemuck::Zeroable))]
pub(super) struct Block {
    pub(super) pages: [Page; BLOCK_PAGES],
}

/// An empty block on the heap, and its size in bytes.
fn on_heap() -> (Slab<Block>, usize) {
    #[cfg(not(loom))]
    let block = bytemuck::zeroed_vec(1);
    #[cfg(loom)]
    let block = vec![Block { pages: std::array::from_fn(|_| Page::new()) }];
    (block.into(), size_of::<Block>())
}

#[cfg(not(loom))]
mod off_heap {
    use super::{Block, on_heap};
    use crate::env::lock::Mutex;
    use crate::env::{Slab, ZeroedArena};

    /// 2 MiB, the usual size of a huge page.
    const CHUNK_BYTES: usize = 2 << 20;
    /// The first blocks, 5 MiB, are on the heap. So the unused rest of a chunk is a small part of any table.
    const HEAP_BLOCKS: usize = 80;

    /// Allocates blocks, which fill the chunks in the order of their first use.
    #[derive(Debug, Default)]
    pub(in crate::index::hash) struct Chunks(Mutex<Allocated>);

    #[derive(Debug, Default)]
    struct Allocated {
        /// The number of blocks so far.
        blocks: usize,
        /// The newest chunk.
        chunk: Option<ZeroedArena>,
    }

    impl Chunks {
        /// Allocates an empty block. Also returns how many bytes this call took from the system: a block, a
        /// whole chunk, or 0 if the newest chunk had space.
        pub(in crate::index::hash) fn block(&self) -> (Slab<Block>, usize) {
            let mut allocated = self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            let Allocated { blocks, chunk } = &mut *allocated;
            *blocks += 1;
            if *blocks <= HEAP_BLOCKS {
                return on_heap();
            }
            if let Some(block) = chunk.as_ref().and_then(|chunk| chunk.take(1)) {
                return (block, 0);
            }
            // There is no chunk, or it is used up. If the system refuses a new one, the heap may still have
            // space.
            *chunk = ZeroedArena::new(CHUNK_BYTES).ok();
            match chunk.as_ref().and_then(|chunk| chunk.take(1)) {
                Some(block) => (block, CHUNK_BYTES),
                None => on_heap(),
            }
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
    pub(super) fn block(&self) -> (Slab<Block>, usize) {
        on_heap()
    }
}
