//! The write buffer: the records of small commit groups, with their whole keys.
//!
//! The writer only appends. The next reader, or the flush, sorts the new records in.
//!
//! Invariant: a record is newer than all records that were appended before it, and than all records in the runs.

use std::ops::Range;

use super::builder::{Record, build};
use super::pointer::EntryPointer;
use super::seek::{Bounds, Target};
use super::sorted_run::Run;
use crate::env::Scratch;
use crate::planted::{NewerBug, planted};

/// The limits of the buffer. They bound a reader's sort, and the writer's copy of a buffer that a reader holds.
const RECORDS_MAX: usize = 256;
const KEY_BYTES_MAX: usize = 32 << 10;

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

    pub(crate) fn has_room_for<K: AsRef<[u8]>>(&self, records: &[Record<K>]) -> bool {
        let key_bytes = || records.iter().map(|(key, ..)| key.as_ref().len()).sum::<usize>();
        self.len() + records.len() <= RECORDS_MAX && self.keys.len() + key_bytes() <= KEY_BYTES_MAX
    }

    /// Adds records. The versions of a key must come newest first.
    pub(crate) fn extend<K: AsRef<[u8]>>(&mut self, records: &[Record<K>]) {
        for (key, address, kind) in records.iter().rev() {
            let start = self.keys.len();
            self.keys.extend_from_slice(key.as_ref());
            self.records.push((start..self.keys.len(), *address, *kind));
        }
    }

    pub(crate) fn is_sorted(&self) -> bool {
        self.order.len() == self.len()
    }

    pub(crate) fn sort(&mut self) {
        for number in self.order.len()..self.len() {
            let number = u16::try_from(number).expect("the buffer is short");
            let target = Target { key: self.key(number), is_after: planted(NewerBug::BufferOldestFirst) };
            self.order.insert(self.seek(target), number);
        }
    }

    #[inline]
    fn key(&self, number: u16) -> &[u8] {
        &self.keys[self.records[usize::from(number)].0.clone()]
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

    #[inline]
    pub(super) fn record(&self, position: usize) -> Record<&[u8]> {
        let (key, address, kind) = &self.records[usize::from(self.order[position])];
        (&self.keys[key.clone()], *address, *kind)
    }

    pub(super) fn pointer(&self, position: usize) -> EntryPointer {
        let (key, address, kind) = self.record(position);
        EntryPointer::new(address, kind, position > 0 && self.record(position - 1).0 == key)
    }

    /// Empties the buffer into a run.
    pub(crate) fn take_run(&mut self) -> Run {
        self.sort();
        let records = Vec::from_iter((0..self.len()).map(|position| self.record(position)));
        let run = build(&records, Scratch::unbounded());
        self.keys.clear();
        self.records.clear();
        self.order.clear();
        run
    }
}
