//! `ClientApi` over object storage: a store that is the leader and only member of its cluster.
//!
//! Invariant: every read sees the latest commit, at all levels of consistency.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use pentad_traits::{
    ClientApi, ClientApiResult, NodeMeta, NodeRole, NodeStatus, ReadConsistencyPolicy, ScanResult,
    async_trait,
};

use crate::backend::ObjectBackend;
use crate::store::{Batch, Expect, Expiry, Outcome};
use crate::trait_errors::client_error;

/// The id of the only member.
const NODE_ID: u32 = 1;

impl ObjectBackend {
    async fn latest(&self, key: &[u8]) -> ClientApiResult<Option<Bytes>> {
        let get = self.store.read(|view| async move { view.get(key).await });
        self.store.around(get).await.map_err(client_error)
    }

    async fn commit_for_client(&self, batch: Batch) -> ClientApiResult<Outcome> {
        self.store.submit(batch).await.map_err(client_error)
    }
}

#[async_trait]
impl ClientApi for ObjectBackend {
    async fn put(&self, key: impl AsRef<[u8]> + Send, value: impl AsRef<[u8]> + Send) -> ClientApiResult<()> {
        self.put_with_ttl(key, value, 0).await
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
        let mut batch = Batch::new();
        batch.put_expiring(key, Bytes::copy_from_slice(value.as_ref()), expiry);
        self.commit_for_client(batch).await?;
        Ok(())
    }

    async fn get(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.latest(key.as_ref()).await
    }

    async fn get_multi(&self, keys: &[Bytes]) -> ClientApiResult<Vec<Option<Bytes>>> {
        let get = self.store.read(|view| async move { view.get_many(keys.to_vec()).await });
        self.store.around(get).await.map_err(client_error)
    }

    async fn delete(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<()> {
        let mut batch = Batch::new();
        batch.delete(key);
        self.commit_for_client(batch).await?;
        Ok(())
    }

    async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]> + Send,
        expected_value: Option<impl AsRef<[u8]> + Send>,
        new_value: impl AsRef<[u8]> + Send,
    ) -> ClientApiResult<bool> {
        let expect = expected_value
            .map_or(Expect::Absent, |value| Expect::Value(Bytes::copy_from_slice(value.as_ref())));
        let mut batch = Batch::new();
        batch.when(&key, expect).put(&key, Bytes::copy_from_slice(new_value.as_ref()));
        Ok(self.commit_for_client(batch).await?.applied)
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
        self.latest(key.as_ref()).await
    }

    async fn get_lease(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.latest(key.as_ref()).await
    }

    async fn scan_prefix(&self, prefix: impl AsRef<[u8]> + Send) -> ClientApiResult<ScanResult> {
        let prefix = prefix.as_ref();
        let scan = self.store.read(|view| async move {
            let bounds = (Bound::Included(prefix.to_vec()), Bound::Unbounded);
            let (mut range, mut entries) = (view.range(&bounds, false, false).await?, Vec::new());
            while let Some((key, entry)) = range.next(&view).await?
                && key.starts_with(prefix)
            {
                entries.push((key, view.value(&entry).await?));
            }
            Ok(ScanResult { entries, revision: view.state.sequence })
        });
        self.store.around(scan).await.map_err(client_error)
    }

    async fn get_eventual(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.latest(key.as_ref()).await
    }
}
