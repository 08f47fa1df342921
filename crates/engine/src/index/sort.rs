//! An external merge sort of items by key.
//!
//! If the log is larger than memory, reading it in key order costs one disk read for each entry. So a
//! rebuild, a repair and a compaction read the log sequentially and sort copies of the keys, about 30 bytes
//! for each entry.
//!
//! 1. A [`Sorter`] collects items until they fill a *batch*, and sorts that batch in memory.
//! 2. It appends the encoded items of the batch to one array, which [`Scratch`] may put into a file.
//! 3. [`Sorted::merge`] merges all batches in one pass, and reads each batch sequentially. So the time
//!    depends on the number of items, even if they do not fit into memory.
//!
//! An encoded item has one of two forms. The first is front-coded: it omits the bytes that its key shares
//! with the previous copied key of the batch. The lengths are varints.
//!
//! ```text
//! item | shared length + 1 | suffix length | suffix     the key is copied
//! item | 0                                              the key is not copied
//! ```
//!
//! Invariant: the array holds on average at most [`KEY_BYTES`] of keys for each item. The merge asks its
//! caller for the keys that were not copied.

use std::cmp::Ordering;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use super::ordered::{key_word, shared, sort_positions};
use crate::env::{Scratch, SpillVec, prefetch_lines, will_read_now};
use crate::format::bytes::{length_u64, put_varint, take_varint};

/// The average number of key bytes that are copied for an item, at most. It bounds the space for very long
/// keys.
const KEY_BYTES: usize = 256;
/// The first batch takes this much memory. Tests choose a small size, so that a few items make several
/// batches.
const FIRST_BATCH_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };
/// The merge asks the disk for this many bytes of a batch at a time.
const STEP_BYTES: usize = FIRST_BATCH_BYTES / 32;
/// Stands in an encoded item in place of the shared length, if the key is not copied.
const KEY_NOT_COPIED: u8 = 0;
/// The length of any key fits into a varint of this many bytes.
const LENGTH_VARINT_BYTES_MAX: u32 = 3;
/// [`Sorted::merge_ahead`] requests an entry this many items before it reads that entry.
const PREFETCH_DISTANCE: usize = 64;

/// An item that is sorted by a key.
pub(crate) trait Item: Copy {
    /// Orders the items of one key.
    fn rank(&self) -> impl Ord + use<Self>;
    /// Appends the item to `out`.
    fn encode(&self, out: &mut Vec<u8>);
    /// Takes an item from the beginning of `bytes`.
    fn decode(bytes: &mut &[u8]) -> Option<Self>;
}

/// Collects items in any order.
#[derive(Debug)]
pub(crate) struct Sorter<T> {
    unsorted: Unsorted<T>,
    /// The memory limit of the next batch.
    batch_bytes: usize,
    /// The total memory that the earlier batches took while they were sorted.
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
    encoded: SpillVec<u8>,
    /// The bytes of each batch in `encoded`.
    batches: Vec<Range<usize>>,
    count: usize,
    /// The common prefix of all keys. The merge compares the bytes after it first.
    prefix: Vec<u8>,
    item: std::marker::PhantomData<T>,
}

impl<T: Item> Sorter<T> {
    /// Reserves space for about `bytes` of encoded items.
    pub(crate) fn new(bytes: usize, scratch: &Scratch) -> Self {
        Self {
            unsorted: Unsorted { items: Vec::new(), keys: Vec::new() },
            batch_bytes: FIRST_BATCH_BYTES,
            sorted_bytes: 0,
            sorted: Sorted {
                encoded: SpillVec::with_capacity(bytes, scratch),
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

    /// Sorts the collected items, and writes them as one batch.
    fn end_batch(&mut self) {
        let Sorted { encoded, batches, .. } = &mut self.sorted;
        let start = encoded.len();
        self.unsorted.write_sorted(encoded);
        batches.push(start..encoded.len());
        // Larger batches take more memory here, and more batches take more memory in the merge, which holds
        // about two steps of each. Both take about the same if a batch grows with this square root of the
        // total. After 1 GiB, for example, a batch has 11 MiB, and about 180 batches of two 32-KiB steps take
        // 11 MiB too.
        self.sorted_bytes += self.unsorted.bytes();
        self.batch_bytes = self.sorted_bytes.saturating_mul(4 * STEP_BYTES).isqrt().max(FIRST_BATCH_BYTES);
        self.unsorted.items.clear();
        self.unsorted.keys.clear();
    }

    /// Sorts the last batch.
    pub(crate) fn finish(mut self) -> Sorted<T> {
        self.end_batch();
        // Turn off the readahead of the system. Otherwise a page fault reads up to megabytes of one batch,
        // and evicts the pages of the other batches.
        self.sorted.encoded.advise_random();
        self.sorted
    }
}

impl<T: Item> Unsorted<T> {
    /// The memory that the items take while they are sorted: each item, the range of its key, its pair in
    /// `sorted_positions`, and the key.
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

    /// The positions of the items, by key and then by rank. Each position comes after a *word*: a few bytes
    /// of its key as a number, which is equal for equal keys.
    fn sorted_positions(&self) -> Vec<(u64, usize)> {
        let mut order = sort_positions(0..self.items.len(), |at| self.key_at(at));
        let is_same_key = |&(word, at): &(u64, usize), &(next_word, next): &(u64, usize)| {
            word == next_word && self.key_at(at) == self.key_at(next)
        };
        for same_key in order.chunk_by_mut(is_same_key) {
            same_key.sort_unstable_by_key(|(_, at)| self.item_at(*at).rank());
        }
        order
    }

    /// Prefetches one of the `next` items, and the key of a nearer one. Key order jumps around in the batch.
    #[inline]
    fn prefetch(&self, next: &[(u64, usize)]) {
        const ITEMS_AHEAD: usize = 16;
        if let Some(&(_, far)) = next.get(ITEMS_AHEAD) {
            let (_, near) = next[ITEMS_AHEAD / 2];
            prefetch_lines::<2, _>(&self.items[far]);
            prefetch_lines::<1, _>(self.key_at(near));
        }
    }

    /// Sorts the items, and appends their encodings to `encoded`.
    fn write_sorted(&self, encoded: &mut SpillVec<u8>) {
        let mut encoding = Vec::new();
        let mut last_copied_key: &[u8] = &[];
        // The bytes of keys that may still be copied. Each item adds `KEY_BYTES` to them.
        let mut credit = 0;
        let order = self.sorted_positions();
        for (rank, &(_, at)) in order.iter().enumerate() {
            self.prefetch(&order[rank..]);
            let key = self.key_at(at);
            let (prefix, suffix) = key.split_at(shared(last_copied_key, key));
            credit += KEY_BYTES;
            encoding.clear();
            self.item_at(at).encode(&mut encoding);
            if suffix.len() > credit {
                encoding.push(KEY_NOT_COPIED);
            } else {
                put_varint(&mut encoding, length_u64(prefix.len() + 1));
                put_varint(&mut encoding, length_u64(suffix.len()));
                encoding.extend_from_slice(suffix);
                last_copied_key = key;
                credit -= suffix.len();
            }
            encoded.extend_from_slice(&encoding);
        }
    }
}

impl<T: Item> Sorted<T> {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Calls `show` with the items in the order of their keys and ranks, until a callback fails. `key_of`
    /// supplies a key that was not copied, or returns `None` to drop its item.
    pub(crate) fn merge<E>(
        &self,
        key_of: impl Fn(&T) -> Result<Option<Vec<u8>>, E>,
        mut show: impl FnMut(&[u8], T) -> Result<(), E>,
    ) -> Result<(), E> {
        let word_of = |reader: &Reader<'_>| key_word(reader.key(), self.prefix.len());
        let mut heads = BinaryHeap::with_capacity(self.batches.len());
        for batch in &self.batches {
            let mut reader = Reader::new(&self.encoded[batch.clone()]);
            if let Some(item) = reader.next(&key_of)? {
                heads.push(Box::new(Head { key_word: word_of(&reader), item, reader }));
            }
        }
        while let Some(mut head) = heads.peek_mut() {
            show(head.reader.key(), head.item)?;
            if let Some(item) = head.reader.next(&key_of)? {
                head.item = item;
                head.key_word = word_of(&head.reader);
            } else {
                PeekMut::pop(head);
            }
        }
        Ok(())
    }

    /// Merges like [`Self::merge`], for a caller that must read the entry of each item from the log.
    /// `request` prefetches an entry, and `read` gets the result of `request` a few items later. No key may
    /// be longer than [`KEY_BYTES`], because only such keys are sure to be copied.
    pub(crate) fn merge_ahead<R, E>(
        &self,
        mut request: impl FnMut(&[u8], T) -> R,
        mut read: impl FnMut(R) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut requested = VecDeque::with_capacity(PREFETCH_DISTANCE + 1);
        self.merge(
            |_| unreachable!("short keys are always copied"),
            |key, item| {
                requested.push_back(request(key, item));
                if requested.len() > PREFETCH_DISTANCE
                    && let Some(oldest) = requested.pop_front()
                {
                    return read(oldest);
                }
                Ok(())
            },
        )?;
        requested.into_iter().try_for_each(read)
    }
}

/// Reads one batch.
#[derive(Debug)]
struct Reader<'r> {
    /// The items that were not decoded yet.
    unread: &'r [u8],
    /// The end of the batch that was not requested from the disk yet.
    unrequested: &'r [u8],
    /// The last copied key. It is the current key, unless `supplied_key` is set.
    copied_key: Vec<u8>,
    /// The current key, if it was not copied and the caller of the merge has supplied it.
    supplied_key: Option<Vec<u8>>,
}

struct Decoded<T> {
    item: T,
    is_key_copied: bool,
}

impl<'r> Reader<'r> {
    fn new(batch: &'r [u8]) -> Self {
        Self { unread: batch, unrequested: batch, copied_key: Vec::new(), supplied_key: None }
    }

    /// The key of the item that [`Self::next`] has returned last.
    fn key(&self) -> &[u8] {
        self.supplied_key.as_deref().unwrap_or(&self.copied_key)
    }

    /// Goes to the next item. Skips the items that `key_of` drops.
    fn next<T: Item, E>(
        &mut self,
        key_of: impl Fn(&T) -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Option<T>, E> {
        while !self.unread.is_empty() {
            self.request_next_step();
            let Decoded { item, is_key_copied } =
                self.decode_next().expect("the items were written a moment ago");
            self.supplied_key = if is_key_copied { None } else { key_of(&item)? };
            if is_key_copied || self.supplied_key.is_some() {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// Requests another step of the batch from the disk, if less than one requested step is still unread.
    #[inline]
    fn request_next_step(&mut self) {
        // Both slices reach to the end of the batch, so their difference is requested and still unread.
        if self.unread.len() < self.unrequested.len() + STEP_BYTES {
            let (step, later) = self.unrequested.split_at(STEP_BYTES.min(self.unrequested.len()));
            will_read_now(step);
            self.unrequested = later;
        }
    }

    /// Decodes the next item. If the encoding has its key, that key goes into `copied_key`.
    fn decode_next<T: Item>(&mut self) -> Option<Decoded<T>> {
        let item = T::decode(&mut self.unread)?;
        let mut take_length =
            || usize::try_from(take_varint(&mut self.unread, LENGTH_VARINT_BYTES_MAX)?).ok();
        let shared_plus_one = take_length()?;
        if shared_plus_one == usize::from(KEY_NOT_COPIED) {
            return Some(Decoded { item, is_key_copied: false });
        }
        let suffix_length = take_length()?;
        self.copied_key.truncate(shared_plus_one - 1);
        self.copied_key.extend_from_slice(self.unread.split_off(..suffix_length)?);
        Some(Decoded { item, is_key_copied: true })
    }
}

/// The next item of a batch. Heads compare in reverse, because a `BinaryHeap` yields its greatest element
/// first and the merge needs the smallest key.
#[derive(Debug)]
struct Head<'r, T> {
    /// The first eight bytes of its key after the common prefix, as a number. They decide most comparisons.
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
