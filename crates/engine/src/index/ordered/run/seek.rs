//! Searches a run for a key, and relocates records.
//!
//! A seek searches the samples, the fences, and then the key words of one block. It reads the log where
//! partial keys tie, and for blocks with inexact fences. [`SeekReader`] records whether a needed entry was gone
//! or damaged.
//!
//! Invariant: exactly the records before the position that [`Run::seek`] returns have keys below the sought
//! key. A record that is damaged, or whose segment was removed, may fall on either side; [`Run::doubtful`]
//! identifies these records.

use std::cell::Cell as Flag;
use std::cmp::Ordering;
use std::ops::{Bound, Range};

use super::key_source::{Keys, Missing};
use super::partial_key::PartialKey;
use super::sorted_run::{BLOCK, Run};
use crate::env::{prefetch_all, will_read};
use crate::format::address::Address;

/// Reads keys for a seek, and remembers the failures.
pub(crate) struct SeekReader<'k, K> {
    pub(crate) keys: &'k K,
    /// Whether the segment of a requested key was removed.
    gone: Flag<bool>,
    /// Whether a requested key was damaged.
    damaged: Flag<bool>,
}

impl<'k, K: Keys> SeekReader<'k, K> {
    pub(crate) fn new(keys: &'k K) -> Self {
        Self { keys, gone: Flag::new(false), damaged: Flag::new(false) }
    }

    /// Whether the segment of a requested key was removed, since the last call.
    pub(crate) fn take_gone(&self) -> bool {
        self.gone.replace(false)
    }

    /// Whether every requested key was readable.
    pub(crate) fn has_read_all(&self) -> bool {
        !self.gone.get() && !self.damaged.get()
    }

    fn key<R>(&self, run: &Run, record: usize, read: impl FnOnce(&[u8]) -> R) -> Option<R> {
        let answer = run.key(record, self.keys, read);
        match answer {
            Ok(answer) => return Some(answer),
            Err(Missing::Gone) => self.gone.set(true),
            Err(Missing::Damaged) => self.damaged.set(true),
        }
        None
    }
}

/// Whether some records certainly have a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Certainty {
    /// The records have the key.
    Surely,
    /// The damaged records among them may have the key.
    Perhaps,
}

/// The result of a seek.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The first record that is not below the key; the length of the run if there is none.
    pub(crate) record: usize,
    /// Whether that record has the key.
    pub(crate) is_found: bool,
}

impl Run {
    /// Finds the first record that is not below `key`.
    pub(crate) fn seek<K: Keys>(&self, key: &[u8], reader: &SeekReader<'_, K>) -> Position {
        let Some(rest) = key.strip_prefix(&*self.prefix) else {
            let record = if key < &*self.prefix { 0 } else { self.len() };
            return Position { record, is_found: false };
        };
        let Some(block) = self.blocks_below(key, rest, reader).checked_sub(1) else {
            return self.scan_from(0, key, rest, reader);
        };
        if self.key_words.heap_bytes() == 0 || self.pointers.heap_bytes() == 0 {
            let around = block.saturating_sub(2) * BLOCK..self.len().min((block + 3) * BLOCK);
            will_read(&self.key_words[around.clone()]);
            will_read(&self.pointers[around]);
        }
        let (position, is_sure) = self.first_in_block(block, key, rest, reader);
        if is_sure { position } else { self.scan_from(position.record, key, rest, reader) }
    }

    /// After a seek that found nothing: the records at `from` that are unreadable and may have the key.
    #[cold]
    pub(super) fn doubtful<K: Keys>(
        &self,
        from: usize,
        key: &[u8],
        reader: &SeekReader<'_, K>,
    ) -> Range<usize> {
        let mut end = from;
        let Some(rest) = key.strip_prefix(&*self.prefix) else { return from..end };
        for record in from..self.len() {
            match self.compare(record, key, rest, reader) {
                None => end = record + 1,
                Some(Ordering::Less) => {}
                Some(Ordering::Equal | Ordering::Greater) => break,
            }
        }
        from..end
    }

    /// The records that have a key, or else the unreadable records that may have it.
    pub(crate) fn of_key<K: Keys>(
        &self,
        key: &[u8],
        reader: &SeekReader<'_, K>,
    ) -> (Range<usize>, Certainty) {
        reader.damaged.set(false);
        let Position { record, is_found } = self.seek(key, reader);
        if is_found {
            (self.versions(record, &(record..self.len())), Certainty::Surely)
        } else if reader.damaged.get() {
            (self.doubtful(record, key, reader), Certainty::Perhaps)
        } else {
            (record..record, Certainty::Surely)
        }
    }

    /// Whether a record exists but its key is unreadable.
    pub(crate) fn is_damaged(&self, record: usize, keys: &impl Keys) -> bool {
        self.key(record, keys, |_| ()) == Err(Missing::Damaged)
    }

    /// The records between two bounds, including unreadable records at the bounds that may lie inside.
    pub(crate) fn range<K: Keys>(
        &self,
        lower: Bound<&[u8]>,
        upper: Bound<&[u8]>,
        reader: &SeekReader<'_, K>,
    ) -> Range<usize> {
        let start = match lower {
            Bound::Unbounded => 0,
            Bound::Included(key) => self.seek(key, reader).record,
            Bound::Excluded(key) => {
                let Position { record, is_found } = self.seek(key, reader);
                if is_found { self.versions(record, &(record..self.len())).end } else { record }
            }
        };
        let end = match upper {
            Bound::Unbounded => self.len(),
            Bound::Included(key) => self.of_key(key, reader).0.end,
            Bound::Excluded(key) => match self.of_key(key, reader) {
                (records, Certainty::Surely) => records.start,
                (records, Certainty::Perhaps) => records.end,
            },
        };
        start..end.max(start)
    }

    /// The number of blocks that begin below the key. All but the last of them lie wholly below it.
    fn blocks_below<K: Keys>(&self, key: &[u8], rest: &[u8], reader: &SeekReader<'_, K>) -> usize {
        let below = self.fences_below(rest);
        let records = self.records(below.saturating_sub(1));
        prefetch_all(&self.key_words[records.clone()]);
        prefetch_all(&self.pointers[records]);
        if below > 0 && self.blocks[below - 1].is_inexact() {
            return partition(0..below, |block| self.is_below(block, below, key, rest, reader));
        }
        below
    }

    /// The number of fences below `rest`, the key without the prefix of the run.
    pub(super) fn fences_below(&self, rest: &[u8]) -> usize {
        let key_word = PartialKey::of(rest).key_word;
        let sampled = self.samples.partition_point(|sample| *sample < key_word);
        let from = sampled.saturating_sub(1) * BLOCK;
        let to = (sampled * BLOCK).min(self.fences.len());
        let start = from + count_below(&self.fences[from..to], key_word);
        if self.fences.get(start) != Some(&key_word) {
            return start;
        }
        let ties = self.fences[start..].partition_point(|fence| *fence == key_word);
        partition(start..start + ties, |block| self.fence(block) < rest)
    }

    /// Whether a block begins below the key. An exact fence stands for the first key. Only the first `end`
    /// blocks are candidates.
    fn is_below<K: Keys>(
        &self,
        block: usize,
        end: usize,
        key: &[u8],
        rest: &[u8],
        reader: &SeekReader<'_, K>,
    ) -> bool {
        if !self.blocks[block].is_inexact() {
            return self.fence(block) < rest;
        }
        // If the first record is unreadable, the next readable one stands for it. If there is none, all are
        // dead, and the key may fall on either side of them.
        let mut records = block * BLOCK..(end * BLOCK).min(self.len());
        records.find_map(|record| reader.key(self, record, |first| first < key)).unwrap_or(false)
    }

    /// The first record of a block that is not below the key, or the end of the block. The flag is false if a
    /// later record may still have the key, for example at the start of the next block.
    fn first_in_block<K: Keys>(
        &self,
        block: usize,
        key: &[u8],
        rest: &[u8],
        reader: &SeekReader<'_, K>,
    ) -> (Position, bool) {
        let Range { start, end } = self.records(block);
        let block_prefix = self.prefix_of_block(block);
        let Some(rest) = rest.strip_prefix(block_prefix) else {
            let record = if rest < block_prefix { start } else { end };
            return (Position { record, is_found: false }, record < end);
        };
        let partial_key = PartialKey::of(rest);
        let first = start + count_below(&self.key_words[start..end], partial_key.key_word);
        let ties = self.key_words[first..end]
            .iter()
            .take_while(|key_word| **key_word == partial_key.key_word)
            .count();
        let ties = first..first + ties;
        let from = partition(ties.clone(), |record| self.partial_key(record) < partial_key);
        if partial_key.is_whole() || from == ties.end {
            let is_found = from < ties.end && self.partial_key(from) == partial_key;
            return (Position { record: from, is_found }, from < end);
        }
        let (position, is_sure) = self.first_of_ties(from..ties.end, key, reader);
        (position, is_sure && position.record < end)
    }

    /// Reads the keys of tied records to find the first that is not below the key, or else their end. The
    /// flag is false if unavailable keys left the answer open.
    fn first_of_ties<K: Keys>(
        &self,
        ties: Range<usize>,
        key: &[u8],
        reader: &SeekReader<'_, K>,
    ) -> (Position, bool) {
        let mut equal = None;
        let mut all_gone_from = ties.end;
        let record = partition(ties.clone(), |tie| {
            // As for blocks, the next readable record stands for an unreadable one.
            let mut records = tie..ties.end;
            let read = |record| Some((record, reader.key(self, record, |this| this.cmp(key))?));
            let Some((record, order)) = records.find_map(read) else {
                all_gone_from = tie;
                return false;
            };
            if order == Ordering::Equal {
                equal = Some(record);
            }
            order == Ordering::Less
        });
        // The binary search finds the first of the equal records last.
        match equal {
            Some(record) => (Position { record, is_found: true }, true),
            None => (Position { record, is_found: false }, record == ties.end || record < all_gone_from),
        }
    }

    /// Compares records from `record` on, until it knows whether the key is present. It skips the records
    /// that would need an unavailable key.
    fn scan_from<K: Keys>(
        &self,
        record: usize,
        key: &[u8],
        rest: &[u8],
        reader: &SeekReader<'_, K>,
    ) -> Position {
        let mut record = record;
        for candidate in record..self.len() {
            match self.compare(candidate, key, rest, reader) {
                Some(Ordering::Equal) => return Position { record: candidate, is_found: true },
                // Unavailable keys can make the initial position too early.
                Some(Ordering::Less) => record = candidate + 1,
                Some(Ordering::Greater) => break,
                None => {}
            }
        }
        Position { record, is_found: false }
    }

    /// Compares a record with a key that has the prefix of the run. Returns `None` if that needs an
    /// unavailable key.
    fn compare<K: Keys>(
        &self,
        record: usize,
        key: &[u8],
        rest: &[u8],
        reader: &SeekReader<'_, K>,
    ) -> Option<Ordering> {
        let block_prefix = self.prefix_of_block(record / BLOCK);
        let Some(rest) = rest.strip_prefix(block_prefix) else {
            return Some(block_prefix.cmp(rest));
        };
        let (ours, sought) = (self.partial_key(record), PartialKey::of(rest));
        match ours.cmp(&sought) {
            Ordering::Equal if !ours.is_whole() => reader.key(self, record, |this| this.cmp(key)),
            order => Some(order),
        }
    }
}

/// Searches a few sorted key words. It prefetches all their cache lines, so that the steps of the binary
/// search do not wait one after the other.
fn count_below(key_words: &[u64], key_word: u64) -> usize {
    prefetch_all(key_words);
    key_words.partition_point(|other| *other < key_word)
}

/// The first index in `range` for which `is_below` is false. It must be true for all earlier indices.
pub(crate) fn partition(range: Range<usize>, mut is_below: impl FnMut(usize) -> bool) -> usize {
    let Range { mut start, mut end } = range;
    while start < end {
        let middle = start + (end - start) / 2;
        if is_below(middle) {
            start = middle + 1;
        } else {
            end = middle;
        }
    }
    start
}

impl Run {
    /// Changes the address of the record of `key` from `from` to `to`. Returns that record, if there is one.
    ///
    /// It never reads the log: a merge may have copied an address whose segment is gone by now. The partial
    /// keys narrow the search, and the address identifies the record, because it occurs only once.
    pub(crate) fn relocate(&self, key: &[u8], from: Address, to: Address) -> Option<usize> {
        let rest = key.strip_prefix(&*self.prefix)?;
        // An inexact fence may lie below the keys of the previous block, so the key may be in either block.
        let below = self.fences_below(rest);
        let start = (0..below).rev().find(|block| !self.blocks[*block].is_inexact()).unwrap_or(0);
        let blocks = start..self.blocks.len();
        blocks
            .take_while(|block| *block < below || self.fence(*block) == rest || *block == 0)
            .find_map(|block| self.exchange(self.candidates(block, rest), from, to))
    }

    /// The record with this address and the partial key of `key`. Does not read the log, and so may miss it among
    /// blocks with equal or inexact fences.
    pub(crate) fn locate(&self, key: &[u8], address: Address) -> Option<usize> {
        let rest = key.strip_prefix(&*self.prefix)?;
        let below = self.fences_below(rest);
        (below.saturating_sub(1)..self.blocks.len().min(below + 1)).find_map(|block| {
            let record =
                self.candidates(block, rest).find(|record| self.pointer(*record).address() == address)?;
            let partial_key = PartialKey::of(rest.strip_prefix(self.prefix_of_block(block))?);
            (self.partial_key(record) == partial_key).then_some(record)
        })
    }

    /// Like [`Self::relocate`], but searches only a few records from `first` on.
    #[inline]
    pub(crate) fn relocate_near(&self, first: usize, from: Address, to: Address) -> Option<usize> {
        const NEAR: usize = 8;
        self.exchange(first..self.len().min(first + NEAR), from, to)
    }

    /// The records of a block whose key words match the key.
    fn candidates(&self, block: usize, rest: &[u8]) -> Range<usize> {
        let Range { start, end } = self.records(block);
        let Some(rest) = rest.strip_prefix(self.prefix_of_block(block)) else { return start..start };
        let partial_key = PartialKey::of(rest);
        let first =
            start + self.key_words[start..end].partition_point(|key_word| *key_word < partial_key.key_word);
        let ties = self.key_words[first..end]
            .iter()
            .take_while(|key_word| **key_word == partial_key.key_word)
            .count();
        first..first + ties
    }

    fn exchange(&self, candidates: Range<usize>, from: Address, to: Address) -> Option<usize> {
        debug_assert!(candidates.len() <= BLOCK, "at most one block");
        let record = candidates.into_iter().find(|record| self.pointer(*record).address() == from)?;
        // Relocations hold the lock of the list, so the pointer cannot change in between.
        let pointer = self.pointer(record);
        self.pointers.replace(record, pointer.bits(), pointer.moved(to).bits()).then_some(record)
    }
}
