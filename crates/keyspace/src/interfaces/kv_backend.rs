//! Implements `KvBackend`, a key-value interface with string keys, for `Interfaces`.
//!
//! Each method becomes one linearizable read or one commit of the keyspace.
//!
//! The trait has limits of its own, which come from the `Capabilities` of the keyspace. `check_kv` checks a
//! key and a value before the call. The limit on the number of keys travels with each commit as `keys_max`,
//! and the store enforces it.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_traits::{KvBackend, KvError};

use super::Interfaces;
use crate::batch::{Batch, Expect, Expiry, Outcome};
use crate::borrowed::{BorrowedBatch, Writes};
use crate::keyspace::Consistency::Linearizable;
use crate::limits::expected_value;
use crate::range::KeyRange;
use crate::view::{Lookup, Scan};

impl Interfaces {
    /// Checks a key and a value against the limits of `KvBackend`. A call without a value passes an empty
    /// one.
    fn check_kv(&self, key: &str, value: &[u8]) -> Result<(), KvError> {
        let limits = self.0.capabilities();
        if key.is_empty() || key.len() > limits.key_bytes_max {
            return Err(KvError::InvalidKey);
        }
        if value.len() as u64 > limits.kv_value_bytes_max { Err(KvError::ValueTooLarge) } else { Ok(()) }
    }

    /// Commits writes without conditions, under the limit on the number of keys.
    async fn write_kv(&self, writes: Writes<'_>) -> Result<Outcome, KvError> {
        let keys_max = self.0.capabilities().kv_keys_max;
        Ok(self.0.commit_borrowed(BorrowedBatch { keys_max, ..BorrowedBatch::new(writes) }).await?)
    }

    async fn put_kv(&self, key: &str, value: &[u8], expiry: Expiry) -> Result<(), KvError> {
        self.check_kv(key, value)?;
        self.write_kv(Writes::Put { key: key.as_bytes(), value, expiry }).await.map(drop)
    }

    /// Commits the batch that `fill` builds, under the limit on the number of keys. `key` and `value` are
    /// only checked here; `fill` must add them to the batch.
    async fn commit_kv(
        &self,
        key: &str,
        value: &[u8],
        fill: impl FnOnce(&mut Batch) -> &mut Batch,
    ) -> Result<Outcome, KvError> {
        self.check_kv(key, value)?;
        let mut batch = Batch::new();
        let keys_max = self.0.capabilities().kv_keys_max;
        fill(&mut batch);
        batch.keys_max = keys_max;
        Ok(self.0.commit(batch).await?)
    }
}

#[async_trait]
impl KvBackend for Interfaces {
    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, KvError> {
        self.check_kv(key, &[])?;
        Ok(self.0.get(Lookup::Key(key.as_bytes()), Linearizable).await?.map(Vec::from))
    }

    async fn set(&self, key: &str, value: &[u8]) -> Result<(), KvError> {
        self.put_kv(key, value, Expiry::Never).await
    }

    async fn set_with_ttl(&self, key: &str, value: &[u8], ttl_ns: u64) -> Result<(), KvError> {
        self.put_kv(key, value, Duration::from_nanos(ttl_ns).into()).await
    }

    async fn delete(&self, key: &str) -> Result<bool, KvError> {
        self.check_kv(key, &[])?;
        let outcome = self.write_kv(Writes::Delete(&[key.as_bytes()])).await?;
        Ok(outcome.deleted > 0)
    }

    async fn exists(&self, key: &str) -> Result<bool, KvError> {
        self.check_kv(key, &[])?;
        Ok(self.0.info(Lookup::Key(key.as_bytes()), Linearizable).await?.is_some())
    }

    async fn list_keys(&self, prefix: &str) -> Result<Vec<String>, KvError> {
        let (_sequence, rows) = self.0.scan(Scan::keys(KeyRange::prefix(prefix)), Linearizable).await?;
        // Other interfaces can write keys that this trait cannot name: empty keys, and keys that are not
        // UTF-8. The list leaves them out.
        let string_key = |key: Bytes| String::from_utf8(key.into()).ok().filter(|key| !key.is_empty());
        Ok(rows.try_filter_map(|row| std::future::ready(Ok(string_key(row.key)))).try_collect().await?)
    }

    async fn increment(&self, key: &str, delta: i64) -> Result<i64, KvError> {
        let step_of = |key| crate::Step::SaturatingIncrement { key, delta };
        let counter =
            self.commit_kv(key, &[], |batch| batch.push_keyed(key.as_bytes(), step_of)).await?.counter;
        counter.ok_or_else(|| {
            KvError::Storage(format!("the increment of {key:?} was acknowledged without a result"))
        })
    }

    async fn compare_and_swap(
        &self,
        key: &str,
        expected: Option<&[u8]>,
        new: &[u8],
    ) -> Result<bool, KvError> {
        let expect = match expected {
            Some(value) => Expect::Value(expected_value(value).map_err(|_| KvError::ValueTooLarge)?),
            None => Expect::Absent,
        };
        let outcome = self.commit_kv(key, new, |batch| batch.when(key, expect).put(key, new)).await?;
        Ok(outcome.applied)
    }
}
