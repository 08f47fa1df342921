//! Builds a run.
//!
//! Invariant: a [`RunBuilder`] gets the records sorted by key, and the versions of a key newest first.

use super::front_coding::{BLOCK, CodedKeys, encode, shared, stored};
use super::pointer::EntryPointer;
use super::sort::sort_positions;
use super::sorted_run::Run;
use crate::env::{Scratch, SpillVec, prefetch_bytes};
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::index::version::VersionKind;
use crate::planted::{NewerBug, planted};

/// This many scattered records are read together, so that their cache misses overlap.
const GATHERED: usize = 32;

/// A key, with the address and the kind of one version.
pub(crate) type Record<K> = (K, Address, VersionKind);

/// Builds a run of `count` records in any order. Of the versions of a key, the one with the last position is the newest.
pub(crate) fn build_unsorted<'k>(
    count: usize,
    record_at: impl Fn(usize) -> Record<&'k [u8]>,
    scratch: &Scratch,
) -> Run {
    let key_at = |at| {
        let (key, ..) = record_at(at);
        key
    };
    let key_bytes = (0..count).map(|at| stored(key_at(at)).len() + 2).sum();
    let mut run = RunBuilder::new(count, key_bytes, scratch);
    let mut previous = None;
    let mut records = Vec::with_capacity(count.min(GATHERED));
    for positions in sort_positions(0..count, key_at).chunks(GATHERED) {
        records.extend(positions.iter().map(|(_, at)| record_at(*at)));
        for (key, ..) in &records {
            prefetch_bytes::<1>(key);
        }
        for (key, address, kind) in records.drain(..) {
            let shared = previous.map_or(0, |previous| shared(previous, key));
            run.append((key, address, kind), shared, previous.is_some() && shared == key.len());
            previous = Some(key);
        }
    }
    run.finish()
}

/// Builds a run record by record.
#[derive(Debug)]
pub(crate) struct RunBuilder {
    keys: SpillVec<u8>,
    starts: SpillVec,
    pointers: SpillVec,
    len: usize,
    /// The current block.
    block_keys: Vec<u8>,
    block_pointers: [u64; BLOCK],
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
        self.push_stored(record, self.len > 0 && self.previous_key == key);
    }

    /// Adds a record whose key may be cut.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn push_stored(&mut self, record: Record<&[u8]>, is_same_key: bool) {
        let (key, ..) = record;
        self.append(record, shared(&self.previous_key, key), is_same_key);
        self.previous_key.clear();
        self.previous_key.extend_from_slice(key);
    }

    #[cfg_attr(optimized, inline(always))]
    fn append(&mut self, (key, address, kind): Record<&[u8]>, shared: usize, is_same_key: bool) {
        let position = self.len % BLOCK;
        let deadline = match kind {
            VersionKind::Value { deadline } => deadline,
            VersionKind::Tombstone => None,
        };
        let restarts = position == 0 && !planted(NewerBug::BlockWithoutRestart);
        encode(key, if restarts { 0 } else { shared }, deadline, &mut self.block_keys);
        self.block_pointers[position] = EntryPointer::new(address, kind, is_same_key).0;
        self.len += 1;
        if position + 1 == BLOCK {
            self.end_block(BLOCK);
        }
    }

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
        let padding = self.keys.len().wrapping_neg() % 8;
        self.keys.extend_from_slice(&[0; 8][..padding]);
        self.keys.shrink();
        self.starts.shrink();
        self.pointers.shrink();
        let keys = CodedKeys { words: self.keys.into_words(), starts: self.starts.into_words() };
        Run::new(keys, self.pointers.into_cells())
    }
}
