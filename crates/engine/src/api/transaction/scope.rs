//! The reads and writes of a transaction in one keyspace.
//!
//! Invariant: a read of the snapshot is recorded for the commit, and so is its failure.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::rows::{Dependency, Rows, SharedReports};
use super::span_set::span_of;
use super::writes::Writes;
use crate::error::Result;
use crate::format::keyspace::{Bounds, prefix_bounds};
use crate::index::Direction;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Reads, StoreKeyspace, Write};

#[derive(Debug)]
pub(super) struct Scope {
    pub(super) snapshot: Snapshot,
    pub(super) writes: Writes,
    pub(super) reports: SharedReports,
    keys_read: BTreeSet<Vec<u8>>,
    /// The prefix and the range of the last pop. The next pop needs no seek, unless another call has written there.
    queue: Option<(Vec<u8>, Box<Rows>)>,
}

impl Scope {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        let (writes, reports, keys_read) = Default::default();
        Self { snapshot, writes, reports, keys_read, queue: None }
    }

    pub(super) fn place(&self) -> StoreKeyspace {
        let pinned = &self.snapshot.pinned;
        StoreKeyspace { incarnation: pinned.state.log.identity.incarnation, keyspace: pinned.keyspace }
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        self.writes.get(key).unwrap_or_else(|| {
            self.keys_read.insert(key.to_vec());
            Ok(self.reports.check(self.snapshot.get(key))?.map(Bytes::from))
        })
    }

    pub(super) fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        let written: Vec<_> = keys.iter().map(|key| self.writes.get(key.as_ref())).collect();
        let others: Vec<_> = keys
            .iter()
            .zip(&written)
            .filter_map(|(key, own)| own.is_none().then_some(key.as_ref()))
            .collect();
        self.keys_read.extend(others.iter().map(|key| key.to_vec()));
        let mut stored = self.reports.check(self.snapshot.get_many(&others))?.into_iter();
        written
            .into_iter()
            .map(|own| own.unwrap_or_else(|| Ok(stored.next().flatten().map(Bytes::from))))
            .collect()
    }

    pub(super) fn rows(&mut self, bounds: Bounds, dependency: Dependency) -> Rows {
        Rows::new(&self.snapshot, self.writes.freeze(), &self.reports, span_of(bounds), dependency)
    }

    pub(super) fn pop(&mut self, prefix: &[u8], direction: Direction) -> Result<Option<(Bytes, Bytes)>> {
        let (prefix, mut rows) = match self.queue.take() {
            Some(queue) if queue.0 == prefix => queue,
            _ => (prefix.to_vec(), Box::new(self.rows(prefix_bounds(prefix), Dependency::PartRead))),
        };
        // An error drops the range, so the next pop meets the same row.
        let row = rows.next_from(direction).transpose()?;
        if let Some((key, _)) = &row {
            self.writes.push(key, None);
        }
        self.queue = Some((prefix, rows));
        Ok(row)
    }

    #[inline]
    pub(super) fn write(&mut self, key: &[u8], write: Write<'_>) {
        self.queue.take_if(|(prefix, _)| key.starts_with(prefix));
        self.writes.push(key, write);
    }

    pub(super) fn delete_range(&mut self, bounds: Bounds) {
        let span = span_of(bounds);
        self.queue = None;
        self.reports.lock().gaps.insert(span.clone());
        self.writes.delete_range(span);
    }

    /// Takes the keys and ranges on which the commit depends.
    pub(super) fn take_reads(&mut self) -> Reads {
        self.queue = None;
        let reports = self.reports.lock();
        let ranges = if reports.open_ranges == 0 { &reports.read } else { &reports.requested };
        let keys = std::mem::take(&mut self.keys_read);
        Reads { place: self.place(), view: self.snapshot.pinned.view, keys, ranges: ranges.iter().collect() }
    }
}
