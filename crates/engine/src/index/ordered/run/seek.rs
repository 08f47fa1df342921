//! Searches a run: the fences give the block, and a pass over its coded keys gives the record.
//!
//! Invariant: only a search for a long key reads the log.

use std::ops::{Bound, Range};

use super::fences::Descent;
use super::front_coding::{BLOCK, is_long, shared, stored};
use super::long_keys::Keys;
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
    /// The positions at which a range begins and ends.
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
        let shared = shared(key, self.key);
        self.follows_byte(key.get(shared), shared)
    }

    /// Whether a key lies before this position, if it first differs from the target at `depth` and has `byte` there.
    #[cfg_attr(optimized, inline(always))]
    fn follows_byte(self, byte: Option<&u8>, depth: usize) -> bool {
        match (byte, self.key.get(depth)) {
            (None, None) => self.is_after,
            (theirs, ours) => theirs < ours,
        }
    }
}

/// A seek in progress. A cursor takes each step in several runs before the next, so that their cache misses overlap.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Approach {
    Start,
    /// The target lies below this node or in this block, which is on its way into the cache.
    Within(Descent),
    End,
}

/// The result of a seek.
#[derive(Clone, Copy, Debug)]
struct SeekResult {
    record: usize,
    /// The key of `record` shares at most this many bytes with the target.
    shared_max: usize,
}

impl SeekResult {
    fn at(record: usize) -> Self {
        Self { record, shared_max: usize::MAX }
    }
}

impl Run {
    /// The number of records whose stored keys lie before the target.
    pub(crate) fn seek(&self, target: Target<'_>) -> usize {
        self.finish_seek(self.approach(target), target).record
    }

    fn approach(&self, target: Target<'_>) -> Approach {
        let [first, last] = self.outer_keys();
        if target.follows(last) {
            return Approach::End;
        }
        if !target.follows(first) {
            return Approach::Start;
        }
        Approach::Within(self.fences.root())
    }

    /// Takes one step of a seek. Returns whether further ones are left.
    #[inline]
    pub(crate) fn descend(&self, approach: &mut Approach, target: Target<'_>) -> bool {
        let Approach::Within(descent @ Descent { height: 1.., .. }) = approach else { return false };
        let prefetch = |block| self.prefetch(block);
        let is_before = |block| target.follows(self.keys.first_key(block));
        *descent = self.fences.descend(*descent, target.key, &self.keys.starts, prefetch, is_before);
        descent.height > 0
    }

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
        let ends_after =
            |block: &usize| block + 1 == blocks || !target.follows(self.keys.first_key(block + 1));
        let found = match (record / BLOCK..blocks).take(2).find(ends_after) {
            Some(block) => self.seek_in_block(block, target).record,
            None => self.seek(target),
        };
        found.max(record)
    }

    /// Requests a block and the next one, so that the waits for their parts overlap.
    #[inline]
    fn prefetch(&self, block: usize) {
        let pointers = &self.pointers[block * BLOCK..self.len().min((block + 2) * BLOCK)];
        let keys =
            self.keys.bytes().get(self.keys.start(block)..self.keys.start(block + 2)).unwrap_or_default();
        if self.keys.words.heap_bytes() == 0 || self.pointers.heap_bytes() == 0 {
            self.keys.words.will_read(keys);
            self.pointers.will_read(
                &self.pointers[block.saturating_sub(8) * BLOCK..self.len().min((block + 12) * BLOCK)],
            );
        }
        prefetch_all(keys);
        prefetch_all(pointers);
    }

    /// Seeks the target within one block. Decodes no key: the shared lengths alone place most keys before or after the
    /// target.
    fn seek_in_block(&self, block: usize, target: Target<'_>) -> SeekResult {
        let end = self.len().min((block + 1) * BLOCK);
        let mut offset = self.keys.start(block);
        // The bytes that the previous key shares with the target.
        let mut matched = 0;
        let mut record = block * BLOCK;
        while record < end {
            let coded = self.keys.take(&mut offset);
            if coded.shared < matched {
                return SeekResult { record, shared_max: coded.shared };
            }
            let more = shared(coded.suffix(), &target.key[matched..]);
            matched += more;
            if !target.follows_byte(coded.suffix().get(more), matched) {
                return SeekResult { record, shared_max: matched };
            }
            record += 1 + self.keys.skip_sharing(&mut offset, matched);
        }
        SeekResult::at(end)
    }

    /// The records with the stored part of `key`.
    fn with_stored_part(&self, key: &[u8]) -> Range<usize> {
        let key = stored(key);
        let start = self.seek(Target { key, is_after: false });
        start..self.seek_from(start, Target { key, is_after: true })
    }

    /// The records of a key. See [`Self::search_long`] for the error.
    pub(crate) fn search(&self, key: &[u8], keys: &dyn Keys) -> Result<Range<usize>, Range<usize>> {
        let records = self.with_stored_part(key);
        if is_long(key) { self.search_long(key, records, keys) } else { Ok(records) }
    }

    /// The records between two bounds, including unreadable long keys that may lie inside.
    pub(crate) fn range(&self, bounds: Bounds<'_>, keys: &dyn Keys) -> Range<usize> {
        self.finish_range(self.approach_range(bounds), bounds, keys)
    }

    /// Begins [`Self::range`].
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
                // All keys of the range have the common prefix of its bounds.
                if record == self.len()
                    || upper.is_some_and(|upper| shared_max < shared(target.key, upper.key))
                {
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
        /// Comparing this many addresses is cheaper than a search in the log.
        const FEW: usize = 256;
        let mut records = self.with_stored_part(key);
        if is_long(key) && records.len() > FEW {
            records = self.search_long(key, records, keys).unwrap_or_else(|unreadable| unreadable);
        }
        records.find(|record| self.pointer(*record).address() == address)
    }

    /// The record with this address, if it is among the few records around `first`. The search looks forward for the
    /// next keys, and backward for newer versions.
    #[inline]
    pub(crate) fn locate_near(&self, first: usize, address: Address) -> Option<usize> {
        let mut near = (first..self.len()).take(8).chain((0..first).rev().take(4));
        near.find(|record| self.pointer(*record).address() == address)
    }

    /// Changes the address of a record. Only one thread at a time may call this.
    pub(crate) fn relocate(&self, record: usize, to: Address) {
        let pointer = self.pointer(record);
        self.pointers.replace(record, pointer.0, pointer.moved(to).0);
    }
}
