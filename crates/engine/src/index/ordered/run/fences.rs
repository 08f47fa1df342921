//! The fences of a run: a static B-tree over the first keys of its blocks.
//!
//! A node holds one word of each key, taken after the common prefix of all keys below the node. So a search
//! compares integers in two cache lines for each level, and reads a block's first key only if the words are equal.
//!
//! Invariant: a search enters a node only with a key that has this common prefix.

use std::ops::Range;

use super::front_coding::{CodedKeys, KeyDecoder, key_word, shared};
use crate::env::prefetch_all;

const FAN_OUT: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Fences {
    /// The lowest level comes first.
    levels: Vec<Box<[Node]>>,
    pub(super) last_key: Box<[u8]>,
}

#[derive(Debug)]
#[repr(align(64))]
struct Node {
    prefix_len: usize,
    /// The words of all children but the first.
    words: [u64; FAN_OUT - 1],
}

impl Fences {
    pub(super) fn new(keys: &CodedKeys, records: usize) -> Self {
        let mut last = KeyDecoder::default();
        last.decode(keys, records.saturating_sub(1));
        let blocks = keys.starts.len();
        let key = |block| if block < blocks { keys.first_key(block) } else { last.key() };
        let level = |child_blocks: usize| {
            let node = |first| {
                let prefix_len = shared(key(first), key(first + FAN_OUT * child_blocks));
                let word = |child| key_word(key(first + (child + 1) * child_blocks), prefix_len);
                Node { prefix_len, words: std::array::from_fn(word) }
            };
            (0..blocks).step_by(FAN_OUT * child_blocks).map(node).collect()
        };
        let levels = (0..).map(|height| FAN_OUT.pow(height)).take_while(|size| *size < blocks).map(level);
        Self { levels: levels.collect(), last_key: last.key().into() }
    }

    /// The last block that begins before `key`, which must lie within the run. `is_before` decides that for one block.
    /// `prefetch` gets that block or a near one before it.
    #[inline]
    pub(super) fn block_of(
        &self,
        key: &[u8],
        starts: &[u64],
        prefetch: impl Fn(usize),
        is_before: impl Fn(usize) -> bool,
    ) -> usize {
        let mut number = 0;
        for (height, level) in self.levels.iter().enumerate().rev() {
            let Node { prefix_len, words } = &level[number];
            let first = number * FAN_OUT;
            if height == 0 {
                prefetch_all(&starts[first..starts.len().min(first + FAN_OUT + 1)]);
            }
            let shift = height * FAN_OUT.ilog2() as usize;
            let last_child = (((starts.len() - 1) >> shift) - first).min(words.len());
            let word = key_word(key, *prefix_len);
            let mut child = words.iter().filter(|other| **other < word).count().min(last_child);
            if height == 0 {
                prefetch(first + child);
            }
            if words.get(child) == Some(&word) {
                let ties = words[child..last_child].iter().take_while(|other| **other == word).count();
                child = partition(child..child + ties, |child| is_before((first + child + 1) << shift));
            }
            number = first + child;
        }
        number
    }

    pub(super) fn bytes(&self) -> usize {
        self.levels.iter().map(|level| size_of_val(&**level)).sum::<usize>() + self.last_key.len()
    }
}

/// The first index in `range` for which `is_before` is false. It must be true for all earlier indices.
pub(crate) fn partition(mut range: Range<usize>, mut is_before: impl FnMut(usize) -> bool) -> usize {
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        if is_before(middle) {
            range.start = middle + 1;
        } else {
            range.end = middle;
        }
    }
    range.start
}
