//! `KeyFilter`: a Bloom filter of the entries that one writer has written. It spares a load most of its lookups.
//!
//! Invariant: it answers only for keyspaces that had no entries when the writer opened the store. A full filter causes
//! more lookups, but no wrong result.

use crate::store::layout::{EntryKey, Space, State};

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

    pub(super) fn add(&mut self, entry_key: &EntryKey) {
        if let Some((word, bits)) = self.bits_of(entry_key) {
            self.words[word] |= bits;
        }
    }

    /// False if `entry_key` has no entry, live or expired.
    pub(super) fn may_exist(&self, entry_key: &EntryKey) -> bool {
        self.bits_of(entry_key).is_none_or(|(word, bits)| self.words[word] & bits == bits)
    }

    /// The index of the word for `entry_key`, and its bits in that word. The lower half of the hash selects the
    /// word, and each byte of the upper half selects a bit.
    ///
    /// `None` if an earlier writer may have left entries in the keyspace of `entry_key`.
    fn bits_of(&self, entry_key: &EntryKey) -> Option<(usize, u64)> {
        let was_empty = match entry_key.space() {
            Space::OWN => self.opened.entries == 0,
            Space(number) => number >= self.opened.next_id,
        };
        if !was_empty {
            return None;
        }
        let hash = entry_key.key_hash() ^ entry_key.space().0;
        let [a, b, c, d, bits @ ..] = hash.to_le_bytes();
        let word = u32::from_le_bytes([a, b, c, d]) as usize % WORDS;
        Some((word, bits.iter().fold(0, |all, bit| all | 1 << (bit % 64))))
    }
}
