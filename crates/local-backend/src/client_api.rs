//! Implements `ClientApi`, the interface of a cluster's client, for a local store.
//!
//! The store acts as the leader and only member of its cluster. So all the reads with different consistency
//! do the same, and the list of members is constant.
//!
//! Invariants: every read sees the latest commit, whatever consistency is requested. Every write is one
//! batch. Returned values are `Bytes` that borrow from the store's memory map.

use std::time::Duration;

use bytes::Bytes;
use pentad_engine::{Batch, Expect, Expiry};
use pentad_keyspace::draft::End;
use pentad_keyspace::limits::{self, clip_key};
use pentad_traits::{
    BatchOp, ClientApi, ClientApiResult, NodeMeta, NodeRole, NodeStatus, ReadConsistencyPolicy, ScanResult,
    async_trait,
};

use crate::backend::LocalBackend;
use crate::errors::client_error;

/// The node id of the only member.
const NODE_ID: u32 = 1;

impl LocalBackend {
    #[inline]
    fn latest_value(&self, key: &[u8]) -> ClientApiResult<Option<Bytes>> {
        self.store.get_bytes(key, |result| result.map_err(client_error))
    }
}

#[async_trait]
impl ClientApi for LocalBackend {
    async fn put(&self, key: impl AsRef<[u8]> + Send, value: impl AsRef<[u8]> + Send) -> ClientApiResult<()> {
        let commit = self.commit(|batch| {
            batch.put(&key, value.as_ref());
        });
        commit.await.map_err(client_error)?;
        Ok(())
    }

    async fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]> + Send,
        value: impl AsRef<[u8]> + Send,
        ttl_secs: u64,
    ) -> ClientApiResult<()> {
        let expiry = match ttl_secs {
            0 => Expiry::Never,
            secs => Expiry::After(Duration::from_secs(secs)),
        };
        let commit = self.commit(|batch| {
            batch.put_expiring(&key, value.as_ref(), expiry);
        });
        commit.await.map_err(client_error)?;
        Ok(())
    }

    async fn get(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.latest_value(key.as_ref())
    }

    async fn get_multi(&self, keys: &[Bytes]) -> ClientApiResult<Vec<Option<Bytes>>> {
        let values = self.store.get_many(keys).map_err(client_error)?;
        Ok(values.into_iter().map(|value| value.map(Bytes::from)).collect())
    }

    async fn delete(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<()> {
        let commit = self.commit(|batch| {
            batch.delete(&key);
        });
        commit.await.map_err(client_error)?;
        Ok(())
    }

    async fn batch(&self, ops: Vec<BatchOp>) -> ClientApiResult<()> {
        let key_length = |op: &BatchOp| match op {
            BatchOp::Insert { key, .. } | BatchOp::Delete { key } => clip_key(key).len(),
        };
        let key_bytes = ops.iter().map(key_length).sum();
        let mut batch = Batch::with_capacity(ops.len(), key_bytes);
        for op in ops {
            match op {
                BatchOp::Insert { key, value } => batch.put(key, value),
                BatchOp::Delete { key } => batch.delete(key),
            };
        }
        self.store.submit(batch).await.map_err(client_error)?;
        Ok(())
    }

    async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]> + Send,
        expected_value: Option<impl AsRef<[u8]> + Send>,
        new_value: impl AsRef<[u8]> + Send,
    ) -> ClientApiResult<bool> {
        let expect = match expected_value {
            Some(value) => Expect::Value(limits::expected_value(value.as_ref())?),
            None => Expect::Absent,
        };
        let commit = self.commit(|batch| {
            batch.when(&key, expect).put(&key, new_value.as_ref());
        });
        let outcome = commit.await.map_err(client_error)?;
        Ok(outcome.applied)
    }

    async fn list_members(&self) -> ClientApiResult<Vec<NodeMeta>> {
        Ok(vec![NodeMeta {
            id: NODE_ID,
            address: String::new(),
            role: NodeRole::Leader.into(),
            status: NodeStatus::Active.into(),
        }])
    }

    async fn get_leader_id(&self) -> ClientApiResult<Option<u32>> {
        Ok(Some(NODE_ID))
    }

    async fn get_multi_with_policy(
        &self,
        keys: &[Bytes],
        _consistency_policy: Option<ReadConsistencyPolicy>,
    ) -> ClientApiResult<Vec<Option<Bytes>>> {
        self.get_multi(keys).await
    }

    async fn get_linearizable(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.latest_value(key.as_ref())
    }

    async fn get_lease(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.latest_value(key.as_ref())
    }

    async fn get_eventual(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.latest_value(key.as_ref())
    }

    async fn scan_prefix(&self, prefix: impl AsRef<[u8]> + Send) -> ClientApiResult<ScanResult> {
        let view = self.store.snapshot().map_err(client_error)?;
        let entries = view.prefix(prefix).into_pairs(End::Front, usize::MAX).map_err(client_error)?;
        Ok(ScanResult { entries, revision: view.sequence().0 })
    }
}

#[cfg(test)]
mod tests {
    use pentad_traits::conformance::block_on;

    use super::*;

    #[test]
    fn a_scan_has_the_live_entries_of_its_prefix_in_order() {
        let backend = LocalBackend::in_memory().unwrap();
        for key in ["b/2", "a", "b/1", "b/3", "b0"] {
            block_on(backend.put(key, key.to_uppercase())).unwrap();
        }
        block_on(backend.delete("b/3")).unwrap();

        // Five puts and one delete make revision 6, and leave four keys.
        let entries = vec![("b/1".into(), "B/1".into()), ("b/2".into(), "B/2".into())];
        assert_eq!(block_on(backend.scan_prefix("b/")), Ok(ScanResult { entries, revision: 6 }));
        assert_eq!(block_on(backend.scan_prefix("")).unwrap().entries.len(), 4);
    }
}
