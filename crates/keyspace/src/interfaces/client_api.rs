//! Implements `ClientApi`, the client interface of d-engine, for `Interfaces`.
//!
//! Each method becomes one read or one commit of the keyspace. A read is linearizable unless the method names
//! another consistency.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_traits::{BatchOp, ClientApi, ClientApiResult, NodeMeta, ReadConsistencyPolicy, ScanResult};

use super::Interfaces;
use crate::batch::{Batch, Expect, Expiry};
use crate::borrowed::{BorrowedBatch, Writes};
use crate::keyspace::Consistency;
use crate::limits;
use crate::range::KeyRange;
use crate::view::{Lookup, Row, Scan};

impl Interfaces {
    /// Commits writes without conditions.
    async fn write_plain(&self, writes: Writes<'_>) -> ClientApiResult<()> {
        self.0.commit_borrowed(BorrowedBatch::new(writes)).await?;
        Ok(())
    }

    async fn get_with(&self, key: &[u8], consistency: Consistency) -> ClientApiResult<Option<Bytes>> {
        Ok(self.0.get(Lookup::Key(key), consistency).await?)
    }
}

#[async_trait]
impl ClientApi for Interfaces {
    async fn put(&self, key: impl AsRef<[u8]> + Send, value: impl AsRef<[u8]> + Send) -> ClientApiResult<()> {
        let put = Writes::Put { key: key.as_ref(), value: value.as_ref(), expiry: Expiry::Never };
        self.write_plain(put).await
    }

    async fn put_with_ttl(
        &self,
        key: impl AsRef<[u8]> + Send,
        value: impl AsRef<[u8]> + Send,
        ttl_secs: u64,
    ) -> ClientApiResult<()> {
        // In this trait, a time to live of 0 means that the key never expires.
        let expiry = if ttl_secs == 0 { Expiry::Never } else { Duration::from_secs(ttl_secs).into() };
        let put = Writes::Put { key: key.as_ref(), value: value.as_ref(), expiry };
        self.write_plain(put).await
    }

    async fn get(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.get_linearizable(key).await
    }

    async fn get_multi(&self, keys: &[Bytes]) -> ClientApiResult<Vec<Option<Bytes>>> {
        // Without a policy, the read is linearizable.
        self.get_multi_with_policy(keys, None).await
    }

    async fn delete(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<()> {
        let keys = [key.as_ref()];
        self.write_plain(Writes::Delete(&keys)).await
    }

    async fn batch(&self, ops: Vec<BatchOp>) -> ClientApiResult<()> {
        self.write_plain(Writes::Mixed(&ops)).await
    }

    async fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]> + Send,
        expected_value: Option<impl AsRef<[u8]> + Send>,
        new_value: impl AsRef<[u8]> + Send,
    ) -> ClientApiResult<bool> {
        // Without an expected value, the key must be absent.
        let expect = match expected_value {
            Some(value) => Expect::Value(limits::expected_value(value.as_ref())?),
            None => Expect::Absent,
        };
        let mut batch = Batch::new();
        batch.when(&key, expect).put(&key, new_value);
        Ok(self.0.commit(batch).await?.applied)
    }

    async fn list_members(&self) -> ClientApiResult<Vec<NodeMeta>> {
        Ok(self.0.members().await?.nodes)
    }

    async fn get_leader_id(&self) -> ClientApiResult<Option<u32>> {
        Ok(self.0.members().await?.leader)
    }

    async fn get_multi_with_policy(
        &self,
        keys: &[Bytes],
        consistency_policy: Option<ReadConsistencyPolicy>,
    ) -> ClientApiResult<Vec<Option<Bytes>>> {
        let consistency = match consistency_policy.unwrap_or_default() {
            ReadConsistencyPolicy::LinearizableRead => Consistency::Linearizable,
            ReadConsistencyPolicy::LeaseRead => Consistency::Lease,
            ReadConsistencyPolicy::EventualConsistency => Consistency::Eventual,
        };
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
        Ok(self.0.get_many(&lookups, consistency).await?)
    }

    async fn get_linearizable(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.get_with(key.as_ref(), Consistency::Linearizable).await
    }

    async fn get_lease(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.get_with(key.as_ref(), Consistency::Lease).await
    }

    async fn get_eventual(&self, key: impl AsRef<[u8]> + Send) -> ClientApiResult<Option<Bytes>> {
        self.get_with(key.as_ref(), Consistency::Eventual).await
    }

    async fn scan_prefix(&self, prefix: impl AsRef<[u8]> + Send) -> ClientApiResult<ScanResult> {
        let scan = Scan::new(KeyRange::prefix(prefix));
        // The trait calls the sequence of the view its revision.
        let (revision, rows) = self.0.scan(scan, Consistency::Linearizable).await?;
        let entries = rows.map_ok(Row::into_pair).try_collect().await?;
        Ok(ScanResult { entries, revision })
    }
}
