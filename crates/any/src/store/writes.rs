//! The writes of a store.

use std::ops::RangeBounds;
use std::sync::Arc;

use pentad_keyspace::{Batch, Bytes, Error, ErrorKind, Expiry, KeyRange, Outcome, Result};

use crate::blocking::{unblock, with_blocking};
use crate::{AsyncStore, AsyncStreamWriter, Store, StreamWriter};

fn batch_of(fill: impl FnOnce(&mut Batch) -> &mut Batch) -> Batch {
    let mut batch = Batch::new();
    fill(&mut batch);
    batch
}

with_blocking!(
    #[blocking(Store, dropped = "may apply")]
    impl AsyncStore {
        /// Commits a batch: all of it, or nothing.
        pub async fn commit(&self, batch: Batch) -> Result<Outcome> {
            #[cfg(feature = "tables")]
            let mut batch = batch;
            #[cfg(feature = "tables")]
            if let Some(writes) = batch.take_table_writes() {
                // Boxed, so that other commits do not move a large future.
                return futures_util::FutureExt::boxed(self.commit_to_tables(batch, writes)).await;
            }
            self.commit_as_it_is(batch).await
        }

        /// Stores `value` under `key`, and clears the deadline of the key.
        pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Outcome> {
            self.put_expiring(key, value, Expiry::Never).await
        }

        /// Stores `value` under `key` until it expires.
        pub async fn put_expiring(
            &self,
            key: impl AsRef<[u8]>,
            value: impl AsRef<[u8]>,
            expiry: impl Into<Expiry>,
        ) -> Result<Outcome> {
            #[cfg(feature = "directory")]
            if let Some(directory) = super::directory(&**self.keyspace()) {
                if !self.may_block {
                    let commit = directory.put(key.as_ref(), value.as_ref(), expiry.into());
                    return commit.await;
                }
                self.shared.holders.refuse_own()?;
                return directory.put_blocking(key.as_ref(), value.as_ref(), expiry.into());
            }
            self.commit_as_it_is(batch_of(|batch| batch.put_expiring(key, value, expiry))).await
        }

        /// Deletes `key` if it exists.
        pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Outcome> {
            self.commit(batch_of(|batch| batch.delete(key))).await
        }

        /// Stores `value` under `key`, and returns the previous value.
        pub async fn replace(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            let batch = batch_of(|batch| batch.put(key, value).with_previous());
            Ok(self.commit(batch).await?.previous.pop().flatten())
        }

        /// Deletes `key`, and returns its value.
        pub async fn take(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            let batch = batch_of(|batch| batch.delete(key).with_previous());
            Ok(self.commit(batch).await?.previous.pop().flatten())
        }

        /// Adds `delta` to the decimal number at `key`, and returns the sum; see [`Batch::increment`].
        pub async fn increment(&self, key: impl AsRef<[u8]>, delta: i64) -> Result<i64> {
            let sum = self.commit(batch_of(|batch| batch.increment(key, delta))).await?.counter;
            sum.ok_or_else(|| Error::new(ErrorKind::Other, "an increment was acknowledged without a result"))
        }

        /// Changes the deadline of `key`, and returns whether the key exists.
        pub async fn set_expiry(&self, key: impl AsRef<[u8]>, expiry: impl Into<Expiry>) -> Result<bool> {
            Ok(self.commit(batch_of(|batch| batch.set_expiry(key, expiry))).await?.renewed > 0)
        }

        /// Deletes the keys in `bounds`, and returns their number.
        pub async fn delete_range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
            Ok(self.commit(batch_of(|batch| batch.delete_range(KeyRange::new(bounds)))).await?.deleted)
        }

        /// Deletes the keys that start with `prefix`, and returns their number.
        pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64> {
            self.delete_range(KeyRange::prefix(prefix)).await
        }

        /// Drops a namespace with its contents, and returns whether it existed. Older snapshots keep its keys, and
        /// its watches and handles fail. If you create the namespace again, take a new handle: only the handles of a cluster
        /// follow the name.
        pub async fn drop_namespace(&self, name: &str) -> Result<bool> {
            Ok(self.commit(batch_of(|batch| batch.drop_namespace(name))).await?.deleted > 0)
        }

        /// Makes all commits of [`Durability::Deferred`](crate::Durability) durable.
        pub async fn sync(&self) -> Result<()> {
            self.keyspace().sync().await
        }

        /// Drops the commits before `before` from the batch log, and returns their number.
        pub async fn prune(&self, before: u64) -> Result<u64> {
            self.keyspace().prune(before).await
        }
    }
);

impl AsyncStore {
    pub(crate) async fn commit_as_it_is(&self, batch: Batch) -> Result<Outcome> {
        let keyspace = self.keyspace();
        if !self.may_block {
            return keyspace.commit(batch).await;
        }
        self.shared.holders.refuse_own()?;
        keyspace.commit_blocking(batch)
    }

    /// A writer for a value of any length. [`Batch::put_content`] then puts the finished value. Dropping the future
    /// has no effect.
    pub async fn stream(&self) -> Result<AsyncStreamWriter> {
        let keyspace = Arc::clone(self.keyspace());
        unblock(move || keyspace.upload().map(AsyncStreamWriter::new)).await
    }
}

impl Store {
    /// A writer for a value of any length. [`Batch::put_content`] then puts the finished value.
    pub fn stream(&self) -> Result<StreamWriter> {
        self.keyspace().upload().map(|upload| StreamWriter(Ok(upload)))
    }
}
