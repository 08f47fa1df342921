//! The write buffer of an ordered index: the records of recent commits, with their whole keys.
//!
//! A commit only appends records. A reader sorts a short buffer, but moves no record: it builds a list of the
//! records in key order. So a record has a *number*, which counts the appends, and a *position* in key order.
//! Newer versions of a key come first, as in a run:
//!
//! ```text
//! appended:  b  a  b     numbers 0, 1 and 2
//! order:     1  2  0     a, the newer b, the older b
//! ```
//!
//! A flush turns a buffer of any length into a run, with a sort of its own.
//!
//! Invariant: a record is newer than all records that were appended before it, and than all records in the
//! runs.

use std::ops::Range;

use super::builder::{Record, build_unsorted};
use super::pointer::{EntryPointer, KeyChange};
use super::seek::{Bounds, Target};
use super::sorted_run::Run;
use crate::env::{Scratch, prefetch_lines};
use crate::index::version::VersionKind;
use crate::planted::{NewerBug, planted};

/// A number of records, and the bytes of their keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BufferSize {
    pub(crate) records: usize,
    key_bytes: usize,
}

impl BufferSize {
    /// A reader sorts a buffer of up to this size, and reads it in place. That also bounds the copy that an
    /// append must make while a reader holds the buffer.
    pub(crate) const SHORT: Self = Self { records: 256, key_bytes: 32 << 10 };
    /// Above this size, the background task flushes the buffer. Tests reach smaller limits.
    pub(crate) const DUE: Self =
        Self { records: if cfg!(test) { 512 } else { 16 << 10 }, key_bytes: 1 << 20 };
    /// The largest size of a buffer. It bounds the flush for which a reader may wait.
    pub(crate) const MAX: Self = Self { records: 4 * Self::DUE.records, key_bytes: 4 * Self::DUE.key_bytes };

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn of<'k>(records: impl Iterator<Item = Record<&'k [u8]>>) -> Self {
        records.fold(Self::default(), |size, (key, ..)| size.plus(Self { records: 1, key_bytes: key.len() }))
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { records: self.records + other.records, key_bytes: self.key_bytes + other.key_bytes }
    }

    pub(crate) fn is_within(self, limit: Self) -> bool {
        self.records <= limit.records && self.key_bytes <= limit.key_bytes
    }

    pub(crate) fn memory_bytes(self) -> usize {
        self.records * size_of::<Record<Range<usize>>>() + self.key_bytes
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct WriteBuffer {
    /// The bytes of all keys, one key after another.
    keys: Vec<u8>,
    /// The records by number. Each has its key as a range in `keys`.
    records: Vec<Record<Range<usize>>>,
    /// The number of the record at each position. The records that were appended since the last sort are
    /// missing.
    order: Vec<u16>,
}

impl WriteBuffer {
    /// A buffer with this many records will probably fill.
    const LOADING_RECORDS: usize = 4 * BufferSize::SHORT.records;

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn size(&self) -> BufferSize {
        BufferSize { records: self.len(), key_bytes: self.keys.len() }
    }

    /// Adds records, oldest first. `longest` is the length of the longest earlier buffer of this index.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn extend<'k>(&mut self, records: impl Iterator<Item = Record<&'k [u8]>>, longest: usize) {
        for (key, address, kind) in records {
            while self.records.len() == self.records.capacity() {
                self.grow(longest);
            }
            let start = self.keys.len();
            self.records.push((start..start + key.len(), address, kind));
            self.keys.extend_from_slice(key);
        }
        // The next commit would wait for this memory when it releases the lock of the buffer.
        prefetch_lines::<2, _>(self.records.spare_capacity_mut());
        prefetch_lines::<2, _>(self.keys.spare_capacity_mut());
    }

    /// Makes room for more records. A buffer that has reached [`Self::LOADING_RECORDS`] grows to eight
    /// times the longest buffer so far, which saves the copies of several doublings.
    #[cold]
    fn grow(&mut self, longest: usize) {
        let BufferSize { records, key_bytes } = self.size();
        if records >= Self::LOADING_RECORDS {
            let capacity = BufferSize::MAX.records.min(8 * records.max(longest));
            let expected_key_bytes = key_bytes.div_ceil(records) * capacity;
            self.keys.reserve(expected_key_bytes.min(BufferSize::MAX.key_bytes).saturating_sub(key_bytes));
            self.records.reserve(capacity.saturating_sub(records));
        }
        self.records.reserve(1);
    }

    pub(crate) fn is_sorted(&self) -> bool {
        self.order.len() == self.len()
    }

    /// Inserts the new records of a short buffer into its sorted order.
    pub(crate) fn sort(&mut self) {
        for number in self.order.len()..self.len() {
            let number = u16::try_from(number).expect("the buffer is short");
            // The new record goes before the older versions of its key.
            let target = Target { key: self.key(number), is_after: planted(NewerBug::BufferOldestFirst) };
            self.order.insert(self.seek(target), number);
        }
    }

    #[inline]
    fn key(&self, number: u16) -> &[u8] {
        let (key, ..) = &self.records[usize::from(number)];
        &self.keys[key.clone()]
    }

    /// The position of the first record that does not lie before `target`.
    fn seek(&self, target: Target<'_>) -> usize {
        let is_before = |number: &u16| target.follows(self.key(*number));
        // The next key of a queue or a log lies after all records, and so does the end of its range.
        if self.order.last().is_some_and(is_before) {
            return self.order.len();
        }
        self.order.partition_point(is_before)
    }

    /// The positions of the records between two bounds.
    pub(crate) fn range(&self, bounds: Bounds<'_>) -> Range<usize> {
        let [lower, upper] = Target::of(bounds);
        let start = lower.map_or(0, |target| self.seek(target));
        let Some(upper) = upper else { return start..self.order.len() };
        // If even the first record lies beyond the upper bound, the range is empty and needs no second
        // search.
        let is_first_inside = self.order.get(start).is_some_and(|first| upper.follows(self.key(*first)));
        let end = if is_first_inside { self.seek(upper) } else { start };
        start..end
    }

    /// The record at a sorted position.
    #[inline]
    fn record(&self, position: usize) -> Record<&[u8]> {
        self.record_by_number(usize::from(self.order[position]))
    }

    /// The key of the record at a sorted position.
    #[inline]
    pub(super) fn key_at(&self, position: usize) -> &[u8] {
        let (key, ..) = self.record(position);
        key
    }

    /// The kind of the record at a sorted position.
    #[inline]
    pub(super) fn kind_at(&self, position: usize) -> VersionKind {
        let (.., kind) = self.record(position);
        kind
    }

    #[inline]
    fn record_by_number(&self, number: usize) -> Record<&[u8]> {
        let (key, address, kind) = &self.records[number];
        (&self.keys[key.clone()], *address, *kind)
    }

    /// The address and the flags of the record at a sorted position, as a run would store them.
    pub(super) fn pointer(&self, position: usize) -> EntryPointer {
        let (key, address, kind) = self.record(position);
        let is_same_key = position > 0 && self.key_at(position - 1) == key;
        let change = if is_same_key { KeyChange::Same } else { KeyChange::New };
        EntryPointer::new(address, kind, change)
    }

    /// Builds a run of all records. The buffer need not be sorted.
    pub(crate) fn to_run(&self, scratch: &Scratch) -> Run {
        build_unsorted(self.len(), |number| self.record_by_number(number), scratch)
    }

    /// Removes all records, but keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.records.clear();
        self.order.clear();
    }
}
