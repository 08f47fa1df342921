//! A FIFO queue that may be larger than memory. The garbage queue is made of two of them.
//!
//! New items go to the heap. When [`CHUNK_ITEMS`] of them have gathered, they move into a *chunk*, an array
//! that [`Scratch`] may put into a file. Items leave at the front, and a chunk is freed when all its items
//! have left.
//!
//! ```text
//! |        chunks[0]        |        chunks[1]        | newest |
//! | skipped | first item …                                     |
//!             ^ position `start`                                 ^ position `end()`
//! ```
//!
//! Invariant: an item keeps its *position*, which counts from the first item ever pushed.

use std::collections::VecDeque;

use crate::env::{Scratch, SpillVec};
use crate::index::binary_search::partition;
use crate::index::memory::bytes_of;

/// The number of items in a chunk. Tests use a small number, so that a few items make several chunks.
const CHUNK_ITEMS: usize = if cfg!(test) { 8 } else { 1 << 16 };

/// Items of `N` words.
#[derive(Debug, Default)]
pub(crate) struct ChunkedQueue<const N: usize> {
    /// The older items, as flat words. Every chunk is full.
    chunks: VecDeque<SpillVec>,
    /// The number of discarded items in the first chunk.
    skipped: usize,
    /// The items after the last chunk.
    newest: VecDeque<[u64; N]>,
    /// The position of the first item.
    start: u64,
    scratch: Scratch,
}

impl<const N: usize> ChunkedQueue<N> {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        Self { scratch: scratch.clone(), ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.chunks.len() * CHUNK_ITEMS - self.skipped + self.newest.len()
    }

    /// The position of the next item.
    pub(crate) fn end(&self) -> u64 {
        self.start + self.len() as u64
    }

    #[inline]
    pub(crate) fn push(&mut self, item: [u64; N]) {
        while self.newest.len() == self.newest.capacity() {
            self.grow_newest();
        }
        self.newest.push_back(item);
        if self.newest.len() == CHUNK_ITEMS {
            self.end_chunk();
        }
    }

    /// Quadruples the capacity of `newest`, which copies a third of the items that doubling would.
    #[cold]
    fn grow_newest(&mut self) {
        let length = self.newest.len();
        self.newest.reserve_exact((4 * length).clamp(4, CHUNK_ITEMS) - length);
    }

    /// Moves the items of `newest` into a new chunk.
    #[cold]
    fn end_chunk(&mut self) {
        // The size of the whole queue decides whether the chunk goes into a file.
        let mut chunk = SpillVec::part_of(self.len() * N, CHUNK_ITEMS * N, &self.scratch);
        let (first, second) = self.newest.as_slices();
        chunk.extend_from_slice(first.as_flattened());
        chunk.extend_from_slice(second.as_flattened());
        self.chunks.push_back(chunk);
        self.newest.clear();
    }

    /// Removes the first `count` items, which must exist.
    pub(super) fn discard(&mut self, count: usize) {
        self.start += count as u64;
        self.skipped += count;
        while self.skipped >= CHUNK_ITEMS && !self.chunks.is_empty() {
            self.chunks.pop_front();
            self.skipped -= CHUNK_ITEMS;
        }
        if self.chunks.is_empty() {
            // The rest of the discarded items is in `newest`.
            self.chunks.shrink_to_fit();
            self.newest.drain(..self.skipped);
            self.skipped = 0;
            self.shrink_newest();
        }
    }

    /// Frees memory of `newest` if less than a quarter of it is used.
    #[inline]
    fn shrink_newest(&mut self) {
        /// A capacity of up to this many items is not worth shrinking.
        const CAPACITY_KEPT: usize = 1024;
        let capacity = self.newest.capacity();
        if capacity > CAPACITY_KEPT && self.newest.len() < capacity / 4 {
            self.newest.shrink_to(self.newest.len() * 2);
        }
    }

    /// The item at a position, unless it was discarded or not pushed yet.
    pub(crate) fn at(&self, position: u64) -> Option<&[u64; N]> {
        let after_start = usize::try_from(position.checked_sub(self.start)?).ok()?;
        // An `index` counts from the beginning of the first chunk, and continues into `newest`.
        let index = self.skipped + after_start;
        if let Some(in_newest) = index.checked_sub(self.chunks.len() * CHUNK_ITEMS) {
            return self.newest.get(in_newest);
        }
        let (items, _) = self.chunks[index / CHUNK_ITEMS].as_chunks::<N>();
        items.get(index % CHUNK_ITEMS)
    }

    /// The position of the first item for which `is_before` is false. It must be true for all earlier items.
    pub(super) fn partition_point(&self, is_before: impl Fn(&[u64; N]) -> bool) -> u64 {
        let is_before = |after_start| self.at(self.start + after_start as u64).is_some_and(&is_before);
        self.start + partition(0..self.len(), is_before) as u64
    }

    /// The first items, as far as they lie side by side. Empty only if the queue is.
    #[inline]
    pub(super) fn front(&self) -> &[[u64; N]] {
        match self.chunks.front() {
            Some(chunk) => &chunk.as_chunks().0[self.skipped..],
            None => self.newest.as_slices().0,
        }
    }

    #[inline]
    pub(super) fn first(&self) -> Option<&[u64; N]> {
        self.front().first()
    }

    /// The index of a position from `start` on, counted from the beginning of the first chunk.
    #[inline]
    fn index_of(&self, position: u64) -> usize {
        self.skipped + usize::try_from(position - self.start).expect("it is below the length")
    }

    /// Replaces one word of an item that exists.
    pub(super) fn set(&mut self, position: u64, word: usize, value: u64) {
        let index = self.index_of(position);
        if let Some(in_newest) = index.checked_sub(self.chunks.len() * CHUNK_ITEMS) {
            self.newest[in_newest][word] = value;
        } else {
            let word_in_chunk = (index % CHUNK_ITEMS) * N + word;
            self.chunks[index / CHUNK_ITEMS].overwrite(word_in_chunk, &[value]);
        }
    }

    /// The full chunks, oldest first.
    pub(super) fn chunks(&self) -> &VecDeque<SpillVec> {
        &self.chunks
    }

    /// The items from a position on, each with its position.
    pub(crate) fn since(&self, position: u64) -> impl Iterator<Item = (u64, &[u64; N])> {
        let position = position.clamp(self.start, self.end());
        let index = self.index_of(position);
        // Jump over the whole chunks before the position, and then skip single items.
        let first_chunk = self.chunks.len().min(index / CHUNK_ITEMS);
        let in_chunks = self.chunks.range(first_chunk..).flat_map(|chunk| chunk.as_chunks().0);
        let items = in_chunks.chain(&self.newest).skip(index - first_chunk * CHUNK_ITEMS);
        (position..).zip(items)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u64; N]> {
        self.since(0).map(|(_, item)| item)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let chunk_bytes = self.chunks.iter().map(SpillVec::memory_bytes).sum();
        bytes_of(chunk_bytes, 1) + bytes_of(self.newest.capacity(), size_of::<[u64; N]>())
    }
}

#[cfg(test)]
mod tests {
    use super::ChunkedQueue;

    #[test]
    fn items_keep_their_positions_in_chunks_and_on_the_heap() {
        let mut queue = ChunkedQueue::<2>::default();
        let mut start = 0;
        let mut end = 0;
        // The two formulas vary the numbers of pushed and discarded items, so that the queue grows and
        // shrinks.
        for round in 0..200 {
            for _ in 0..round * 7 % 31 {
                // The first word of an item is its position. The second is 0, until `set` stores the position
                // there.
                queue.push([end, 0]);
                queue.set(end.midpoint(start), 1, end.midpoint(start));
                end += 1;
            }
            let count = (round * 11 % 37).min(end - start);
            queue.discard(count as usize);
            start += count;
            assert_eq!((queue.len() as u64, queue.end()), (end - start, end));

            // Also try positions more than a chunk of 8 items beyond both ends.
            for position in start.saturating_sub(9)..end + 9 {
                let item = queue.at(position).copied();
                assert_eq!(item.map(|item| item[0]), (start..end).contains(&position).then_some(position));
                assert!(item.is_none_or(|item| [0, position].contains(&item[1])), "{item:?}");
                let since = queue.since(position).map(|(position, item)| (position, item[0]));
                assert!(since.eq((position.max(start)..end).map(|position| (position, position))));
            }
        }
    }
}
