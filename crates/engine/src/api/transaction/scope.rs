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

    /// The result of reading `key`; `None` if the snapshot decides it.
    fn written(&mut self, key: &[u8]) -> Option<Result<Option<Bytes>>> {
        match self.draft.writes.read(key)? {
            OwnValue::Put(value) => Some(own_value(key, value).map(Some)),
            OwnValue::Deleted => Some(Ok(None)),
        }
    }

    pub(super) fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        self.written(key).unwrap_or_else(|| {
            self.draft.reads.add_key(key);
            Ok(self.failure.check(self.snapshot.get(key))?.map(Bytes::from))
        })
    }

    pub(super) fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        let written: Vec<_> = keys.iter().map(|key| self.written(key.as_ref())).collect();
        let others: Vec<_> = keys
            .iter()
            .zip(&written)
            .filter_map(|(key, own)| own.is_none().then_some(key.as_ref()))
            .collect();
        others.iter().for_each(|key| self.draft.reads.add_key(key));
        let mut stored = self.failure.check(self.snapshot.get_many(&others))?.into_iter();
        written
            .into_iter()
            .map(|own| own.unwrap_or_else(|| Ok(stored.next().flatten().map(Bytes::from))))
            .collect()
    }

    pub(super) fn rows(&mut self, span: Span, dependency: Dependency) -> Rows {
        let open = |span: &Span| stored_rows(&self.snapshot, span, &self.failure);
        Rows { merge: self.draft.rows(span, Dependency::WholeRange, open), dependency }
    }

    pub(super) fn pop(&mut self, prefix: &[u8], end: End) -> Result<Option<(Bytes, Bytes)>> {
        self.draft.pop(prefix, end, |span| stored_rows(&self.snapshot, span, &self.failure)).transpose()
    }
}

fn stored_rows(snapshot: &Snapshot, span: &Span, failure: &Failure) -> StoredRows {
    StoredRows { range: snapshot.rows_of_transaction(span), failure: failure.clone() }
}
