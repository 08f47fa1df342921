//! Builds a sorted run. Merges and rebuilds feed a [`RunBuilder`] in key order, and flushes call
//! [`build_unsorted`].
//!
//! A run consists of three arrays:
//!
//! - The keys, in blocks of 16 records. They are *front-coded*: a key omits the bytes that it shares with
//!   the previous key, except at the start of a block. Only the first 127 bytes of a key are stored.
//! - The offset of each block in the keys.
//! - The entry pointer of each record.
//!
//! The builder collects one block at a time, and then appends it to these arrays.
//!
//! Invariant: a [`RunBuilder`] gets the records sorted by key, and the versions of a key newest first.

use super::front_coding::{BLOCK, CodedKeys, encode, shared, stored};
use super::pointer::{EntryPointer, KeyChange};
use super::sort::sort_positions;
use super::sorted_run::Run;
use crate::env::{Scratch, SpillVec, prefetch_lines};
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::index::version::VersionKind;
use crate::planted::{NewerBug, planted};

/// This many scattered records are read together, so that their cache misses overlap.
const PREFETCHED_RECORDS: usize = 32;

/// Each coded key begins with two lengths of one byte.
const KEY_HEADER_BYTES: usize = 2;

/// A key, with the address and the kind of one version.
pub(crate) type Record<K> = (K, Address, VersionKind);

/// Sorts `count` records, and builds a run of them. `record_at` returns the record at a position below
/// `count`. Among the versions of a key, a later position is newer.
pub(crate) fn build_unsorted<'k>(
    count: usize,
    record_at: impl Fn(usize) -> Record<&'k [u8]>,
    scratch: &Scratch,
) -> Run {
    let key_at = |at| {
        let (key, ..) = record_at(at);
        key
    };
    let key_bytes = (0..count).map(|at| KEY_HEADER_BYTES + stored(key_at(at)).len()).sum();
    let mut builder = RunBuilder::new(count, key_bytes, scratch);
    let mut previous_key = None;
    let mut records = Vec::with_capacity(count.min(PREFETCHED_RECORDS));
    for positions in sort_positions(0..count, key_at).chunks(PREFETCHED_RECORDS) {
        records.extend(positions.iter().map(|(_, at)| record_at(*at)));
        for (key, ..) in &records {
            prefetch_lines::<1, _>(*key);
        }
        for (key, address, kind) in records.drain(..) {
            let shared_bytes = previous_key.map_or(0, |previous| shared(previous, key));
            // The keys ascend, so a key that is a prefix of the previous key equals it.
            let is_same_key = previous_key.is_some() && shared_bytes == key.len();
            let change = if is_same_key { KeyChange::Same } else { KeyChange::New };
            builder.append((key, address, kind), shared_bytes, change);
            previous_key = Some(key);
        }
    }
    builder.finish()
}

/// Builds a run record by record.
#[derive(Debug)]
pub(crate) struct RunBuilder {
    /// The coded keys of the finished blocks.
    keys: SpillVec<u8>,
    /// The offset of each finished block in `keys`.
    starts: SpillVec,
    /// The entry pointers of the finished blocks.
    pointers: SpillVec,
    /// The number of records so far.
    len: usize,
    /// The coded keys of the current block.
    block_keys: Vec<u8>,
    /// The entry pointers of the current block.
    block_pointers: [u64; BLOCK],
    /// The last key that was pushed.
    previous_key: Vec<u8>,
}

impl RunBuilder {
    /// Reserves space for about this many records and bytes of coded keys.
    pub(crate) fn new(records: usize, key_bytes: usize, scratch: &Scratch) -> Self {
        Self {
            starts: SpillVec::with_capacity(records.div_ceil(BLOCK), scratch),
            pointers: SpillVec::with_capacity(records, scratch),
            keys: SpillVec::with_capacity(key_bytes.next_multiple_of(8), scratch),
            len: 0,
            block_keys: Vec::with_capacity(key_bytes.min(64 * BLOCK)),
            block_pointers: [0; BLOCK],
            previous_key: Vec::new(),
        }
    }

    /// Adds a record with its whole key.
    pub(crate) fn push(&mut self, record: Record<&[u8]>) {
        let (key, ..) = record;
        let is_same_key = self.len > 0 && self.previous_key == key;
        let change = if is_same_key { KeyChange::Same } else { KeyChange::New };
        self.push_stored(record, change);
    }

    /// Adds a record whose key may be cut to its stored part. Different long keys can have the same stored
    /// part, so the caller says whether the previous record has the same key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn push_stored(&mut self, record: Record<&[u8]>, change: KeyChange) {
        let (key, ..) = record;
        self.append(record, shared(&self.previous_key, key), change);
        self.previous_key.clear();
        self.previous_key.extend_from_slice(key);
    }

    /// Adds a record whose key shares `shared_bytes` bytes with the previous key.
    #[cfg_attr(optimized, inline(always))]
    fn append(&mut self, (key, address, kind): Record<&[u8]>, shared_bytes: usize, change: KeyChange) {
        let position = self.len % BLOCK;
        // The first key of a block omits nothing, so that a search can begin there.
        let restarts = position == 0 && !planted(NewerBug::BlockWithoutRestart);
        let omitted_bytes = if restarts { 0 } else { shared_bytes };
        encode(key, omitted_bytes, kind.deadline(), &mut self.block_keys);
        self.block_pointers[position] = EntryPointer::new(address, kind, change).0;
        self.len += 1;
        if position + 1 == BLOCK {
            self.end_block(BLOCK);
        }
    }

    /// Appends the current block, which has this many records, to the arrays.
    fn end_block(&mut self, records: usize) {
        self.starts.push(length_u64(self.keys.len()));
        self.keys.extend_from_slice(&self.block_keys);
        self.pointers.extend_from_slice(&self.block_pointers[..records]);
        self.block_keys.clear();
    }

    pub(crate) fn finish(mut self) -> Run {
        if self.len == 0 {
            return Run::default();
        }
        if !self.block_keys.is_empty() {
            self.end_block(self.len % BLOCK);
        }
        // The run keeps its keys in an array of 8-byte words.
        let padding = self.keys.len().next_multiple_of(8) - self.keys.len();
        self.keys.extend_from_slice(&[0; 8][..padding]);
        self.keys.shrink();
        self.starts.shrink();
        self.pointers.shrink();
        let keys = CodedKeys { words: self.keys.into_words(), starts: self.starts.into_words() };
        Run::new(keys, self.pointers.into_cells())
    }
}
