//! Transactions on a cluster: reads at one commit, and a batch that requires them to hold.
//!
//! Invariant: the writes are committed only if no key that was read has been written since, so the transaction has the
//! same effect as if it had run alone at the moment of its commit. The cluster cannot check this for a range, so ranges
//! are refused.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join;
use pentad_client::{Batch, Expect};
use pyo3::PyResult;
use pyo3::pybacked::PyBackedBytes;

use super::keyspace::ClusterKeyspace;
use crate::arguments::{Bounds, Value};
use crate::buffer::Data;
use crate::chunk::Rows;
use crate::errors::{ConflictError, UnsupportedError};
use crate::keyspace::Transacting;

/// A running transaction.
pub(super) struct ClusterTransaction {
    /// The state that the transaction reads.
    view: ClusterKeyspace,
    /// The commit that wrote each key that was read; `None` for an absent key.
    reads: BTreeMap<Vec<u8>, Option<u64>>,
    /// The new value of each key, and its time to live; `None` for a delete.
    writes: BTreeMap<Vec<u8>, Option<(Bytes, Option<Duration>)>>,
}

impl ClusterTransaction {
    pub(super) fn new(view: ClusterKeyspace) -> Self {
        Self { view, reads: BTreeMap::new(), writes: BTreeMap::new() }
    }
}

impl Transacting for ClusterTransaction {
    fn get(&mut self, key: &[u8]) -> PyResult<Option<Data>> {
        if let Some(write) = self.writes.get(key) {
            return Ok(write.as_ref().map(|(value, _)| Data::Sent(value.clone())));
        }
        let (value, info) = self.view.call(async |keys| try_join(keys.get(key), keys.describe(key)).await)?;
        let modified = info.map(|info| info.modified_sequence);
        self.reads.insert(key.to_vec(), modified);
        // The key may have expired between the two calls.
        Ok(modified.and(value).map(Data::Sent))
    }

    fn put(&mut self, key: &[u8], value: Value, ttl: Option<Duration>) -> PyResult<()> {
        let value = Bytes::from_owner(PyBackedBytes::from(value));
        self.writes.insert(key.to_vec(), Some((value, ttl)));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> PyResult<()> {
        self.writes.insert(key.to_vec(), None);
        Ok(())
    }

    fn rows(&mut self, _: &Bounds) -> PyResult<Box<dyn Rows>> {
        Err(UnsupportedError::new_err(
            "a transaction on a cluster reads keys, not ranges; a snapshot reads ranges, and `Batch.ensure` \
             guards what was read there",
        ))
    }

    fn commit(self: Box<Self>) -> PyResult<Option<u64>> {
        let Self { view, reads, writes } = *self;
        if writes.is_empty() {
            return Ok(None);
        }
        let mut batch = Batch::new();
        for (key, modified) in reads {
            batch.require(key, modified.map_or(Expect::Absent, Expect::Unmodified));
        }
        for (key, write) in writes {
            match write {
                Some((value, None)) => batch.put(key, value),
                Some((value, Some(ttl))) => batch.put_expiring(key, value, pentad_client::Expiry::After(ttl)),
                None => batch.delete(key),
            };
        }
        let result = view.call(async |keys| keys.commit(batch).await)?;
        if result.applied {
            return Ok(result.sequence);
        }
        Err(ConflictError::new_err(
            "another commit has changed what the transaction read; nothing was written, run it again",
        ))
    }
}
