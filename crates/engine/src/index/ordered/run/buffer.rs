//! The write buffer: the records of recent commits, with their whole keys.
//!
//! The writer only appends. Readers sort a short buffer in place, and a flush sorts any buffer into a run.
//!
//! Invariant: a record is newer than all records that were appended before it, and than all records in the runs.

use std::ops::Range;

use super::builder::{Record, build_unsorted};
use super::pointer::EntryPointer;
use super::seek::{Bounds, Target};
use super::sorted_run::Run;
use crate::env::Scratch;
use crate::index::version::VersionKind;
use crate::planted::{NewerBug, planted};

/// A number of records, and the bytes of their keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BufferSize {
    pub(crate) records: usize,
    key_bytes: usize,
}

impl BufferSize {
    /// Bounds a reader's sort in place, and the writer's copy of a buffer that a reader holds.
    pub(crate) const SHORT: Self = Self { records: 256, key_bytes: 32 << 10 };
    /// Above this size, the background task sorts the buffer. Tests reach smaller limits.
    pub(crate) const DUE: Self =
        Self { records: if cfg!(test) { 512 } else { 16 << 10 }, key_bytes: 1 << 20 };
    /// Bounds the sort for which a reader may wait.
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
    keys: Vec<u8>,
    /// In the order of their commits.
    records: Vec<Record<Range<usize>>>,
    /// The numbers of the sorted records, in the order of a run. Readers count positions in it.
    order: Vec<u16>,
}

impl WriteBuffer {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn size(&self) -> BufferSize {
        BufferSize { records: self.len(), key_bytes: self.keys.len() }
    }

    /// Adds records, oldest first.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn extend<'k>(&mut self, records: impl Iterator<Item = Record<&'k [u8]>>) {
        for (key, address, kind) in records {
            let start = self.keys.len();
            self.keys.extend_from_slice(key);
            self.records.push((start..self.keys.len(), address, kind));
        }
    }

    pub(crate) fn is_sorted(&self) -> bool {
        self.order.len() == self.len()
    }

    /// Inserts the new records of a short buffer into its sorted order.
    pub(crate) fn sort(&mut self) {
        for number in self.order.len()..self.len() {
            let number = u16::try_from(number).expect("the buffer is short");
            let target = Target { key: self.key(number), is_after: planted(NewerBug::BufferOldestFirst) };
            self.order.insert(self.seek(target), number);
        }
    }

    #[inline]
    fn key(&self, number: u16) -> &[u8] {
        let (key, ..) = &self.records[usize::from(number)];
        &self.keys[key.clone()]
    }

    fn seek(&self, target: Target<'_>) -> usize {
        self.order.partition_point(|number| target.follows(self.key(*number)))
    }

    /// The positions of the records between two bounds.
    pub(crate) fn range(&self, bounds: Bounds<'_>) -> Range<usize> {
        let [lower, upper] = Target::of(bounds);
        let start = lower.map_or(0, |target| self.seek(target));
        let end = match (upper, self.order.get(start)) {
            (Some(target), Some(first)) if target.follows(self.key(*first)) => self.seek(target),
            (Some(_), _) => start,
            (None, _) => self.order.len(),
        };
        start..end
    }

    /// The record at a sorted position.
    #[inline]
    fn record(&self, position: usize) -> Record<&[u8]> {
        self.appended(usize::from(self.order[position]))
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

    /// The record that was appended after `number` others.
    #[inline]
    fn appended(&self, number: usize) -> Record<&[u8]> {
        let (key, address, kind) = &self.records[number];
        (&self.keys[key.clone()], *address, *kind)
    }

    pub(super) fn pointer(&self, position: usize) -> EntryPointer {
        let (key, address, kind) = self.record(position);
        let is_same_key = position > 0 && self.key_at(position - 1) == key;
        EntryPointer::new(address, kind, is_same_key)
    }

    pub(crate) fn to_run(&self, scratch: &Scratch) -> Run {
        build_unsorted(self.len(), |number| self.appended(number), scratch)
    }

    /// Removes all records, but keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.records.clear();
        self.order.clear();
    }
}
