//! Sorts keys in memory, eight bytes at a time.
//!
//! A round skips the common prefix of a group of keys, and sorts the group by the next eight bytes as an integer. Each
//! group of equal integers then gets another round.

use super::front_coding::{key_word, shared};
use crate::env::large_vec;

/// A group of at most this many keys is sorted by whole keys.
const FEW_KEYS: usize = 6;
/// A group is sorted by whole keys after this many rounds.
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
        order.sort_unstable_by(|(_, one), (_, other)| key(*one).cmp(key(*other)).then(other.cmp(one)));
        return;
    }
    let (_, first) = order[0];
    let mut prefix = key(first);
    for (_, at) in &*order {
        prefix = &prefix[..shared(prefix, key(*at))];
        if prefix.is_empty() {
            break;
        }
    }
    let depth = prefix.len();
    for (word, at) in &mut *order {
        *word = key_word(key(*at), depth);
    }
    order.sort_unstable_by_key(|(word, _)| *word);
    for ties in order.chunk_by_mut(|(one, _), (next, _)| one == next).filter(|ties| ties.len() > 1) {
        sort_by_words(ties, key, words_left - 1);
    }
}
