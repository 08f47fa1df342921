//! `KeyFilter`: a Bloom filter of the entries that one writer has written. It spares a load most of its lookups.
//!
//! Invariant: it answers only for keyspaces that had no entries when the writer opened the store. A full filter causes
//! more lookups, but no wrong result.

use crate::store::layout::{Owner, Space, State};

/// 8 MiB. Only the pages in use take memory.
const WORDS: usize = 1 << 20;

pub(in crate::store) struct KeyFilter {
    /// The counters at the open.
    opened: State,
    words: Vec<u64>,
}

impl KeyFilter {
    pub(in crate::store) fn new(opened: State) -> Self {
        Self { opened, words: vec![0; WORDS] }
    }

    pub(super) fn add(&mut self, owner: &Owner) {
        if let Some((word, bits)) = self.bits_of(owner) {
            self.words[word] |= bits;
        }
    }

    /// False if `owner` has no entry, live or expired.
    pub(super) fn may_exist(&self, owner: &Owner) -> bool {
        self.bits_of(owner).is_none_or(|(word, bits)| self.words[word] & bits == bits)
    }

    /// `None` if an earlier writer may have left entries in the keyspace of `owner`.
    fn bits_of(&self, owner: &Owner) -> Option<(usize, u64)> {
        let was_empty = match owner.space() {
            Space::OWN => self.opened.entries == 0,
            Space(number) => number >= self.opened.next_id,
        };
        let [a, b, c, d, bits @ ..] = was_empty.then(|| owner.key_hash() ^ owner.space().0)?.to_le_bytes();
        let word = u32::from_le_bytes([a, b, c, d]) as usize % WORDS;
        Some((word, bits.iter().fold(0, |all, bit| all | 1 << (bit % 64))))
    }
}
