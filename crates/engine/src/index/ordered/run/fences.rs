//! The fences of a run: a static B-tree over the first keys of its blocks.
//!
//! A node holds one word of each key, taken after the common prefix of all keys below the node. So a search
//! compares integers in two cache lines for each level. If the words are equal, as for all keys below `tenant/07/user/`,
//! it compares the next words, and only then reads the first keys of blocks.
//!
//! Invariant: a search enters a node only with a key that has this common prefix.

use std::ops::Range;

use super::front_coding::{CodedKeys, KeyDecoder, key_word, shared};
use crate::env::prefetch_all;

const FAN_OUT: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Fences {
    /// The lowest level comes first.
    levels: Vec<Level>,
    pub(super) last_key: Box<[u8]>,
}

#[derive(Debug)]
struct Level {
    nodes: Box<[Node]>,
    /// For each node, the words after its own. They lie apart, because most searches do not need them.
    next_words: Box<[[u64; FAN_OUT - 1]]>,
}

/// The node that a search has reached, or the block at height 0.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Descent {
    pub(super) height: usize,
    pub(super) number: usize,
}

#[derive(Debug)]
#[repr(align(64))]
struct Node {
    prefix_len: usize,
    /// The words of all children but the first.
    words: [u64; FAN_OUT - 1],
}

impl Level {
    /// Builds the level in which each child covers `child_blocks` of the run's `blocks`. `first_key` gives the first
    /// key of a block, and the last key of the run for the blocks beyond its end.
    fn new<'k>(blocks: usize, child_blocks: usize, first_key: impl Fn(usize) -> &'k [u8]) -> Self {
        let node_blocks = FAN_OUT * child_blocks;
        let node_at = |first| {
            let prefix_len = shared(first_key(first), first_key(first + node_blocks));
            let keys = std::array::from_fn(|child| first_key(first + (child + 1) * child_blocks));
            let words_at = |depth| keys.map(|key| key_word(key, depth));
            (Node { prefix_len, words: words_at(prefix_len) }, words_at(prefix_len + 8))
        };
        let (nodes, next_words): (Vec<_>, Vec<_>) = (0..blocks).step_by(node_blocks).map(node_at).unzip();
        Self { nodes: nodes.into(), next_words: next_words.into() }
    }
}

impl Fences {
    pub(super) fn new(keys: &CodedKeys, records: usize) -> Self {
        let mut last = KeyDecoder::default();
        last.decode(keys, records.saturating_sub(1));
        let blocks = keys.starts.len();
        let key = |block| if block < blocks { keys.first_key(block) } else { last.key() };
        let mut levels = Vec::new();
        let mut child_blocks = 1;
        while child_blocks < blocks {
            levels.push(Level::new(blocks, child_blocks, key));
            child_blocks *= FAN_OUT;
        }
        Self { levels, last_key: last.key().into() }
    }

    #[inline]
    pub(super) fn root(&self) -> Descent {
        Descent { height: self.levels.len(), number: 0 }
    }

    /// Goes one level down, towards the last block that begins before `key`. The key must lie within the run.
    /// `is_before` tells whether a block begins before `key`. In the last step, `prefetch` gets the resulting block, or
    /// a block shortly before it.
    #[inline]
    pub(super) fn descend(
        &self,
        from: Descent,
        key: &[u8],
        starts: &[u64],
        prefetch: impl Fn(usize),
        is_before: impl Fn(usize) -> bool,
    ) -> Descent {
        let height = from.height - 1;
        let level = &self.levels[height];
        let Node { prefix_len, words } = &level.nodes[from.number];
        let first = from.number * FAN_OUT;
        let shift = height * FAN_OUT.ilog2() as usize;
        let last_child = (((starts.len() - 1) >> shift) - first).min(words.len());
        let word = key_word(key, *prefix_len);
        let child = words_below(words, word).min(last_child);
        let mut ties = equal_words(words, child..last_child, word);
        // The search reads two adjacent blocks anyway, so one tie between blocks costs nothing.
        if ties.len() > usize::from(height == 0) {
            let words = &level.next_words[from.number];
            let word = key_word(key, prefix_len + 8);
            ties.start += words[ties.clone()].iter().filter(|other| **other < word).count();
            ties = equal_words(words, ties, word);
        }
        if height == 0 {
            prefetch(first + ties.start);
        }
        let number = first + partition(ties, |child| is_before((first + child + 1) << shift));
        if height > 0 {
            prefetch_all(&self.levels[height - 1].nodes[number].words);
        }
        if height == 1 {
            prefetch_all(&starts[number * FAN_OUT..starts.len().min((number + 1) * FAN_OUT + 1)]);
        }
        Descent { height, number }
    }

    pub(super) fn bytes(&self) -> usize {
        let bytes_of = |level: &Level| size_of_val(&*level.nodes) + size_of_val(&*level.next_words);
        self.levels.iter().map(bytes_of).sum::<usize>() + self.last_key.len()
    }
}

/// The number of the ascending `words` that are less than `word`: first their quarter, then the place within it.
#[cfg_attr(optimized, inline(always))]
fn words_below(words: &[u64; FAN_OUT - 1], word: u64) -> usize {
    let is_less = |at: usize| usize::from(words[at] < word);
    let start = 4 * (is_less(3) + is_less(7) + is_less(11));
    start + is_less(start) + is_less(start + 1) + is_less(start + 2)
}

/// The first positions of `range` that hold `word`.
#[inline]
fn equal_words(words: &[u64], range: Range<usize>, word: u64) -> Range<usize> {
    let start = range.start;
    start..start + words[range].iter().take_while(|other| **other == word).count()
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

#[cfg(all(test, not(loom)))]
mod tests {
    use crate::env::Scratch;
    use crate::format::address::Address;
    use crate::index::VersionKind;
    use crate::index::ordered::run::builder::build_unsorted;
    use crate::index::ordered::run::seek::Target;

    #[test]
    fn a_seek_finds_keys_that_tie_in_one_word_or_in_both() {
        for tied_bytes in [0, 6, 7, 12, 15, 30] {
            let key = |number: usize| format!("{}{}{number:04}", number / 700, "\0".repeat(tied_bytes));
            let keys = Vec::from_iter((0..5_000).map(key));
            let record = |at: usize| (keys[at].as_bytes(), Address::new(1), VersionKind::Tombstone);
            let run = build_unsorted(keys.len(), record, Scratch::unbounded());
            for key in keys.iter().flat_map(|key| [&key[..], &key[..key.len() - 2], &key[..1]]) {
                let found = run.seek(Target { key: key.as_bytes(), is_after: false });
                assert_eq!(found, keys.partition_point(|other| **other < *key), "{key:?}");
            }
        }
    }
}
