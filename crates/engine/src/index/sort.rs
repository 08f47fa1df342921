//! Sorts by key, with an external merge sort.
//!
//! If the log is larger than memory, reading it in key order costs one disk read for each entry. So a
//! rebuild, a repair and a compaction read the log sequentially and sort copies of the keys, about 30
//! bytes for each entry.
//!
//! Batches of items are sorted in memory and appended, with their keys, to one array that [`Scratch`] may put
//! into a file. One merge reads each batch sequentially. So the time depends on the number of items, even if
//! they do not fit into memory.
//!
//! A record has an item and the bytes in which its key differs from the previous copied key.
//!
//! Invariant: the array holds on average at most [`KEY_BYTES`] of keys for each item. The merge asks its
//! caller for the other keys.

use std::cmp::Ordering;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use super::ordered::{key_word, shared, sort_positions};
use crate::env::{Scratch, SpillVec, will_read_now};
use crate::format::bytes::{length_u64, put_varint, take_varint};

/// The average number of key bytes that are copied for an item, at most. It bounds the space for very long
/// keys.
const KEY_BYTES: usize = 256;
/// The first batch takes this much memory. The merge asks the disk for a 32nd of it at a time. Tests choose a
/// small one, so that a few items make several batches.
const FIRST_BATCH_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };
const STEP_BYTES: usize = FIRST_BATCH_BYTES / 32;
/// This many entries are prefetched ahead of the current one.
const AHEAD: usize = 64;

/// An item that is sorted by a key.
pub(crate) trait Item: Copy {
    /// Orders the items of one key.
    fn rank(&self) -> impl Ord + use<Self>;
    fn encode(&self, out: &mut Vec<u8>);
    /// Takes an item from the beginning of `bytes`.
    fn decode(bytes: &mut &[u8]) -> Option<Self>;
}

/// Collects items in any order.
#[derive(Debug)]
pub(crate) struct Sorter<T> {
    unsorted: Unsorted<T>,
    /// The memory limit of the next batch, and the total memory of the earlier ones.
    batch_bytes: usize,
    sorted_bytes: usize,
    sorted: Sorted<T>,
}

/// The items of the next batch, each with the position of its key in `keys`.
#[derive(Debug)]
struct Unsorted<T> {
    items: Vec<(T, Range<usize>)>,
    keys: Vec<u8>,
}

/// Items in sorted batches.
#[derive(Debug)]
pub(crate) struct Sorted<T> {
    records: SpillVec<u8>,
    batches: Vec<Range<usize>>,
    count: usize,
    /// The common prefix of all keys.
    prefix: Vec<u8>,
    item: std::marker::PhantomData<T>,
}

impl<T: Item> Sorter<T> {
    /// Reserves space for about `bytes` of records.
    pub(crate) fn new(bytes: usize, scratch: &Scratch) -> Self {
        Self {
            unsorted: Unsorted { items: Vec::new(), keys: Vec::new() },
            batch_bytes: FIRST_BATCH_BYTES,
            sorted_bytes: 0,
            sorted: Sorted {
                records: SpillVec::with_capacity(bytes, scratch),
                batches: Vec::new(),
                count: 0,
                prefix: Vec::new(),
                item: std::marker::PhantomData,
            },
        }
    }

    pub(crate) fn push(&mut self, key: &[u8], item: T) {
        let Sorted { count, prefix, .. } = &mut self.sorted;
        let Unsorted { items, keys } = &mut self.unsorted;
        if *count == 0 {
            prefix.extend_from_slice(key);
        }
        prefix.truncate(shared(prefix, key));
        *count += 1;
        items.push((item, keys.len()..keys.len() + key.len()));
        keys.extend_from_slice(key);
        if self.unsorted.bytes() >= self.batch_bytes {
            self.end_batch();
        }
    }

    fn end_batch(&mut self) {
        let Sorted { records, batches, .. } = &mut self.sorted;
        let start = records.len();
        self.unsorted.write_sorted(records);
        batches.push(start..records.len());
        // Then a batch takes about as much memory as the merge needs for two steps of each batch.
        self.sorted_bytes += self.unsorted.bytes();
        self.batch_bytes = self.sorted_bytes.saturating_mul(4 * STEP_BYTES).isqrt().max(FIRST_BATCH_BYTES);
        self.unsorted.items.clear();
        self.unsorted.keys.clear();
    }

    /// Sorts the last batch.
    pub(crate) fn finish(mut self) -> Sorted<T> {
        self.end_batch();
        // Otherwise a page fault reads up to megabytes of one batch, and evicts the pages of the others.
        self.sorted.records.advise_random();
        self.sorted
    }
}

impl<T: Item> Unsorted<T> {
    /// The memory that the items take while they are sorted.
    fn bytes(&self) -> usize {
        self.items.len() * size_of::<(T, Range<usize>, u64, usize)>() + self.keys.len()
    }

    fn item_at(&self, position: usize) -> &T {
        let (item, _) = &self.items[position];
        item
    }

    fn key_at(&self, position: usize) -> &[u8] {
        let (_, key) = &self.items[position];
        &self.keys[key.clone()]
    }

    /// The positions of the items, by key and then by rank. Each comes with a word from [`sort_positions`].
    fn sorted_positions(&self) -> Vec<(u64, usize)> {
        let mut order = sort_positions(0..self.items.len(), |at| self.key_at(at));
        let is_same_key = |&(word, at): &(u64, usize), &(next_word, next): &(u64, usize)| {
            word == next_word && self.key_at(at) == self.key_at(next)
        };
        for same in order.chunk_by_mut(is_same_key) {
            same.sort_unstable_by_key(|(_, at)| self.item_at(*at).rank());
        }
        order
    }

    /// Sorts the items, and appends their records to `records`.
    fn write_sorted(&self, records: &mut SpillVec<u8>) {
        let mut record = Vec::new();
        let mut copied: &[u8] = &[];
        // The bytes of keys that may still be copied. Each item adds to them.
        let mut credit = 0;
        for (_, at) in self.sorted_positions() {
            let key = self.key_at(at);
            let (common, own) = key.split_at(shared(copied, key));
            credit += KEY_BYTES;
            record.clear();
            self.item_at(at).encode(&mut record);
            // A zero stands for a key that is not copied.
            if own.len() > credit {
                record.push(0);
            } else {
                put_varint(&mut record, length_u64(common.len() + 1));
                put_varint(&mut record, length_u64(own.len()));
                record.extend_from_slice(own);
                copied = key;
                credit -= own.len();
            }
            records.extend_from_slice(&record);
        }
    }
}

impl<T: Item> Sorted<T> {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Calls `show` with the items in the order of their keys and ranks, until a callback fails. `key_of`
    /// reads a key that was not copied, or drops the item.
    pub(crate) fn merge<E>(
        &self,
        key_of: impl Fn(&T) -> Result<Option<Vec<u8>>, E>,
        mut show: impl FnMut(&[u8], T) -> Result<(), E>,
    ) -> Result<(), E> {
        let key_word = |reader: &Reader<'_>| key_word(reader.key(), self.prefix.len());
        let mut heads = BinaryHeap::with_capacity(self.batches.len());
        for batch in &self.batches {
            let mut reader = Reader::new(&self.records[batch.clone()]);
            if let Some(item) = reader.next(&key_of)? {
                heads.push(Box::new(Head { key_word: key_word(&reader), item, reader }));
            }
        }
        while let Some(mut head) = heads.peek_mut() {
            show(head.reader.key(), head.item)?;
            if let Some(item) = head.reader.next(&key_of)? {
                head.item = item;
                head.key_word = key_word(&head.reader);
            } else {
                PeekMut::pop(head);
            }
        }
        Ok(())
    }

    /// Merges items with short keys whose entries must be read, in the order of [`Self::merge`]. `request` prefetches an
    /// entry, and `read` gets its result a few items later.
    pub(crate) fn merge_ahead<R, E>(
        &self,
        mut request: impl FnMut(&[u8], T) -> R,
        mut read: impl FnMut(R) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut requested = VecDeque::with_capacity(AHEAD + 1);
        self.merge(
            |_| unreachable!("short keys are always copied"),
            |key, item| {
                requested.push_back(request(key, item));
                requested.drain(..requested.len().saturating_sub(AHEAD)).try_for_each(&mut read)
            },
        )?;
        requested.into_iter().try_for_each(read)
    }
}

/// Reads one batch.
#[derive(Debug)]
struct Reader<'r> {
    rest: &'r [u8],
    /// The rest of the batch that was not prefetched yet.
    unrequested: &'r [u8],
    /// The last copied key.
    copied: Vec<u8>,
    /// The current key, if it was not copied.
    found: Option<Vec<u8>>,
}

impl<'r> Reader<'r> {
    fn new(batch: &'r [u8]) -> Self {
        Self { rest: batch, unrequested: batch, copied: Vec::new(), found: None }
    }

    fn key(&self) -> &[u8] {
        self.found.as_deref().unwrap_or(&self.copied)
    }

    /// Goes to the next item that has a key.
    fn next<T: Item, E>(
        &mut self,
        key_of: impl Fn(&T) -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Option<T>, E> {
        while !self.rest.is_empty() {
            if self.rest.len() < self.unrequested.len() + STEP_BYTES {
                let (step, later) = self.unrequested.split_at(STEP_BYTES.min(self.unrequested.len()));
                will_read_now(step);
                self.unrequested = later;
            }
            let (item, is_copied) = self.record().expect("the records were written a moment ago");
            self.found = if is_copied { None } else { key_of(&item)? };
            if is_copied || self.found.is_some() {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// Decodes the next record. The flag says whether it includes its key.
    fn record<T: Item>(&mut self) -> Option<(T, bool)> {
        let item = T::decode(&mut self.rest)?;
        let mut length = || usize::try_from(take_varint(&mut self.rest, 3)?).ok();
        let Some(common) = length()?.checked_sub(1) else { return Some((item, false)) };
        let own = length()?;
        self.copied.truncate(common);
        self.copied.extend_from_slice(self.rest.split_off(..own)?);
        Some((item, true))
    }
}

/// The next item of a batch. The greatest head comes first.
#[derive(Debug)]
struct Head<'r, T> {
    /// The first bytes of its key after the common prefix.
    key_word: u64,
    item: T,
    reader: Reader<'r>,
}

impl<T: Item> Ord for Head<'_, T> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_key =
            other.key_word.cmp(&self.key_word).then_with(|| other.reader.key().cmp(self.reader.key()));
        by_key.then_with(|| other.item.rank().cmp(&self.item.rank()))
    }
}

impl<T: Item> PartialOrd for Head<'_, T> {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Item> PartialEq for Head<'_, T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Item> Eq for Head<'_, T> {}

#[cfg(all(test, not(loom)))]
mod tests;
