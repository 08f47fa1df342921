//! Estimates the sizes of standard containers, for the memory statistics of the index.
//!
//! Invariant: the estimates follow the layout of the containers, and aim to be within 25 % of the real size.

use std::collections::BinaryHeap;

/// Bytes of the heap block behind an `Arc<[u8]>`: two counters, the bytes, and the allocator's header and
/// rounding.
pub(super) fn shared_key_bytes(length: usize) -> u64 {
    let block = length.saturating_add(2 * size_of::<usize>() + 8).next_multiple_of(16);
    u64::try_from(block).expect("lengths are at most 64 bits")
}

/// The size of a B-tree. Its nodes are two thirds full after insertions in random order.
pub(super) fn tree_bytes(entries: usize, entry_bytes: usize) -> u64 {
    bytes_of(entries, entry_bytes + entry_bytes / 2 + 4)
}

/// The size of a `HashMap` with this capacity. An eighth of its buckets stay free, and each has a control
/// byte.
pub(super) fn table_bytes(capacity: usize, entry_bytes: usize) -> u64 {
    bytes_of(capacity / 7 * 8, entry_bytes + 1)
}

/// The size of `count` items of `each` bytes.
pub(super) fn bytes_of(count: usize, each: usize) -> u64 {
    u64::try_from(count.saturating_mul(each)).expect("lengths are at most 64 bits")
}

/// Shrinks a heap that is mostly empty.
pub(super) fn shrink_heap<T: Ord>(heap: &mut BinaryHeap<T>) {
    const SMALL: usize = 1024;
    if heap.capacity() > SMALL && heap.len() < heap.capacity() / 4 {
        heap.shrink_to(heap.len() * 2);
    }
}
