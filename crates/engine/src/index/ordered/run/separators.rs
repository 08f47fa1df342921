//! The separators of a run: a static B-tree that leads a seek to the right block of 16 records. It is built
//! from the first key of each block, and lives only in memory.
//!
//! A node has up to 16 children, which are nodes or, on the lowest level, blocks. It stores no keys. For each
//! child but the first, it holds one *word*: eight bytes of the child's first key, as an integer. The word
//! begins after the common prefix of all keys below the node. The tree needs no pointers: the children of
//! node `n` have the numbers from `16 * n` on.
//!
//! A search picks the child of a node in up to three steps:
//!
//! 1. It compares the word of its key with the words of the node, which take two cache lines.
//! 2. Some children may *tie*: they have the same word as the key, as when many keys begin with
//!    `tenant/07/user/`. Among these children, it compares the next eight bytes.
//! 3. Among the children that still tie, it compares the first keys of their blocks.
//!
//! Invariant: a search enters a node only with a key that has the node's common prefix.

use std::ops::Range;

use super::front_coding::{CodedKeys, KeyDecoder, key_word, shared};
use crate::env::prefetch_all;
use crate::index::binary_search::partition;

/// The number of children of a node.
const FAN_OUT: usize = 16;
const WORD_BYTES: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Separators {
    /// The lowest level comes first.
    levels: Vec<Level>,
    /// The stored part of the last key of the run.
    pub(super) last_key: Box<[u8]>,
}

#[derive(Debug)]
struct Level {
    nodes: Box<[Node]>,
    /// For each node, the next eight bytes after each of its words. They lie apart from the nodes, because
    /// most searches do not need them.
    next_words: Box<[[u64; FAN_OUT - 1]]>,
}

/// The node that a search has reached, or the block at height 0.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Descent {
    /// The number of levels that the search has yet to pass.
    pub(super) height: usize,
    /// The number of the node in its level, or of the block.
    pub(super) number: usize,
}

#[derive(Debug)]
#[repr(align(64))]
struct Node {
    /// The length of the common prefix of all keys below the node.
    prefix_len: usize,
    /// The words of all children but the first.
    words: [u64; FAN_OUT - 1],
}

impl Level {
    /// Builds the level in which each child covers `child_blocks` of the run's `blocks`. `first_key` gives
    /// the first key of a block, and the last key of the run for the blocks beyond its end.
    fn new<'k>(blocks: usize, child_blocks: usize, first_key: impl Fn(usize) -> &'k [u8]) -> Self {
        let node_blocks = FAN_OUT * child_blocks;
        let node_at = |first_block| {
            let prefix_len = shared(first_key(first_block), first_key(first_block + node_blocks));
            let child_keys = std::array::from_fn(|child| first_key(first_block + (child + 1) * child_blocks));
            let words_at = |depth| child_keys.map(|key| key_word(key, depth));
            (Node { prefix_len, words: words_at(prefix_len) }, words_at(prefix_len + WORD_BYTES))
        };
        let (nodes, next_words): (Vec<_>, Vec<_>) = (0..blocks).step_by(node_blocks).map(node_at).unzip();
        Self { nodes: nodes.into(), next_words: next_words.into() }
    }
}

impl Separators {
    /// Builds the separators of a run with these keys and this number of records. A run of one block needs no
    /// level.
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
    ///
    /// `starts` has the offset of each block of the run. `is_before` says whether a block begins before
    /// `key`. In the last step, `prefetch` gets the resulting block, or a block shortly before it.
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
        let first_child = from.number * FAN_OUT;
        // Shifting the number of a child left by this much gives its first block.
        let shift = height * FAN_OUT.ilog2() as usize;
        // The last node of a level may have fewer children.
        let last_child = (((starts.len() - 1) >> shift) - first_child).min(words.len());

        // `words[i]` belongs to child `i + 1`. So the number of smaller words is the last child that
        // certainly begins before the key. For the words 10, 20, 20, 30 and a key with the word 20, that is
        // child 1, and `ties` is `1..3`. The result is then child 1, plus one for each tie whose child begins
        // before the key. So `ties.start` is always the best child so far.
        let word = key_word(key, *prefix_len);
        let child = words_below(words, word).min(last_child);
        let mut ties = equal_words(words, child..last_child, word);

        // On the lowest level one tie costs nothing, because the seek reads two adjacent blocks anyway.
        let free_ties = usize::from(height == 0);
        if ties.len() > free_ties {
            let next_words = &level.next_words[from.number];
            let next_word = key_word(key, prefix_len + WORD_BYTES);
            ties.start += next_words[ties.clone()].iter().filter(|other| **other < next_word).count();
            ties = equal_words(next_words, ties, next_word);
        }
        if height == 0 {
            prefetch(first_child + ties.start);
        }
        // The first keys of the blocks decide the remaining ties.
        let number = first_child + partition(ties, |tie| is_before((first_child + tie + 1) << shift));

        // Prefetch the memory of the next step: the chosen node and, on the lowest level, the offsets of its
        // blocks.
        if height > 0 {
            prefetch_all(&self.levels[height - 1].nodes[number].words);
        }
        if height == 1 {
            prefetch_all(&starts[number * FAN_OUT..starts.len().min((number + 1) * FAN_OUT + 1)]);
        }
        Descent { height, number }
    }

    /// The size of the separators in memory.
    pub(super) fn bytes(&self) -> usize {
        let bytes_of = |level: &Level| size_of_val(&*level.nodes) + size_of_val(&*level.next_words);
        self.levels.iter().map(bytes_of).sum::<usize>() + self.last_key.len()
    }
}

/// The number of the ascending `words` that are less than `word`, without a branch. The words 3, 7 and 11
/// divide the array into four groups of three. Three comparisons find the group, and three more the place in
/// it.
#[cfg_attr(optimized, inline(always))]
fn words_below(words: &[u64; FAN_OUT - 1], word: u64) -> usize {
    let is_less = |at: usize| usize::from(words[at] < word);
    let start = 4 * (is_less(3) + is_less(7) + is_less(11));
    start + is_less(start) + is_less(start + 1) + is_less(start + 2)
}

/// The positions at the start of `range` that hold `word`.
#[inline]
fn equal_words(words: &[u64], range: Range<usize>, word: u64) -> Range<usize> {
    let start = range.start;
    start..start + words[range].iter().take_while(|other| **other == word).count()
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
        // Groups of 700 keys share a digit and a run of zeros. The zeros end in the first word, in the second
        // word, or after both.
        for tied_bytes in [0, 6, 7, 12, 15, 30] {
            let key = |number: usize| format!("{}{}{number:04}", number / 700, "\0".repeat(tied_bytes));
            let keys = Vec::from_iter((0..5_000).map(key));
            let record = |at: usize| (keys[at].as_bytes(), Address::new(1), VersionKind::Tombstone);
            let run = build_unsorted(keys.len(), record, Scratch::unbounded());

            // Seek each key, and two of its prefixes, which the run does not have.
            for key in keys.iter().flat_map(|key| [&key[..], &key[..key.len() - 2], &key[..1]]) {
                let found = run.seek(Target { key: key.as_bytes(), is_after: false });
                assert_eq!(found, keys.partition_point(|other| **other < *key), "{key:?}");
            }
        }
    }
}
