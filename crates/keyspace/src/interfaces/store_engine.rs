//! `StoreEngine` over a keyspace. Its calls block, inside and outside a runtime.

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_traits::{StoreEngine, scan_bounds};

use super::Interfaces;
use super::data_store_writer::BATCH_OPERATIONS_MAX;
use crate::blocking::wait;
use crate::borrowed::{BorrowedBatch, Writes};
use crate::keyspace::{At, Consistency::Linearizable};
use crate::range::KeyRange;
use crate::view::{Lookup, Row, Scan};

impl Interfaces {
    fn commit_numbered(&self, writes: Writes<'_>) -> Result<u64, String> {
        // The trait has this limit also in a place that commits more.
        if writes.count() > BATCH_OPERATIONS_MAX {
            return Err(format!(
                "the number of operations in the batch is {}, and the limit is {BATCH_OPERATIONS_MAX}; nothing was written",
                writes.count()
            ));
        }
        let batch = BorrowedBatch { always: true, ..BorrowedBatch::new(writes) };
        let sequence = self.0.commit_borrowed_blocking(batch)?.sequence;
        sequence.ok_or_else(|| format!("a commit to {} was acknowledged without a sequence", self.0.place()))
    }
}

impl StoreEngine for Interfaces {
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String> {
        self.commit_numbered(Writes::PutBytes(kvs))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        Ok(wait(self.0.get(Lookup::Key(key), Linearizable))?.map(Vec::from))
    }

    fn range_scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        forward: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, String> {
        let Some(bounds) = scan_bounds(start, end, limit) else { return Ok(Vec::new()) };
        let scan = Scan { reverse: !forward, limit, ..Scan::new(KeyRange::new::<&[u8]>(bounds)) };
        let (_, rows) = wait(self.0.scan(scan, Linearizable))?;
        Ok(wait(rows.map_ok(Row::into_pair).try_collect())?)
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        self.commit_numbered(Writes::Delete(keys))
    }

    fn current_sequence(&self) -> u64 {
        // The method cannot fail. If the backend does not answer, the highest sequence so far is still true.
        let now = wait(self.0.view(At::NOW)).map_or(0, |view| view.sequence());
        now.max(self.0.sequence_seen())
    }

    fn get_batch(&self, sequence_number: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String> {
        Ok(wait(self.0.pairs(sequence_number))?)
    }

    fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(wait(self.0.status(Linearizable))?.oldest_commit)
    }

    fn prune_batch_log(&self, cutoff_exclusive: u64) -> Result<u64, String> {
        Ok(wait(self.0.prune(cutoff_exclusive))?)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        let lookups: Vec<_> = keys.iter().map(|key| Lookup::Key(key)).collect();
        let values = wait(self.0.get_many(&lookups, Linearizable))?;
        Ok(keys.iter().zip(values).map(|(key, value)| (key.to_vec(), value.map(Vec::from))).collect())
    }
}
