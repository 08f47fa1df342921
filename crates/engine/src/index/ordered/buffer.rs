//! The write buffer: collects the records of small commit groups, so that many of them share one run.
//!
//! Invariant: a record is newer than all records before it in the buffer, and than all records in the runs.

use std::ops::Range;

use super::run::{RecordKind, Run, build};
use crate::env::Scratch;
use crate::format::address::Address;

/// The limits of the buffer. They bound the work of the scan that has to sort it.
const RECORDS_MAX: usize = 256;
const KEY_BYTES_MAX: usize = 32 << 10;

/// Records in the order of their commits, with their whole keys.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    keys: Vec<u8>,
    records: Vec<(Range<usize>, Address, RecordKind)>,
}

impl WriteBuffer {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Adds records that are sorted by key, with the versions of a key newest first. Returns `false` and adds
    /// none if they do not all fit.
    pub(super) fn try_extend<K: AsRef<[u8]>>(&mut self, records: &[(K, Address, RecordKind)]) -> bool {
        let key_bytes = || records.iter().map(|(key, ..)| key.as_ref().len()).sum::<usize>();
        if self.len() + records.len() > RECORDS_MAX || self.keys.len() + key_bytes() > KEY_BYTES_MAX {
            return false;
        }
        for (key, address, record_kind) in records.iter().rev() {
            let start = self.keys.len();
            self.keys.extend_from_slice(key.as_ref());
            self.records.push((start..self.keys.len(), *address, *record_kind));
        }
        true
    }

    /// Empties the buffer into a run.
    pub(super) fn take_run(&mut self) -> Run {
        let newest_first = self.records.drain(..).rev();
        let mut records: Vec<_> =
            newest_first.map(|(key, address, record_kind)| (&self.keys[key], address, record_kind)).collect();
        // The sort is stable, so the versions of a key stay newest first.
        records.sort_by_key(|(key, ..)| *key);
        let run = build(&records, Scratch::unbounded());
        self.keys.clear();
        run
    }
}
