//! A transaction in one keyspace: its draft over its snapshot.
//!
//! Invariant: a read of the snapshot is recorded for the commit, and so is its failure.

use bytes::Bytes;
use pentad_draft::{Dependency, Draft, End, Memory, OwnValue};
use pentad_turns::Span;

use super::Transaction;
use super::rows::{Failure, Rows, StoredRows, own_value};
use crate::error::Result;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Expiry, Payload, StoreKeyspace};

#[derive(Debug)]
pub(super) struct Scope {
    pub(super) snapshot: Snapshot,
    pub(super) draft: Draft<Payload<'static>, Expiry, StoredRows>,
    pub(super) failure: Failure,
}

impl Scope {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        let memory = Memory { alignment: snapshot.alignment_bytes(), ..Transaction::MEMORY };
        Self { snapshot, draft: Draft::new(memory), failure: Failure::default() }
    }

    pub(super) fn place(&self) -> StoreKeyspace {
        StoreKeyspace::of(&self.snapshot)
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        if let Some(own) = self.draft.writes.read(key) {
            return read_own(key, own);
        }
        self.draft.reads.add_key(key);
        let stored = self.failure.check(self.snapshot.get(key))?;
        Ok(stored.map(Bytes::from))
    }

    pub(super) fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        let keys = keys.iter().map(AsRef::as_ref);
        // For each key, the result of reading the transaction's own write, if it has one.
        let written: Vec<_> =
            keys.clone().map(|key| self.draft.writes.read(key).map(|own| read_own(key, own))).collect();
        let unwritten: Vec<_> =
            keys.zip(&written).filter(|(_, own)| own.is_none()).map(|(key, _)| key).collect();
        for key in &unwritten {
            self.draft.reads.add_key(key);
        }
        let mut stored = self.failure.check(self.snapshot.get_many(&unwritten))?.into_iter();
        let mut next_stored = || Ok(stored.next().flatten().map(Bytes::from));
        written.into_iter().map(|own| own.unwrap_or_else(&mut next_stored)).collect()
    }

    pub(super) fn rows(&mut self, span: Span, dependency: Dependency) -> Rows {
        let open = |span: &Span| stored_rows(&self.snapshot, span, &self.failure);
        Rows { merge: self.draft.rows(span, Dependency::WholeRange, open), dependency }
    }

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
