//! The puts and deletes of a typed table.
//!
//! A `Table` has two fields: `place` is the handle through which it writes, and `layout` converts typed keys
//! and values to bytes. There are two kinds of places:
//!
//! - In a batch or a transaction, a write is only buffered. The macro `buffered_writes!` at the end of the
//!   file implements these calls. Each call also notes its table with `note_table_write`, so that the commit
//!   checks the table's key type. The first put to a table records that type in the store.
//! - In a store, each call commits at once. It builds a batch of one write with the buffered calls. A put
//!   skips the batch if a recent check has accepted its key type.

use std::borrow::Borrow;
use std::ops::{Deref, RangeBounds};

use pentad_core::tables::TableKey;
use pentad_keyspace::tables::WriteKind;
use pentad_keyspace::{Batch, Error, ErrorKind, Expiry, Outcome, Result};
use serde::Serialize;

use super::Table;
use super::layout::TransientKey;
use crate::blocking::with_blocking;
use crate::{AsyncStore, AsyncTransaction, Store, Transaction};

// The writes in a store. `with_blocking!` derives the blocking calls, and gives each form its own example.
with_blocking!(
    #[blocking(Table<&Store, K, V>, dropped = "may apply")]
    impl<K: TableKey, V: Serialize> Table<&AsyncStore, K, V> {
        /// Stores a row, and clears its deadline.
        ///
        /// # Errors
        ///
        /// - [`ErrorKind::InvalidInput`] if the key or the value is too long, the key has a NaN, or the codec
        ///   refuses the value.
        /// - [`ErrorKind::WrongType`] if the table has another key type.
        /// - The other errors of [`Store::put`].
        #[blocking_example]
        /// use pentad_any::TableDefinition;
        ///
        /// #[derive(serde::Serialize, serde::Deserialize)]
        /// struct User {
        ///     name: String,
        /// }
        /// const USERS: TableDefinition<u64, User> = TableDefinition::new("users");
        ///
        /// let users = store.table(USERS);
        /// users.put(1, User { name: "Ada".to_owned() })?;
        /// assert_eq!(users.get(1)?.unwrap().name, "Ada");
        #[async_example]
        /// use pentad_any::TableDefinition;
        ///
        /// #[derive(serde::Serialize, serde::Deserialize)]
        /// struct User {
        ///     name: String,
        /// }
        /// const USERS: TableDefinition<u64, User> = TableDefinition::new("users");
        ///
        /// let users = store.table(USERS);
        /// users.put(1, User { name: "Ada".to_owned() }).await?;
        /// assert_eq!(users.get(1).await?.unwrap().name, "Ada");
        pub async fn put(&self, key: K::Given<'_>, value: impl Borrow<V>) -> Result<Outcome> {
            self.put_expiring(key, value, Expiry::Never).await
        }

        /// Stores a row until it expires. [`Expiry::Keep`] keeps the deadline of the row.
        pub async fn put_expiring(
            &self,
            key: K::Given<'_>,
            value: impl Borrow<V>,
            expiry: impl Into<Expiry>,
        ) -> Result<Outcome> {
            let row = self.layout.row(&key, value.borrow())?;
            let old_key = self.layout.old_key(&key);
            let expiry = expiry.into();
            // The row is encoded, so the call need not keep its arguments while it waits for the commit.
            drop((key, value));
            self.put_row(row, old_key, expiry).await
        }

        /// Changes the deadline of a row, and returns whether the row exists.
        pub async fn set_expiry(&self, key: K::Given<'_>, expiry: impl Into<Expiry>) -> Result<bool> {
            let mut batch = Batch::new();
            self.in_batch(&mut batch).set_expiry(key, expiry);
            Ok(self.place.commit(batch).await?.renewed > 0)
        }

        /// Deletes a row if it exists.
        #[blocking_example]
        /// # const STOCK: pentad_any::TableDefinition<&str, u64> = pentad_any::TableDefinition::new("stock");
        /// # let stock = store.table(STOCK);
        /// stock.put("tea", 3)?;
        /// stock.delete("tea")?;
        /// assert_eq!(stock.get("tea")?, None);
        #[async_example]
        /// # const STOCK: pentad_any::TableDefinition<&str, u64> = pentad_any::TableDefinition::new("stock");
        /// # let stock = store.table(STOCK);
        /// stock.put("tea", 3).await?;
        /// stock.delete("tea").await?;
        /// assert_eq!(stock.get("tea").await?, None);
        pub async fn delete(&self, key: K::Given<'_>) -> Result<Outcome> {
            let mut batch = Batch::new();
            self.in_batch(&mut batch).delete(key);
            self.place.commit(batch).await
        }

        /// Deletes the rows with keys in `bounds`, and returns their number.
        pub async fn delete_range<'k>(&self, bounds: impl RangeBounds<K::Given<'k>>) -> Result<u64> {
            let mut batch = Batch::new();
            self.in_batch(&mut batch).delete_range(bounds);
            Ok(self.place.commit(batch).await?.deleted)
        }

        /// Deletes the rows whose keys begin with `prefix`, and returns their number.
        pub async fn delete_prefix(&self, prefix: K::Head<'_>) -> Result<u64> {
            let mut batch = Batch::new();
            self.in_batch(&mut batch).delete_prefix(prefix);
            Ok(self.place.commit(batch).await?.deleted)
        }
    }
);

impl<K, V> Table<&AsyncStore, K, V> {
    /// Commits an encoded row: its stored key, and the bytes of its value. Deletes the old row at `old_key`.
    async fn put_row(
        &self,
        (key, value): (TransientKey, Vec<u8>),
        old_key: Option<Vec<u8>>,
        expiry: Expiry,
    ) -> Result<Outcome> {
        let stored_key = &key.0;
        if old_key.is_none() && self.place.has_accepted_put(&self.layout.table) {
            // A recent check has accepted the key type, so a plain put will do.
            return self.place.put_expiring(stored_key, value, expiry).await;
        }
        // The commit of this batch checks the key type, and records it if necessary.
        let mut batch = Batch::new();
        batch.note_table_write(&self.layout.table, WriteKind::Put);
        if let Some(old_key) = old_key {
            batch.delete(old_key);
        }
        batch.put_expiring(stored_key, value, expiry);
        // The future of a commit is large. The box keeps it out of the future that every plain put moves.
        Box::pin(self.place.commit(batch)).await
    }

    /// The same table, with `batch` as its place.
    fn in_batch<'b>(&self, batch: &'b mut Batch) -> Table<&'b mut Batch, K, V> {
        Table { place: batch, layout: self.layout.clone() }
    }
}

// The bound on `V` says that it has a borrowed form, `V::Target`, from which a `V` can be made. For `String`,
// that form is `str`.
impl<K: TableKey, V: Serialize + Deref<Target: ToOwned<Owned: Into<V>>>> Table<&AsyncStore, K, V> {
    /// Like `put`, with a borrowed value: a `&str` for a `String`, or a slice for a `Vec` or `Bytes`.
    pub async fn put_ref(&self, key: K::Given<'_>, value: &V::Target) -> Result<Outcome> {
        let row = self.layout.row(&key, &self.layout.owned_value(&key, value)?)?;
        let old_key = self.layout.old_key(&key);
        drop(key);
        self.put_row(row, old_key, Expiry::Never).await
    }
}

impl<K: TableKey, V: Serialize + Deref<Target: ToOwned<Owned: Into<V>>>> Table<&Store, K, V> {
    /// Like `put`, with a borrowed value: a `&str` for a `String`, or a slice for a `Vec` or `Bytes`.
    pub fn put_ref(&self, key: K::Given<'_>, value: &V::Target) -> Result<Outcome> {
        pentad_keyspace::wait(self.inner().put_ref(key, value))
    }
}

/// Implements the writes for a table in a batch or a transaction, which buffers them until its commit.
///
/// `$key_bytes_max` is a closure that takes the place, and returns the store's limit for the length of a key,
/// or `None` if that limit is unknown.
macro_rules! buffered_writes {
    ($place:ty, $key_bytes_max:expr) => {
        impl<K: TableKey, V: Serialize + Deref<Target: ToOwned<Owned: Into<V>>>> Table<&mut $place, K, V> {
            /// Like `put`, with a borrowed value: a `&str` for a `String`, or a slice for a `Vec` or `Bytes`.
            pub fn put_ref(&mut self, key: K::Given<'_>, value: &V::Target) -> Result<&mut Self> {
                let value = self.layout.owned_value(&key, value)?;
                self.put(key, value)
            }
        }

        impl<K: TableKey, V: Serialize> Table<&mut $place, K, V> {
            /// Stores a row at the commit.
            ///
            /// # Errors
            ///
            /// [`ErrorKind::InvalidInput`] if the key or the value is too long, or the codec refuses the
            /// value. The other writes then stay in the batch or the transaction. If the table has another
            /// key type, only the commit fails.
            pub fn put(&mut self, key: K::Given<'_>, value: impl Borrow<V>) -> Result<&mut Self> {
                self.put_expiring(key, value, Expiry::Never)
            }

            /// Stores a row with a deadline at the commit. It refuses the same rows as `put`.
            pub fn put_expiring(
                &mut self,
                key: K::Given<'_>,
                value: impl Borrow<V>,
                expiry: impl Into<Expiry>,
            ) -> Result<&mut Self> {
                // `with_row` encodes the row in reused buffers, and lends the bytes to the closure.
                self.layout.with_row(&key, value.borrow(), |stored_key, stored_value| {
                    if let Some(limit) = $key_bytes_max(self.place) {
                        let checked = self.layout.values.check_length(stored_key, limit);
                        checked.map_err(|error| Error::wrap(ErrorKind::InvalidInput, error))?;
                    }
                    self.place.note_table_write(&self.layout.table, WriteKind::Put);
                    self.place.put_expiring(stored_key, stored_value, expiry);
                    Ok(())
                })?;
                self.delete_old_row(&key);
                Ok(self)
            }

            /// Changes the deadline of a row at the commit, if the row exists.
            pub fn set_expiry(&mut self, key: K::Given<'_>, expiry: impl Into<Expiry>) -> &mut Self {
                self.place.note_table_write(&self.layout.table, WriteKind::NoPut);
                let expiry: Expiry = expiry.into();
                if let Some(old_key) = self.layout.old_key(&key) {
                    self.place.set_expiry(old_key, expiry);
                }
                self.place.set_expiry(self.layout.key(&key), expiry);
                self
            }

            /// Deletes a row at the commit, if it exists.
            pub fn delete(&mut self, key: K::Given<'_>) -> &mut Self {
                self.place.note_table_write(&self.layout.table, WriteKind::NoPut);
                self.delete_old_row(&key);
                self.place.delete(self.layout.key(&key));
                self
            }

            fn delete_old_row(&mut self, key: &K::Given<'_>) {
                if let Some(old_key) = self.layout.old_key(key) {
                    self.place.delete(old_key);
                }
            }

            /// Deletes the rows that `bounds` have at the commit.
            pub fn delete_range<'k>(&mut self, bounds: impl RangeBounds<K::Given<'k>>) -> &mut Self {
                // `deleting` lets a delete of the whole table pass the check with any key type.
                self.place.note_table_write(&self.layout.deleting(&bounds), WriteKind::NoPut);
                self.place.delete_range(self.layout.range(&bounds));
                self
            }

            /// Deletes the rows whose keys begin with `prefix` at the commit.
            pub fn delete_prefix(&mut self, prefix: K::Head<'_>) -> &mut Self {
                self.place.note_table_write(&self.layout.table, WriteKind::NoPut);
                self.place.delete_range(self.layout.prefix_range(&prefix));
                self
            }
        }
    };
}

buffered_writes!(AsyncTransaction, |place: &mut AsyncTransaction| place.shared.key_bytes_max);
buffered_writes!(Transaction, |place: &mut Transaction| place.inner().shared.key_bytes_max);
// A batch does not know its store, so only the limit of the format applies.
buffered_writes!(Batch, |_: &mut Batch| None);
