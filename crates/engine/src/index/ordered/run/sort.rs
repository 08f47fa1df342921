//! Sorts keys in memory, eight bytes at a time.

use super::front_coding::{key_word, shared};
use crate::env::large_vec;

/// Whole keys are compared in groups of at most this size, and after this many equal words.
const FEW_KEYS: usize = 6;
const WORDS_MAX: usize = 4;

/// Sorts positions by their keys; of equal keys the last position comes first. Each position is returned with a word
/// that is equal for equal keys.
pub(crate) fn sort_positions<'k>(
    positions: impl Iterator<Item = usize>,
    key: impl Fn(usize) -> &'k [u8],
) -> Vec<(u64, usize)> {
    let mut order = large_vec(positions.size_hint().1.unwrap_or(0));
    order.extend(positions.map(|at| (0, at)));
    sort_by_words(&mut order, &key, WORDS_MAX);
    order
}

/// Sorts by the word after the common prefix, and then each group of equal words in the same way.
fn sort_by_words<'k>(order: &mut [(u64, usize)], key: &impl Fn(usize) -> &'k [u8], words_left: usize) {
    if order.len() <= FEW_KEYS || words_left == 0 {
        return order
            .sort_unstable_by(|(_, one), (_, other)| key(*one).cmp(key(*other)).then(other.cmp(one)));
    }
    let shorten = |prefix: &'k [u8], (_, at): &(u64, usize)| {
        Some(&prefix[..shared(prefix, key(*at))]).filter(|prefix| !prefix.is_empty())
    };
    let depth = order.iter().try_fold(key(order[0].1), shorten).map_or(0, <[u8]>::len);
    for (word, at) in &mut *order {
        *word = key_word(key(*at), depth);
    }
    order.sort_unstable_by_key(|(word, _)| *word);
    for ties in order.chunk_by_mut(|one, next| one.0 == next.0).filter(|ties| ties.len() > 1) {
        sort_by_words(ties, key, words_left - 1);
    }
}
