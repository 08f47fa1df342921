//! Allocates the memory of the hash index. Its directory asks for one group of pages at a time, 68 KiB.
//!
//! The first groups of a table are on the heap, because most tables are small. Later groups are cut from
//! *chunks* of 2 MiB, which the system may back with huge pages. A lookup goes to a random page, so a large
//! table would otherwise miss the TLB. Models under loom use only the heap.
//!
//! Invariant: groups never overlap, because a chunk hands out each part once.

use super::page::{GROUP_PAGES, Page};
use crate::env::Slab;

/// Neighbouring pages. All zeros is an empty group.
#[derive(Debug)]
#[cfg_attr(not(loom), derive(bytemuck::Zeroable))]
pub(super) struct Group {
    pub(super) pages: [Page; GROUP_PAGES],
}

/// An empty group on the heap, and its size in bytes.
fn on_heap() -> (Slab<Group>, usize) {
    #[cfg(not(loom))]
    let group = bytemuck::zeroed_vec(1);
    #[cfg(loom)]
    let group = vec![Group { pages: std::array::from_fn(|_| Page::new()) }];
    (group.into(), size_of::<Group>())
}

#[cfg(not(loom))]
mod off_heap {
    use super::{Group, on_heap};
    use crate::env::lock::Mutex;
    use crate::env::{Slab, ZeroedArena};

    /// 2 MiB, the usual size of a huge page.
    const CHUNK_BYTES: usize = 2 << 20;
    /// The first groups, for about 90,000 keys, are on the heap. So a small table does not pay for a whole chunk.
    const HEAP_GROUPS: usize = 16;

    /// Allocates groups, which fill the chunks in the order of their first use.
    #[derive(Debug, Default)]
    pub(in crate::index::hash) struct Chunks(Mutex<Allocated>);

    #[derive(Debug, Default)]
    struct Allocated {
        /// The number of groups so far.
        groups: usize,
        /// The newest chunk.
        chunk: Option<ZeroedArena>,
    }

    impl Chunks {
        /// Allocates an empty group. Also returns how many bytes this call took from the system: a group, a
        /// whole chunk, or 0 if the newest chunk had space.
        pub(in crate::index::hash) fn group(&self) -> (Slab<Group>, usize) {
            let mut allocated = self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            let Allocated { groups, chunk } = &mut *allocated;
            *groups += 1;
            if *groups <= HEAP_GROUPS {
                return on_heap();
            }
            if let Some(group) = chunk.as_ref().and_then(|chunk| chunk.take(1)) {
                return (group, 0);
            }
            // There is no chunk, or it is used up. If the system refuses a new one, the heap may still have
            // space.
            *chunk = ZeroedArena::new(CHUNK_BYTES).ok();
            match chunk.as_ref().and_then(|chunk| chunk.take(1)) {
                Some(group) => (group, CHUNK_BYTES),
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
    pub(super) fn group(&self) -> (Slab<Group>, usize) {
        on_heap()
    }
}
