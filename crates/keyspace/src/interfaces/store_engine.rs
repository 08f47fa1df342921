//! Implements `StoreEngine` for `Interfaces`, whose field `self.0` is a keyspace.
//!
//! The trait is synchronous, so each method blocks on a call of the keyspace. That works inside and outside
//! an asynchronous runtime. Reads are linearizable, and errors become strings.
//!
//! Every write of this trait returns the sequence of its commit, by which `get_batch` finds that commit in the
//! batch log.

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
    /// Commits `writes`, and returns the sequence of the commit. With `always`, even a commit that changes
    /// nothing takes a sequence.
    fn commit_numbered(&self, writes: Writes<'_>) -> Result<u64, String> {
        // The trait has this limit in every backend, even in a backend that could commit more.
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
        // Both ends are included, and an empty `end` means no upper bound. `None` says that no row can match.
        let Some(bounds) = scan_bounds(start, end, limit) else { return Ok(Vec::new()) };
        let scan = Scan { reverse: !forward, limit, ..Scan::new(KeyRange::new::<&[u8]>(bounds)) };
        let (_sequence, rows) = wait(self.0.scan(scan, Linearizable))?;
        Ok(wait(rows.map_ok(Row::into_pair).try_collect())?)
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        self.commit_numbered(Writes::Delete(keys))
    }

    fn current_sequence(&self) -> u64 {
        // The method cannot fail. If the backend does not answer, it returns the highest sequence that this
        // handle has seen.
        let newest = wait(self.0.view(At::NOW)).map_or(0, |view| view.sequence());
        newest.max(self.0.sequence_seen())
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
