//! The writes of a store.
//!
//! Most writes build a `Batch` of one step, and commit it. A commit takes these steps:
//!
//! 1. If the batch changes typed tables or drops a namespace, the module `table` checks the key types of the
//!    tables, and adds the writes that record or delete these types.
//! 2. `commit_as_it_is` waits if the caller itself holds the lock of an exclusive transaction.
//! 3. It passes the batch to the store's `Keyspace`, with its plain range deletes cut around the tables.
//!
//! A put to a directory needs no batch, and calls the directory directly.
//!
//! `with_blocking!` repeats its methods for `Store`, and gives each form its own example. In a `Store`, the commit
//! runs on the calling thread.

use std::ops::RangeBounds;

use pentad_core::turns::CallStyle;
use pentad_keyspace::tables::{commit_plain, commit_plain_blocking};
use pentad_keyspace::{Batch, Bytes, Error, ErrorKind, Expiry, KeyRange, Outcome, Result};

use crate::blocking::with_blocking;
use crate::{AsyncStore, AsyncStreamWriter, Store, StreamWriter};

/// A new batch with the steps that `fill` adds.
fn batch_of(fill: impl FnOnce(&mut Batch) -> &mut Batch) -> Batch {
    let mut batch = Batch::new();
    fill(&mut batch);
    batch
}

with_blocking!(
    #[blocking(Store, dropped = "may apply")]
    impl AsyncStore {
        /// Commits a batch: all of it, or nothing.
        ///
        /// # Errors
        ///
        /// A false condition of [`Batch::when`] is no error; look at [`Outcome::applied`].
        ///
        /// - [`ErrorKind::ConditionFailed`] if a condition of [`Batch::ensure`] does not hold.
        /// - [`ErrorKind::InvalidInput`] if a key, a value or the batch is too large, a step is
        ///   contradictory, or an increment overflows.
        /// - [`ErrorKind::KeyNotFound`] if a namespace or the source of a rename does not exist.
        /// - [`ErrorKind::WrongType`] if an incremented value is not a number, or a table has another key
        ///   type.
        /// - [`ErrorKind::LimitExceeded`] if the commit would exceed a limit that the batch or the server
        ///   sets.
        /// - The other errors of [`Self::put`], with the same rule for an unknown outcome.
        #[blocking_example]
        /// store.put("waiting:1", "pack the tea")?;
        ///
        /// let mut batch = pentad_any::Batch::new();
        /// batch.delete("waiting:1").put("done:1", "pack the tea");
        /// store.commit(batch)?;
        /// assert!(!store.contains_key("waiting:1")?);
        /// assert!(store.contains_key("done:1")?);
        #[async_example]
        /// store.put("waiting:1", "pack the tea").await?;
        ///
        /// let mut batch = pentad_any::Batch::new();
        /// batch.delete("waiting:1").put("done:1", "pack the tea");
        /// store.commit(batch).await?;
        /// assert!(!store.contains_key("waiting:1").await?);
        /// assert!(store.contains_key("done:1").await?);
        #[blocking_example]
        /// use pentad_any::{Batch, Expect};
        ///
        /// store.put("seat:1", "free")?;
        /// // A compare-and-swap is a batch with a condition.
        /// let book = |name: &str| {
        ///     let mut batch = Batch::new();
        ///     batch.when("seat:1", Expect::Value("free".into())).put("seat:1", name);
        ///     store.commit(batch)
        /// };
        /// assert!(book("Ada")?.applied);
        /// assert!(!book("Grace")?.applied);
        /// assert_eq!(store.get("seat:1")?.unwrap(), "Ada");
        #[async_example]
        /// use pentad_any::{Batch, Expect};
        ///
        /// store.put("seat:1", "free").await?;
        /// // A compare-and-swap is a batch with a condition.
        /// let book = |name: &str| {
        ///     let mut batch = Batch::new();
        ///     batch.when("seat:1", Expect::Value("free".into())).put("seat:1", name);
        ///     store.commit(batch)
        /// };
        /// assert!(book("Ada").await?.applied);
        /// assert!(!book("Grace").await?.applied);
        /// assert_eq!(store.get("seat:1").await?.unwrap(), "Ada");
        pub async fn commit(&self, batch: Batch) -> Result<Outcome> {
            #[cfg(feature = "tables")]
            let mut batch = batch;
            // The next two futures are boxed, so that they do not enlarge the future of every commit.
            #[cfg(feature = "tables")]
            if batch.drops_namespace() {
                return futures_util::FutureExt::boxed(self.commit_drops(batch)).await;
            }
            #[cfg(feature = "tables")]
            if let Some(writes) = batch.take_table_writes() {
                return futures_util::FutureExt::boxed(self.commit_to_tables(batch, writes)).await;
            }
            self.commit_as_it_is(batch).await
        }

        /// Stores `value` under `key`, and clears the deadline of the key.
        ///
        /// # Errors
        ///
        /// After an error nothing was written, unless [`Error::is_outcome_unknown`] says otherwise.
        ///
        /// - [`ErrorKind::InvalidInput`] if the key or the value is too long; see [`Self::capabilities`].
        /// - [`ErrorKind::KeyNotFound`] if the namespace of this handle was dropped.
        /// - [`ErrorKind::DiskFull`] if the disk is full, or the store has reached its size bound.
        /// - [`ErrorKind::Locked`] if this thread or task holds the lock of an idle [`Self::begin_write`].
        /// - [`ErrorKind::ReadOnly`] or [`ErrorKind::PermissionDenied`] if the handle or its token may not
        ///   write.
        /// - [`ErrorKind::Closed`] if the store was closed, or another writer has taken it over.
        /// - [`ErrorKind::Io`] if a write or a sync of the disk has failed.
        /// - [`ErrorKind::Unavailable`] if a cluster or a bucket does not answer in time.
        #[blocking_example]
        /// store.put("tea", "green")?;
        /// store.put(7_u64.to_be_bytes(), b"keys and values are any bytes")?;
        /// assert_eq!(store.get("tea")?.unwrap(), "green");
        #[async_example]
        /// store.put("tea", "green").await?;
        /// store.put(7_u64.to_be_bytes(), b"keys and values are any bytes").await?;
        /// assert_eq!(store.get("tea").await?.unwrap(), "green");
        pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Outcome> {
            self.put_expiring(key, value, Expiry::Never).await
        }
        blocking {
            self.put_expiring(key, value, Expiry::Never)
        }

        /// Stores `value` under `key` until it expires. [`Expiry::Keep`] keeps the deadline of the key.
        #[blocking_example]
        /// use std::time::{Duration, SystemTime};
        ///
        /// let hour = Duration::from_secs(3600);
        /// store.put_expiring("session:ada", "cart 17", hour)?; // a time to live
        /// store.put_expiring("session:bob", "cart 18", SystemTime::now() - hour)?; // a deadline
        /// assert!(store.contains_key("session:ada")?);
        /// assert!(!store.contains_key("session:bob")?);
        #[async_example]
        /// use std::time::{Duration, SystemTime};
        ///
        /// let hour = Duration::from_secs(3600);
        /// store.put_expiring("session:ada", "cart 17", hour).await?; // a time to live
        /// store.put_expiring("session:bob", "cart 18", SystemTime::now() - hour).await?; // a deadline
        /// assert!(store.contains_key("session:ada").await?);
        /// assert!(!store.contains_key("session:bob").await?);
        #[inline]
        pub async fn put_expiring(
            &self,
            key: impl AsRef<[u8]>,
            value: impl AsRef<[u8]>,
            expiry: impl Into<Expiry>,
        ) -> Result<Outcome> {
            #[cfg(feature = "directory")]
            if let Some(directory) = &self.directory {
                // These are the steps of `commit_as_it_is`, without the cost of a batch.
                let namespaces = || vec![self.keyspace().name().to_owned()];
                self.shared.holders.wait_for_own(self.call_style, namespaces).await?;
                if self.call_style == CallStyle::Async {
                    let commit = directory.put(key.as_ref(), value.as_ref(), expiry.into());
                    return commit.await;
                }
                return directory.put_blocking(key.as_ref(), value.as_ref(), expiry.into());
            }
            self.commit_as_it_is(batch_of(|batch| batch.put_expiring(key, value, expiry))).await
        }
        blocking {
            // Without an exclusive transaction there is nothing to wait for, so the put needs no future.
            #[cfg(feature = "directory")]
            if let Some(directory) = &self.0.directory
                && self.0.shared.holders.is_empty()
            {
                return directory.put_blocking(key.as_ref(), value.as_ref(), expiry.into());
            }
            self.wait_for_put(key.as_ref(), value.as_ref(), expiry.into())
        }

        /// Deletes `key` if it exists.
        #[blocking_example]
        /// store.put("tea", "green")?;
        /// store.delete("tea")?;
        /// assert!(store.get("tea")?.is_none());
        /// store.delete("tea")?; // a missing key is not an error
        #[async_example]
        /// store.put("tea", "green").await?;
        /// store.delete("tea").await?;
        /// assert!(store.get("tea").await?.is_none());
        /// store.delete("tea").await?; // a missing key is not an error
        pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Outcome> {
            self.commit(batch_of(|batch| batch.delete(key))).await
        }

        /// Stores `value` under `key`, and returns the previous value.
        #[blocking_example]
        /// assert!(store.replace("tea", "green")?.is_none());
        /// assert_eq!(store.replace("tea", "black")?.unwrap(), "green");
        #[async_example]
        /// assert!(store.replace("tea", "green").await?.is_none());
        /// assert_eq!(store.replace("tea", "black").await?.unwrap(), "green");
        pub async fn replace(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            let batch = batch_of(|batch| batch.put(key, value).with_previous());
            // `previous` has one item for the one write, and that item is `None` if the key was missing.
            Ok(self.commit(batch).await?.previous.pop().flatten())
        }

        /// Deletes `key`, and returns its value.
        #[blocking_example]
        /// store.put("code:ada", "4711")?;
        /// assert_eq!(store.take("code:ada")?.unwrap(), "4711");
        /// assert!(store.take("code:ada")?.is_none());
        #[async_example]
        /// store.put("code:ada", "4711").await?;
        /// assert_eq!(store.take("code:ada").await?.unwrap(), "4711");
        /// assert!(store.take("code:ada").await?.is_none());
        pub async fn take(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            let batch = batch_of(|batch| batch.delete(key).with_previous());
            Ok(self.commit(batch).await?.previous.pop().flatten())
        }

        /// Adds `delta` to the decimal number at `key`, and returns the sum. The key keeps its deadline.
        ///
        /// # Errors
        ///
        /// - [`ErrorKind::WrongType`] if the value is not a number.
        /// - [`ErrorKind::InvalidInput`] if the sum is no `i64`. The number stays as it is.
        /// - The errors of [`Self::put`].
        #[blocking_example]
        /// assert_eq!(store.increment("stock", 5)?, 5); // a missing key counts as 0
        /// assert_eq!(store.increment("stock", -2)?, 3);
        /// assert_eq!(store.get("stock")?.unwrap(), "3");
        #[async_example]
        /// assert_eq!(store.increment("stock", 5).await?, 5); // a missing key counts as 0
        /// assert_eq!(store.increment("stock", -2).await?, 3);
        /// assert_eq!(store.get("stock").await?.unwrap(), "3");
        pub async fn increment(&self, key: impl AsRef<[u8]>, delta: i64) -> Result<i64> {
            self.increment_expiring(key, delta, Expiry::Never).await
        }

        /// Like [`Self::increment`]. If the key is missing, the new counter gets `expiry` in the same commit.
        #[blocking_example]
        /// let hour = std::time::Duration::from_secs(3600);
        /// // The count starts again an hour after the first request.
        /// let requests = store.increment_expiring("requests:ada", 1, hour)?;
        /// assert!(requests <= 100, "too many requests");
        #[async_example]
        /// let hour = std::time::Duration::from_secs(3600);
        /// // The count starts again an hour after the first request.
        /// let requests = store.increment_expiring("requests:ada", 1, hour).await?;
        /// assert!(requests <= 100, "too many requests");
        pub async fn increment_expiring(
            &self,
            key: impl AsRef<[u8]>,
            delta: i64,
            expiry: impl Into<Expiry>,
        ) -> Result<i64> {
            let batch = batch_of(|batch| batch.increment_expiring(key, delta, expiry));
            let sum = self.commit(batch).await?.counter;
            sum.ok_or_else(|| Error::new(ErrorKind::Other, "an increment was acknowledged without a result"))
        }

        /// Changes the deadline of `key`, and returns whether the key exists.
        #[blocking_example]
        /// store.put("session:ada", "cart 17")?;
        /// assert!(store.set_expiry("session:ada", std::time::Duration::from_secs(3600))?);
        /// assert!(store.entry_info("session:ada")?.unwrap().expires_at().is_some());
        ///
        /// store.set_expiry("session:ada", pentad_any::Expiry::Never)?;
        /// assert!(store.entry_info("session:ada")?.unwrap().expires_at().is_none());
        #[async_example]
        /// store.put("session:ada", "cart 17").await?;
        /// assert!(store.set_expiry("session:ada", std::time::Duration::from_secs(3600)).await?);
        /// assert!(store.entry_info("session:ada").await?.unwrap().expires_at().is_some());
        ///
        /// store.set_expiry("session:ada", pentad_any::Expiry::Never).await?;
        /// assert!(store.entry_info("session:ada").await?.unwrap().expires_at().is_none());
        pub async fn set_expiry(&self, key: impl AsRef<[u8]>, expiry: impl Into<Expiry>) -> Result<bool> {
            let batch = batch_of(|batch| batch.set_expiry(key, expiry));
            Ok(self.commit(batch).await?.renewed > 0)
        }

        /// Deletes the keys in `bounds`, and returns their number. The rows of typed tables stay.
        #[blocking_example]
        /// for key in ["a", "b", "c"] {
        ///     store.put(key, "")?;
        /// }
        /// assert_eq!(store.delete_range("a".."c")?, 2);
        /// assert!(store.contains_key("c")?);
        #[async_example]
        /// for key in ["a", "b", "c"] {
        ///     store.put(key, "").await?;
        /// }
        /// assert_eq!(store.delete_range("a".."c").await?, 2);
        /// assert!(store.contains_key("c").await?);
        pub async fn delete_range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
            let batch = batch_of(|batch| batch.delete_range(KeyRange::new(bounds)));
            Ok(self.commit(batch).await?.deleted)
        }

        /// Deletes the keys that start with `prefix`, and returns their number. The rows of typed tables stay.
        #[blocking_example]
        /// store.put("user:1", "Ada")?;
        /// store.put("user:2", "Grace")?;
        /// store.put("tea", "green")?;
        /// assert_eq!(store.delete_prefix("user:")?, 2);
        #[async_example]
        /// store.put("user:1", "Ada").await?;
        /// store.put("user:2", "Grace").await?;
        /// store.put("tea", "green").await?;
        /// assert_eq!(store.delete_prefix("user:").await?, 2);
        pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64> {
            self.delete_range(KeyRange::prefix(prefix)).await
        }

        /// Drops a namespace with its contents, and returns whether it existed. Older snapshots keep its
        /// keys, and its watches and handles fail. If you create the namespace again, take a new handle: only
        /// the handles of a cluster follow the name.
        #[blocking_example]
        /// store.open_namespace("drafts")?.put("letter", "Dear Ada")?;
        /// assert!(store.drop_namespace("drafts")?);
        /// assert!(store.open_existing_namespace("drafts")?.is_none());
        #[async_example]
        /// store.open_namespace("drafts").await?.put("letter", "Dear Ada").await?;
        /// assert!(store.drop_namespace("drafts").await?);
        /// assert!(store.open_existing_namespace("drafts").await?.is_none());
        pub async fn drop_namespace(&self, name: &str) -> Result<bool> {
            self.refuse_nesting(name)?;
            let batch = batch_of(|batch| batch.drop_namespace(name));
            Ok(self.commit(batch).await?.deleted > 0)
        }

        /// Makes all commits of [`Durability::Deferred`](crate::Durability) durable.
        #[blocking_example]
        /// # let path = directory.path().join("data.pentad");
        /// use pentad_any::{Durability, Options, Store};
        ///
        /// let store = Store::open_with(&path, &Options::new().durability(Durability::Deferred))?;
        /// store.put("tea", "green")?; // visible at once, but a power cut can lose it
        /// assert!(store.contains_key("tea")?);
        /// store.sync()?; // now it is on the disk
        #[async_example]
        /// # let path = directory.path().join("data.pentad");
        /// use pentad_any::{AsyncStore, Durability, Options};
        ///
        /// let store = AsyncStore::open_with(&path, &Options::new().durability(Durability::Deferred)).await?;
        /// store.put("tea", "green").await?; // visible at once, but a power cut can lose it
        /// assert!(store.contains_key("tea").await?);
        /// store.sync().await?; // now it is on the disk
        pub async fn sync(&self) -> Result<()> {
            self.keyspace().sync().await
        }

        /// Drops the commits before `before` from the batch log, and returns their number. The batch log is
        /// the part of the log that the store retains for watches.
        pub async fn prune(&self, before: u64) -> Result<u64> {
            self.keyspace().prune(before).await
        }
    }
);

impl AsyncStore {
    /// Commits `batch` without the checks and definitions of typed tables.
    pub(crate) async fn commit_as_it_is(&self, batch: Batch) -> Result<Outcome> {
        let keyspace = self.keyspace();
        let namespaces =
            || batch.written_keys(keyspace.name()).namespaces().map(|(name, _)| name.to_owned()).collect();
        // If the caller has an open `begin_write` on these namespaces, the commit would wait for ever. This
        // wait happens before the commit is queued, and fails if that transaction stays idle.
        self.shared.holders.wait_for_own(self.call_style, namespaces).await?;
        if self.call_style == CallStyle::Async {
            return commit_plain(&**keyspace, batch).await;
        }
        commit_plain_blocking(&**keyspace, batch)
    }

    /// A writer for a value of any length. [`Batch::put_content`] then puts the finished value. Dropping the
    /// future has no effect.
    pub async fn stream(&self) -> Result<AsyncStreamWriter> {
        self.keyspace().upload().map(AsyncStreamWriter::new)
    }
}

impl Store {
    /// A put by means of its future. It is not inlined, because the future takes kilobytes of the stack.
    #[inline(never)]
    fn wait_for_put(&self, key: &[u8], value: &[u8], expiry: Expiry) -> Result<Outcome> {
        pentad_keyspace::wait(self.0.put_expiring(key, value, expiry))
    }

    /// A writer for a value of any length. [`Batch::put_content`] or
    /// [`Transaction::put_content`](crate::Transaction::put_content) then puts the finished value. Up to 1
    /// MiB, this costs about as much as a [`Store::put`].
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// use pentad_any::{Batch, Expiry};
    ///
    /// let mut writer = store.stream()?;
    /// std::io::copy(&mut &b"a long film"[..], &mut writer)?;
    /// let mut batch = Batch::new();
    /// batch.put_content("video:1", writer.finish()?, Expiry::Never);
    /// store.commit(batch)?;
    ///
    /// let reader = store.reader("video:1")?.unwrap();
    /// assert_eq!(std::io::read_to_string(reader)?, "a long film");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stream(&self) -> Result<StreamWriter> {
        self.keyspace().upload().map(|upload| StreamWriter(Ok(upload)))
    }
}
