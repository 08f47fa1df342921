//! `StoreEngine` over object storage: synchronous, on the thread of the caller.
//!
//! Invariant: every call is one commit, or reads one consistent view.

use bytes::Bytes;
use pentad_traits::{StoreEngine, scan_bounds};

use crate::backend::ObjectBackend;
use crate::store::Batch;
use crate::trait_errors::text;

/// A scan for more rows than this reads ahead.
const FEW_ROWS: usize = 100;

impl ObjectBackend {
    /// Commits `batch`, which takes a sequence even if it changes nothing, and returns the sequence.
    fn commit_numbered(&self, mut batch: Batch) -> Result<u64, String> {
        batch.always();
        let outcome = self.store.commit(batch).map_err(text)?;
        outcome.sequence.ok_or_else(|| format!("a commit to {} has no sequence", self.store.url()))
    }
}

impl StoreEngine for ObjectBackend {
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String> {
        let mut batch = Batch::new();
        for (key, value) in kvs {
            // Shares the caller's buffer only until the commit below is done.
            batch.put(key, value.clone());
        }
        self.commit_numbered(batch)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let found =
            self.store.wait(self.store.read(|view| async move { view.get(key).await })).map_err(text)?;
        Ok(found.map(Vec::from))
    }

    fn range_scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        forward: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, String> {
        let Some(bounds) = &scan_bounds(start.to_vec(), end.to_vec(), limit) else { return Ok(Vec::new()) };
        let scan = self.store.read(|view| async move {
            let mut range = view.range(bounds, !forward, limit <= FEW_ROWS).await?;
            let mut rows = Vec::new();
            while rows.len() < limit
                && let Some((key, entry)) = range.next(&view).await?
            {
                rows.push((key, view.value(&entry).await?));
            }
            Ok(rows)
        });
        self.store.wait(scan).map_err(text)
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        let mut batch = Batch::new();
        for key in keys {
            batch.delete(key);
        }
        self.commit_numbered(batch)
    }

    fn current_sequence(&self) -> u64 {
        self.store.sequence()
    }

    fn get_batch(&self, sequence_number: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String> {
        let read = self.store.read(|view| async move { view.pairs(sequence_number).await });
        self.store.wait(read).map_err(text)
    }

    fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(self.store.snapshot().map_err(text)?.oldest_commit())
    }

    fn prune_batch_log(&self, cutoff_exclusive: u64) -> Result<u64, String> {
        self.store.prune(cutoff_exclusive).map_err(text)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        let wanted: &Vec<Bytes> = &keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
        let read = self.store.read(|view| async move { view.get_many(wanted.clone()).await });
        let values = self.store.wait(read).map_err(text)?;
        let pairs = keys.iter().zip(values);
        Ok(pairs.map(|(key, value)| (key.to_vec(), value.map(Vec::from))).collect())
    }
}
