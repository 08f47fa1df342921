//! Sorts entries in memory by keys that are stored in the log.
//!
//! Each entry carries eight bytes of its key. The sort reads the next eight bytes only for entries that tie.
//! This is multikey quicksort on words (J. Bentley and R. Sedgewick, "Fast algorithms for sorting and
//! searching strings", 1997).
//!
//! Invariant: entries with equal keys end up adjacent, and all but the first are flagged.

use crate::env::BURST;
use crate::format::address::Address;
use crate::index::ordered::run::Keys;

const WORD: usize = 8;

/// Eight bytes of a key, padded with zeros, and their number: 9 if the key continues after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(C)]
pub(crate) struct KeyWord {
    word: u64,
    length: u32,
    /// [`sort`] sets this to 1 if the previous entry has the same key.
    is_same: u32,
}

impl KeyWord {
    /// The first eight bytes of a key.
    pub(crate) fn of(key: &[u8]) -> Self {
        Self::at(key, 0)
    }

    fn at(key: &[u8], depth: usize) -> Self {
        let rest = key.get(depth..).unwrap_or_default();
        let length = rest.len().min(WORD);
        let mut word = [0; WORD];
        word[..length].copy_from_slice(&rest[..length]);
        let length = u32::try_from(rest.len().min(WORD + 1)).expect("at most nine");
        Self { word: u64::from_be_bytes(word), length, is_same: 0 }
    }

    /// After sorting: whether the previous entry has the same key.
    pub(crate) fn is_same_key(self) -> bool {
        self.is_same == 1
    }

    fn continues(self) -> bool {
        u64::from(self.length) > WORD as u64
    }

    fn rank(self) -> (u64, u32) {
        (self.word, self.length)
    }
}

/// Sorts by key. Each entry must start with [`KeyWord::of`] its key. Entries with equal keys are in no
/// particular order.
pub(crate) fn sort<T>(
    entries: &mut [T],
    keys: &impl Keys,
    address: impl Fn(&T) -> Address,
    key_word: impl Fn(&mut T) -> &mut KeyWord,
) where
    T: Copy,
{
    let mut prefetch = keys.prefetcher();
    let mut open = vec![(0, entries.len(), 0)];
    while let Some((start, end, depth)) = open.pop() {
        let part = &mut entries[start..end];
        if depth > 0 {
            for number in 0..part.len() {
                if number.is_multiple_of(BURST) {
                    part.iter()
                        .skip(number + 2 * BURST)
                        .take(BURST)
                        .for_each(|ahead| prefetch(address(ahead)));
                }
                let entry = &mut part[number];
                let at = address(entry);
                *key_word(entry) = keys.key(at, |key| KeyWord::at(key, depth)).unwrap_or(KeyWord::of(b""));
            }
        }
        let rank = |entry: &T| key_word(&mut { *entry }).rank();
        part.sort_unstable_by_key(rank);
        let mut group = 0;
        while group < part.len() {
            let first = *key_word(&mut part[group]);
            let length = part[group..].iter().take_while(|entry| rank(entry) == first.rank()).count();
            if length > 1 && first.continues() {
                open.push((start + group, start + group + length, depth + WORD));
            } else {
                for entry in &mut part[group + 1..group + length] {
                    key_word(entry).is_same = 1;
                }
            }
            group += length;
        }
    }
}
