//! Searches a sorted run: for a position, for the records of a key or a range, and for the record that
//! compaction relocates.
//!
//! A seek finds the first record after a [`Target`], in three steps:
//!
//! 1. `approach` compares the target with the first and the last key of the run.
//! 2. `descend` goes down the separators to a block. Each call takes one level.
//! 3. `seek_in_block` passes over the keys of that block. They are front-coded: each key has the number of
//!    bytes that it shares with the previous key, and its suffix.
//!
//! A seek compares only the stored parts of keys. For a long key, a binary search in the log then picks among
//! the matching records.
//!
//! Invariant: only a search for a long key reads the log.

use std::ops::{Bound, Range};

use super::front_coding::{BLOCK, is_long, shared, stored};
use super::long_keys::Keys;
use super::separators::Descent;
use super::sorted_run::Run;
use crate::env::prefetch_all;
use crate::format::address::Address;

/// The lower and the upper bound of a range.
pub(crate) type Bounds<'b> = (Bound<&'b [u8]>, Bound<&'b [u8]>);

/// A position between keys: just before a key, or just after it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'k> {
    pub(crate) key: &'k [u8],
    pub(crate) is_after: bool,
}

impl<'k> Target<'k> {
    /// The positions at which a range begins and ends. An unbounded end has none.
    #[inline]
    pub(crate) fn of((lower, upper): Bounds<'k>) -> [Option<Self>; 2] {
        let lower = match lower {
            Bound::Included(key) => Some(Self { key, is_after: false }),
            Bound::Excluded(key) => Some(Self { key, is_after: true }),
            Bound::Unbounded => None,
        };
        let upper = match upper {
            Bound::Included(key) => Some(Self { key, is_after: true }),
            Bound::Excluded(key) => Some(Self { key, is_after: false }),
            Bound::Unbounded => None,
        };
        [lower, upper]
    }

    /// Whether `key` lies before this position.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn follows(self, key: &[u8]) -> bool {
        let depth = shared(key, self.key);
        self.follows_byte(key.get(depth), depth)
    }

    /// Whether a key lies before this position. The key agrees with the target up to `depth`, and then has a
    /// different `byte` or ends.
    #[cfg_attr(optimized, inline(always))]
    fn follows_byte(self, byte: Option<&u8>, depth: usize) -> bool {
        match (byte, self.key.get(depth)) {
            // Both keys end here, so they are equal.
            (None, None) => self.is_after,
            // A key that ends is smaller than a key that continues.
            (key_byte, target_byte) => key_byte < target_byte,
        }
    }
}

/// A seek in progress. A cursor takes each step in several runs before the next, so that their cache misses
/// overlap.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Approach {
    /// The target lies before the first record.
    Start,
    /// The target lies below this node of the separators or in this block, which is being prefetched.
    Within(Descent),
    /// The target lies after the last record.
    End,
}

#[derive(Clone, Copy, Debug)]
struct SeekResult {
    /// The first record after the target.
    record: usize,
    /// The key of `record` shares at most this many bytes with the target.
    shared_max: usize,
}

impl SeekResult {
    /// A result about whose key nothing is known.
    fn at(record: usize) -> Self {
        Self { record, shared_max: usize::MAX }
    }
}

impl Run {
    /// The number of records whose stored keys lie before the target.
    pub(crate) fn seek(&self, target: Target<'_>) -> usize {
        self.finish_seek(self.approach(target), target).record
    }

    /// Begins a seek.
    fn approach(&self, target: Target<'_>) -> Approach {
        if let Some(unverified) = &self.unverified {
            return self.approach_by_fences(unverified, target);
        }
        let [first, last] = self.outer_keys();
        if target.follows(last) {
            return Approach::End;
        }
        if !target.follows(first) {
            return Approach::Start;
        }
        Approach::Within(self.separators.root())
    }

    /// Goes down one level of the separators. Returns whether further levels are left.
    #[inline]
    pub(crate) fn descend(&self, approach: &mut Approach, target: Target<'_>) -> bool {
        let Approach::Within(descent) = approach else { return false };
        if descent.height == 0 {
            return false;
        }
        let prefetch = |block| self.prefetch(block);
        let is_before = |block| target.follows(self.keys.first_key(block));
        *descent = self.separators.descend(*descent, target.key, &self.keys.starts, prefetch, is_before);
        descent.height > 0
    }

    /// Takes all remaining steps of a seek.
    #[inline]
    fn finish_seek(&self, mut approach: Approach, target: Target<'_>) -> SeekResult {
        while self.descend(&mut approach, target) {}
        match approach {
            Approach::Start => {
                SeekResult { record: 0, shared_max: shared(self.keys.first_key(0), target.key) }
            }
            Approach::Within(block) => self.seek_in_block(block.number, target),
            Approach::End => SeekResult::at(self.len()),
        }
    }

    /// Seeks a target that lies at or after `record`, and probably near it.
    pub(crate) fn seek_from(&self, record: usize, target: Target<'_>) -> usize {
        let blocks = self.keys.starts.len();
        let ends_after_target =
            |block: &usize| block + 1 == blocks || !target.follows(self.keys.first_key(block + 1));
        // Try the block of `record` and the next block, before a seek from the root.
        let found = match (record / BLOCK..blocks).take(2).find(ends_after_target) {
            Some(block) => self.seek_in_block(block, target).record,
            None => self.seek(target),
        };
        found.max(record)
    }

    /// Prefetches the keys and the pointers of a block and of the next block, so that their cache misses
    /// overlap.
    #[inline]
    fn prefetch(&self, block: usize) {
        /// The blocks before `block` whose pointers are requested from the disk.
        const DISK_BLOCKS_BEFORE: usize = 8;
        /// The blocks from `block` on whose pointers are requested from the disk.
        const DISK_BLOCKS_FROM: usize = 12;
        let pointers = &self.pointers[block * BLOCK..self.len().min((block + 2) * BLOCK)];
        let keys =
            self.keys.bytes().get(self.keys.start(block)..self.keys.start(block + 2)).unwrap_or_default();
        let is_in_file = self.keys.words.heap_bytes() == 0 || self.pointers.heap_bytes() == 0;
        if is_in_file {
            self.keys.words.will_read(keys);
            // A scan continues from the block in either direction, and reads only pointers.
            let first = block.saturating_sub(DISK_BLOCKS_BEFORE) * BLOCK;
            let end = self.len().min((block + DISK_BLOCKS_FROM) * BLOCK);
            self.pointers.will_read(&self.pointers[first..end]);
        }
        prefetch_all(keys);
        prefetch_all(pointers);
    }

    /// Seeks the target within one block. Decodes no key: the shared lengths alone place most keys before or
    /// after the target.
    fn seek_in_block(&self, block: usize, target: Target<'_>) -> SeekResult {
        let end = self.len().min((block + 1) * BLOCK);
        let mut offset = self.keys.start(block);
        // The previous key lies before the target, and shares this many bytes with it.
        let mut matched = 0;
        let mut record = block * BLOCK;
        while record < end {
            let coded = self.keys.take(&mut offset);
            // A key that shares fewer bytes exceeds the previous key in a byte that still matched the target.
            // So it lies after the target.
            if coded.shared < matched {
                return SeekResult { record, shared_max: coded.shared };
            }
            // The keys that share more were skipped. So this key shares exactly `matched` bytes, and its
            // suffix decides.
            let matched_in_suffix = shared(coded.suffix(), &target.key[matched..]);
            matched += matched_in_suffix;
            if !target.follows_byte(coded.suffix().get(matched_in_suffix), matched) {
                return SeekResult { record, shared_max: matched };
            }
            // The next keys that share more than `matched` bytes repeat the byte that put this key before the
            // target. So they lie before the target too.
            record += 1 + self.keys.skip_sharing(&mut offset, matched);
        }
        SeekResult::at(end)
    }

    fn with_stored_part(&self, key: &[u8]) -> Range<usize> {
        let key = stored(key);
        let start = self.seek(Target { key, is_after: false });
        start..self.seek_from(start, Target { key, is_after: true })
    }

    /// The records of a key, which may be none.
    ///
    /// # Errors
    ///
    /// If the key is long, and no readable record has it. The error has the unreadable records at the
    /// position of the key. They may have that key, or lie on either side of it.
    pub(crate) fn search(&self, key: &[u8], keys: &dyn Keys) -> Result<Range<usize>, Range<usize>> {
        let records = self.with_stored_part(key);
        if is_long(key) { self.search_long(key, records, keys) } else { Ok(records) }
    }

    /// The records between two bounds, including unreadable long keys that may lie inside.
    pub(crate) fn range(&self, bounds: Bounds<'_>, keys: &dyn Keys) -> Range<usize> {
        self.finish_range(self.approach_range(bounds), bounds, keys)
    }

    /// Begins [`Self::range`] with the seek for the lower bound. If that bound is missing or long, the result
    /// is a placeholder, which [`Self::finish_range`] ignores.
    #[inline]
    pub(crate) fn approach_range(&self, bounds: Bounds<'_>) -> Approach {
        let [lower, _] = Target::of(bounds);
        match lower {
            Some(target) if !is_long(target.key) => self.approach(target),
            _ => Approach::Start,
        }
    }

    /// Finishes a [`Self::range`] that [`Self::approach_range`] has begun.
    pub(crate) fn finish_range(
        &self,
        approach: Approach,
        bounds: Bounds<'_>,
        keys: &dyn Keys,
    ) -> Range<usize> {
        // The position of a long bound, or else the unreadable records around it. The range includes those
        // records.
        let seek_long = |Target { key, is_after }| {
            self.search(key, keys).map(|found| if is_after { found.end } else { found.start })
        };
        let [lower, upper] = Target::of(bounds);
        let start = match lower {
            None => 0,
            Some(target) if is_long(target.key) => {
                seek_long(target).unwrap_or_else(|unreadable| unreadable.start)
            }
            Some(target) => {
                let SeekResult { record, shared_max } = self.finish_seek(approach, target);
                // All keys of the range have the common prefix of its bounds. If the first record after the
                // lower bound lacks that prefix, the range is empty, and the second seek is saved.
                let lacks_prefix = |upper: Target<'_>| shared_max < shared(target.key, upper.key);
                if record == self.len() || upper.is_some_and(lacks_prefix) {
                    return record..record;
                }
                record
            }
        };
        let end = match upper {
            None => self.len(),
            Some(target) if is_long(target.key) => {
                seek_long(target).unwrap_or_else(|unreadable| unreadable.end)
            }
            Some(target) => self.seek_from(start, target),
        };
        start..end.max(start)
    }

    /// The record of `key` with this address.
    pub(crate) fn locate(&self, key: &[u8], address: Address, keys: &dyn Keys) -> Option<usize> {
        /// Comparing this many addresses is cheaper than a binary search that reads keys from the log.
        const COMPARED_ADDRESSES_MAX: usize = 256;
        let mut records = self.with_stored_part(key);
        if is_long(key) && records.len() > COMPARED_ADDRESSES_MAX {
            records = self.search_long(key, records, keys).unwrap_or_else(|unreadable| unreadable);
        }
        records.find(|record| self.pointer(*record).address() == address)
    }

    /// The record with this address, if it is among the few records around `hint`. The search looks forward
    /// for the next keys, and backward for newer versions.
    #[inline]
    pub(crate) fn locate_near(&self, hint: usize, address: Address) -> Option<usize> {
        const RECORDS_FORWARD: usize = 8;
        const RECORDS_BACKWARD: usize = 4;
        let forward = (hint..self.len()).take(RECORDS_FORWARD);
        let backward = (0..hint).rev().take(RECORDS_BACKWARD);
        let mut near = forward.chain(backward);
        near.find(|record| self.pointer(*record).address() == address)
    }

    /// Changes the address of a record. Only one thread at a time may call this.
    pub(crate) fn relocate(&self, record: usize, to: Address) {
        let pointer = self.pointer(record);
        self.pointers.replace(record, pointer.0, pointer.moved(to).0);
    }
}
