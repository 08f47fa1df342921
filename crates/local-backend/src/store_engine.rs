//! Implements `StoreEngine` for a local store. This interface is synchronous, so a write blocks until its
//! commit has finished.
//!
//! A write returns the sequence of its commit. A caller can read that commit again by its sequence from the batch
//! log. Errors are plain messages: `text` converts an engine error.
//!
//! Invariant: every call is one commit, or reads one consistent view. A value that is returned as `Bytes`
//! borrows from the store's memory map.

use bytes::Bytes;
use pentad_engine::{Batch, Sequence};
use pentad_keyspace::draft::End;
use pentad_traits::{StoreEngine, scan_bounds};

use crate::backend::{LocalBackend, put_pairs};
use crate::errors::text;

impl LocalBackend {
    /// Commits `batch`, and returns its sequence. The batch takes a sequence even if it changes nothing.
    fn commit_numbered(&self, mut batch: Batch) -> Result<u64, String> {
        batch.always().limit_operations();
        let outcome = self.store.commit(batch).map_err(text)?;
        let sequence = outcome.sequence.ok_or_else(|| {
            format!("a commit to {} was acknowledged without a sequence", self.store.path().display())
        })?;
        Ok(sequence.0)
    }
}

impl StoreEngine for LocalBackend {
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String> {
        let mut batch = Batch::new();
        put_pairs(&mut batch, kvs);
        self.commit_numbered(batch)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.store.with_value(key, <[u8]>::to_vec).map_err(text)
    }

    fn range_scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        forward: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, String> {
        let Some(bounds) = scan_bounds(start, end, limit) else { return Ok(Vec::new()) };
        let end = if forward { End::Front } else { End::Back };
        self.store.range::<&[u8]>(bounds).into_pairs(end, limit).map_err(text)
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        let mut batch = Batch::new();
        for key in keys {
            batch.delete(key);
        }
        self.commit_numbered(batch)
    }

    #[inline]
    fn current_sequence(&self) -> u64 {
        self.store.sequence().0
    }

    fn get_batch(&self, sequence_number: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String> {
        self.store.batch_bytes(Sequence(sequence_number)).map_err(text)
    }

    #[inline]
    fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(self.store.oldest_batch().map(|sequence| sequence.0))
    }

    fn prune_batch_log(&self, cutoff_exclusive: u64) -> Result<u64, String> {
        self.store.prune(Sequence(cutoff_exclusive)).map_err(text)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        let mut pairs = Vec::with_capacity(keys.len());
        // The engine lends the values in the order of `keys`, so the number of pairs is the index of the next
        // key.
        let push_pair = |value: Option<&[u8]>| {
            let key = keys[pairs.len()];
            pairs.push((key.to_vec(), value.map(<[u8]>::to_vec)));
        };
        self.store.with_values(keys, push_pair).map_err(text)?;
        Ok(pairs)
    }
}
