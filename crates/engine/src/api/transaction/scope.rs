//! `Scope`: the part of a transaction in one keyspace. `Transaction` passes each read to its selected scope.
//!
//! A scope has a snapshot and a draft. A read first looks for a buffered write of its key. Without one, it
//! records the key and reads the snapshot.
//!
//! Invariant: a read of the snapshot is recorded for the commit, and so is its failure.

use bytes::Bytes;
use pentad_core::draft::{Dependency, Draft, End, Memory, OwnValue, Write};
use pentad_core::turns::Span;

use super::Transaction;
use super::rows::{Failure, Rows, StoredRows, own_value};
use crate::error::Result;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Expiry, Payload, StoreKeyspace};
use crate::write::job::check_lengths;

#[derive(Debug)]
pub(super) struct Scope {
    pub(super) snapshot: Snapshot,
    pub(super) draft: Draft<Payload<'static>, Expiry, StoredRows>,
    /// The first error in this scope, such as a failed read. If it is set, the transaction does not commit.
    pub(super) failure: Failure,
}

impl Scope {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        // A value that is read from the draft gets the same alignment as the values of the store.
        let memory = Memory { alignment: snapshot.alignment_bytes(), ..Transaction::MEMORY };
        Self { snapshot, draft: Draft::new(memory), failure: Failure::default() }
    }

    /// The keyspace of this scope, together with the identity of its store.
    pub(super) fn place(&self) -> StoreKeyspace {
        StoreKeyspace::of(&self.snapshot)
    }

    /// Buffers a write whose value has `value_bytes`. A write beyond a limit only makes the commit fail.
    #[inline]
    pub(super) fn write(&mut self, key: &[u8], write: Write<'_, Payload<'static>, Expiry>, value_bytes: u64) {
        match check_lengths(key.len(), value_bytes, &self.snapshot.pinned.state.options) {
            Ok(()) => self.draft.write(key, write),
            Err(error) => self.failure.record(|| error),
        }
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(own) = self.draft.writes.read(key) {
            return read_own(key, own);
        }
        self.draft.reads.add_key(key);
        let stored = self.failure.check(self.snapshot.get(key))?;
        Ok(stored.map(Bytes::from))
    }

    /// The expiry that `key` has for the transaction. A failed read only makes the commit fail.
    pub(super) fn expiry(&mut self, key: &[u8]) -> Expiry {
        match self.draft.writes.get(key) {
            Some(Write::Put(_, expiry) | Write::SetExpiry(expiry)) => return expiry,
            Some(Write::Delete) => return Expiry::Never,
            None => self.draft.reads.add_key(key),
        }
        match self.failure.check(self.snapshot.deadline(key)) {
            Ok(Some(deadline)) => Expiry::At(deadline),
            Ok(None) | Err(_) => Expiry::Never,
        }
    }

    /// Does the work of `get` for each key, with one read of the snapshot for all unwritten keys.
    pub(super) fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        // For each key, the result of reading the transaction's own write, if it has one.
        let mut own_reads = Vec::with_capacity(keys.len());
        let mut unwritten_keys: Vec<&[u8]> = Vec::new();
        for key in keys {
            let key: &[u8] = key.as_ref();
            let own_read = self.draft.writes.read(key).map(|own| read_own(key, own));
            if own_read.is_none() {
                self.draft.reads.add_key(key);
                unwritten_keys.push(key);
            }
            own_reads.push(own_read);
        }
        let mut stored_values = self.failure.check(self.snapshot.get_many(&unwritten_keys))?.into_iter();

        // The stored values fill the holes between the own reads, in their order.
        let values = own_reads.into_iter().map(|own_read| match own_read {
            Some(result) => result,
            None => Ok(stored_values.next().flatten().map(Bytes::from)),
        });
        values.collect()
    }

    /// Begins a range. The commit depends on all of `span` while the range lives. When the range is dropped,
    /// it narrows that to `dependency`.
    pub(super) fn rows(&mut self, span: Span, dependency: Dependency) -> Rows {
        let open = |span: &Span| stored_rows(&self.snapshot, span, &self.failure);
        Rows { merge: self.draft.rows(span, Dependency::WholeRange, open), dependency }
    }

    /// Deletes and returns the row at one `end` of the keys that start with `prefix`.
    pub(super) fn pop(&mut self, prefix: &[u8], end: End) -> Result<Option<(Bytes, Bytes)>> {
        self.draft.pop(prefix, end, |span| stored_rows(&self.snapshot, span, &self.failure)).transpose()
    }
}

/// The result of reading a key that the transaction itself has written.
#[inline]
fn read_own(key: &[u8], own: OwnValue) -> Result<Option<Bytes>> {
    match own {
        OwnValue::Put(value) => own_value(key, value).map(Some),
        OwnValue::Deleted => Ok(None),
    }
}

fn stored_rows(snapshot: &Snapshot, span: &Span, failure: &Failure) -> StoredRows {
    StoredRows { range: snapshot.rows_of_transaction(span), failure: failure.clone() }
}
