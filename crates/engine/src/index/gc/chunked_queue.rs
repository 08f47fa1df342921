//! A FIFO queue that may be larger than memory. The garbage queue is made of two of them.
//!
//! The newest items are on the heap. Every [`CHUNK_ITEMS`] of them move into an array that [`Scratch`] may
//! put into a file.
//!
//! Invariant: an item keeps its position, which counts from the first item ever pushed.

use std::collections::VecDeque;

use crate::env::{Scratch, SpillVec};
use crate::index::memory::bytes_of;

/// Tests choose a small number, so that a few items make several chunks.
const CHUNK_ITEMS: usize = if cfg!(test) { 8 } else { 1 << 16 };

/// Items of `N` words.
#[derive(Debug, Default)]
pub(crate) struct ChunkedQueue<const N: usize> {
    /// Every chunk is full.
    chunks: VecDeque<SpillVec>,
    /// The number of discarded items in the first chunk.
    skipped: usize,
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
        self.newest.push_back(item);
        if self.newest.len() == CHUNK_ITEMS {
            self.end_chunk();
        }
    }

    #[cold]
    fn end_chunk(&mut self) {
        let mut chunk = SpillVec::part_of(self.len() * N, CHUNK_ITEMS * N, &self.scratch);
        let (first, second) = self.newest.as_slices();
        chunk.extend_from_slice(first.as_flattened());
        chunk.extend_from_slice(second.as_flattened());
        self.chunks.push_back(chunk);
        self.newest.clear();
    }

    /// Removes the first `count` items, which must exist.
    pub(super) fn discard(&mut self, count: usize) {
        const SMALL: usize = 1024;
        self.start += count as u64;
        self.skipped += count;
        while self.skipped >= CHUNK_ITEMS && self.chunks.pop_front().is_some() {
            self.skipped -= CHUNK_ITEMS;
        }
        if self.chunks.is_empty() {
            self.chunks.shrink_to_fit();
            self.newest.drain(..self.skipped);
            self.skipped = 0;
            if self.newest.capacity() > SMALL && self.newest.len() < self.newest.capacity() / 4 {
                self.newest.shrink_to(self.newest.len() * 2);
            }
        }
    }

    /// The item at a position, unless it was discarded.
    pub(crate) fn at(&self, position: u64) -> Option<&[u64; N]> {
        let at = self.skipped + usize::try_from(position.checked_sub(self.start)?).ok()?;
        match at.checked_sub(self.chunks.len() * CHUNK_ITEMS) {
            Some(at) => self.newest.get(at),
            None => self.chunks[at / CHUNK_ITEMS].as_chunks().0.get(at % CHUNK_ITEMS),
        }
    }

    #[inline]
    pub(super) fn first(&self) -> Option<&[u64; N]> {
        self.at(self.start)
    }

    /// Replaces one word of an item that exists.
    pub(super) fn set(&mut self, position: u64, word: usize, value: u64) {
        let at = self.skipped + usize::try_from(position - self.start).expect("it is below the length");
        match at.checked_sub(self.chunks.len() * CHUNK_ITEMS) {
            Some(at) => self.newest[at][word] = value,
            None => self.chunks[at / CHUNK_ITEMS].overwrite(at % CHUNK_ITEMS * N + word, &[value]),
        }
    }

    /// The full chunks, oldest first.
    pub(super) fn chunks(&self) -> &VecDeque<SpillVec> {
        &self.chunks
    }

    /// The items from a position on, each with its position.
    pub(crate) fn since(&self, position: u64) -> impl Iterator<Item = (u64, &[u64; N])> {
        let position = position.clamp(self.start, self.end());
        let at = self.skipped + usize::try_from(position - self.start).expect("it is below the length");
        let first = self.chunks.len().min(at / CHUNK_ITEMS);
        let chunks = self.chunks.range(first..).flat_map(|chunk| chunk.as_chunks().0);
        (position..).zip(chunks.chain(&self.newest).skip(at - first * CHUNK_ITEMS))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u64; N]> {
        self.since(0).map(|(_, item)| item)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let chunks = self.chunks.iter().map(SpillVec::memory_bytes).sum();
        bytes_of(chunks, 1) + bytes_of(self.newest.capacity(), size_of::<[u64; N]>())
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
        for round in 0..200 {
            for _ in 0..round * 7 % 31 {
                queue.push([end, 0]);
                queue.set(end.midpoint(start), 1, end.midpoint(start));
                end += 1;
            }
            let count = (round * 11 % 37).min(end - start);
            queue.discard(count as usize);
            start += count;
            assert_eq!((queue.len() as u64, queue.end()), (end - start, end));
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
