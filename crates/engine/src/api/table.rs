//! The handles of a typed table in a store, a snapshot, a transaction or a batch.
//!
//! Each handle pairs a `TableDefinition` with a *target*, the object on which `table` was called. Every
//! method works alike: the definition encodes the key and the value as bytes, the target does the read or the
//! write, and the definition decodes the result. Opening a table touches no data. A key with -0.0 may also have an *old
//! row*, which a get prefers and a write deletes (`FloatKeys`).
//!
//! | handle | target | reads | writes |
//! | --- | --- | --- | --- |
//! | `Table` | `Store` | from the macro `reading!` | its own, each a commit |
//! | `SnapshotTable` | `Snapshot` | from the macro `reading!` | none |
//! | `TransactionTable` | `Transaction` | its own, which need `&mut self` | from the macro `writing!` |
//! | `BatchTable` | `Batch` | none | from the macro `writing!` |

use std::borrow::Borrow;
use std::ops::RangeBounds;

use bytes::Bytes;
use pentad_core::tables::{TableDefinition, TableKey};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::api::store::Store;
use crate::api::transaction::Rows;
use crate::api::transaction::Transaction;
use crate::error::Result;
use crate::read::range::Range;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Batch, Expiry, Outcome};

/// A table in a store; see [`TableDefinition`]. Each write is a commit of its own.
#[derive(Clone, Debug)]
pub struct Table<'a, K, V> {
    target: &'a Store,
    definition: TableDefinition<K, V>,
}

/// A table in a snapshot; see [`TableDefinition`].
#[derive(Clone, Debug)]
pub struct SnapshotTable<'a, K, V> {
    target: &'a Snapshot,
    definition: TableDefinition<K, V>,
}

/// A table in a transaction; see [`TableDefinition`]. Its writes are committed with the transaction.
#[derive(Debug)]
pub struct TransactionTable<'a, K, V> {
    target: &'a mut Transaction,
    definition: TableDefinition<K, V>,
}

/// A table in a batch, for writing; see [`TableDefinition`].
#[derive(Debug)]
pub struct BatchTable<'a, K, V> {
    target: &'a mut Batch,
    definition: TableDefinition<K, V>,
}

/// # Tables
impl Store {
    /// Opens a table.
    ///
    /// The engine keeps no list of tables, and its ranges see every key, also the rows. The ranges of
    /// `pentad-any` spare the tables that were written through that crate.
    ///
    /// ```
    /// use pentad_engine::{Error, Store, TableDefinition};
    ///
    /// const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
    /// const ORDERS: TableDefinition<(&str, u32), Vec<String>> = TableDefinition::new("orders"); // by customer and number
    ///
    /// fn main() -> Result<(), Error> {
    ///     let store = Store::in_memory()?;
    ///     store.table(STOCK).put("tea", 3)?;
    ///
    ///     store.transact(|transaction| {
    ///         let mut stock = transaction.table(STOCK);
    ///         let left = stock.get("tea")?.unwrap_or(0) - 1;
    ///         stock.put("tea", left)?;
    ///         transaction.table(ORDERS).put(("ada", 1), vec!["tea".to_owned()])?;
    ///         Ok(())
    ///     })?;
    ///
    ///     assert_eq!(store.table(STOCK).get("tea")?, Some(2));
    ///     for row in store.table(ORDERS).prefix("ada") {
    ///         let ((customer, number), items) = row?;
    ///         assert_eq!((customer.as_str(), number, items.len()), ("ada", 1, 1));
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn table<K: TableKey, V>(&self, definition: TableDefinition<K, V>) -> Table<'_, K, V> {
        Table { target: self, definition }
    }
}

impl Snapshot {
    /// Opens a table.
    pub fn table<K: TableKey, V>(&self, definition: TableDefinition<K, V>) -> SnapshotTable<'_, K, V> {
        SnapshotTable { target: self, definition }
    }
}

impl Transaction {
    /// Opens a table.
    pub fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> TransactionTable<'_, K, V> {
        TransactionTable { target: self, definition }
    }
}

impl Batch {
    /// Opens a table for writing.
    pub fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> BatchTable<'_, K, V> {
        BatchTable { target: self, definition }
    }
}

/// The read methods that stores and snapshots have in common.
macro_rules! reading {
    ($table:ident) => {
        impl<K: TableKey, V: DeserializeOwned> $table<'_, K, V> {
            /// The value of `key`; `None` if the key is absent or expired.
            ///
            /// # Errors
            ///
            /// As [`Store::get`], and [`ErrorKind::WrongType`](crate::ErrorKind::WrongType) when the value
            /// cannot be decoded as this type.
            pub fn get(&self, key: K::Given<'_>) -> Result<Option<V>> {
                if let Some(old_key) = self.definition.old_key(&key)
                    && let Some(value) = self.target.get(&old_key)?
                {
                    return self.definition.read_value(&old_key, &value).map(Some);
                }
                let key = self.definition.key(&key);
                let value = self.target.get(&key)?;
                value.map(|value| self.definition.read_value(&key, &value)).transpose()
            }

            /// All rows in key order, from either end.
            pub fn iter(&self) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                self.decode_rows(self.target.range(self.definition.all()))
            }

            /// The rows with keys in `bounds`, in key order, from either end.
            pub fn range<'k>(
                &self,
                bounds: impl RangeBounds<K::Given<'k>>,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
                self.decode_rows(self.target.range(self.definition.range(&bounds)))
            }

            /// The rows whose keys begin with `head`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(&self, head: K::Head<'_>) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
                self.decode_rows(self.target.range(self.definition.prefix(&head)))
            }

            fn decode_rows(
                &self,
                rows: Range,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                let definition = self.definition;
                rows.map(move |row| row.and_then(|(key, value)| definition.read_row(&key, &value)))
            }
        }
    };
}

reading!(Table);
reading!(SnapshotTable);

impl<K: TableKey, V: Serialize> Table<'_, K, V> {
    /// Stores `value` under `key`; see [`Store::put`].
    ///
    /// # Errors
    ///
    /// As [`Store::commit`], and [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) when the value
    /// cannot be encoded.
    pub fn put(&self, key: K::Given<'_>, value: impl Borrow<V>) -> Result<Outcome> {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores `value` under `key` until `expiry`; see [`Store::put_expiring`].
    ///
    /// # Errors
    ///
    /// As [`Table::put`].
    pub fn put_expiring(
        &self,
        key: K::Given<'_>,
        value: impl Borrow<V>,
        expiry: impl Into<Expiry>,
    ) -> Result<Outcome> {
        if self.definition.old_key(&key).is_some() {
            let mut batch = Batch::new();
            batch.table(self.definition).put_expiring(key, value, expiry)?;
            return self.target.commit(batch);
        }
        let (key, value) = self.definition.row(&key, value.borrow())?;
        self.target.put_expiring(key, value, expiry)
    }
}

impl<K: TableKey, V> Table<'_, K, V> {
    /// Deletes the row of `key`, if it exists; see [`Store::delete`].
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn delete(&self, key: K::Given<'_>) -> Result<Outcome> {
        if self.definition.old_key(&key).is_some() {
            let mut batch = Batch::new();
            batch.table(self.definition).delete(key);
            return self.target.commit(batch);
        }
        self.target.delete(self.definition.key(&key))
    }
}

impl<K: TableKey, V: DeserializeOwned> TransactionTable<'_, K, V> {
    /// The value of `key`; see [`Transaction::get`].
    ///
    /// # Errors
    ///
    /// As [`Table::get`].
    pub fn get(&mut self, key: K::Given<'_>) -> Result<Option<V>> {
        let key = self.stored_key(&key)?;
        let value = self.target.get(&key)?;
        self.decode_value(&key, value)
    }

    /// The key of the old row with a -0.0 in its key, if there is one, or else the usual key.
    fn stored_key(&mut self, key: &K::Given<'_>) -> Result<Vec<u8>> {
        match self.definition.old_key(key) {
            Some(old_key) if self.target.get(&old_key)?.is_some() => Ok(old_key),
            _ => Ok(self.definition.key(key)),
        }
    }

    /// The values of `keys`, in their order; see [`Transaction::get_many`].
    ///
    /// # Errors
    ///
    /// As [`Table::get`].
    pub fn get_many(&mut self, keys: &[K::Given<'_>]) -> Result<Vec<Option<V>>> {
        let keys = keys.iter().map(|key| self.stored_key(key)).collect::<Result<Vec<_>>>()?;
        let values = self.target.get_many(&keys)?;
        keys.iter().zip(values).map(|(key, value)| self.decode_value(key, value)).collect()
    }

    /// The first row; see [`Transaction::first`].
    ///
    /// # Errors
    ///
    /// As [`Table::get`].
    pub fn first(&mut self) -> Result<Option<(K::Read, V)>> {
        let row = self.target.first(self.definition.start())?;
        row.map(self.row_decoder()).transpose()
    }

    /// The last row; see [`Transaction::last`].
    ///
    /// # Errors
    ///
    /// As [`Table::get`].
    pub fn last(&mut self) -> Result<Option<(K::Read, V)>> {
        let row = self.target.last(self.definition.start())?;
        row.map(self.row_decoder()).transpose()
    }

    /// Deletes and returns the first row; see [`Transaction::pop_first`].
    ///
    /// # Errors
    ///
    /// As [`Table::get`].
    pub fn pop_first(&mut self) -> Result<Option<(K::Read, V)>> {
        let row = self.target.pop_first(self.definition.start())?;
        row.map(self.row_decoder()).transpose()
    }

    /// Deletes and returns the last row; see [`Transaction::pop_last`].
    ///
    /// # Errors
    ///
    /// As [`Table::get`].
    pub fn pop_last(&mut self) -> Result<Option<(K::Read, V)>> {
        let row = self.target.pop_last(self.definition.start())?;
        row.map(self.row_decoder()).transpose()
    }

    /// All rows in key order, from either end; see [`Transaction::range`].
    pub fn iter(&mut self) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
        let rows = self.target.range(self.definition.all());
        self.decode_rows(rows)
    }

    /// The rows with keys in `bounds`, in key order; see [`Transaction::range`].
    pub fn range<'k>(
        &mut self,
        bounds: impl RangeBounds<K::Given<'k>>,
    ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
        let rows = self.target.range(self.definition.range(&bounds));
        self.decode_rows(rows)
    }

    /// The rows whose keys begin with `head`; see [`Table::prefix`].
    pub fn prefix(&mut self, head: K::Head<'_>) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
        let rows = self.target.range(self.definition.prefix(&head));
        self.decode_rows(rows)
    }

    fn decode_rows(&self, rows: Rows) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
        let decode = self.row_decoder();
        rows.map(move |row| decode(row?))
    }

    /// A function that decodes a stored row. It has its own copy of the definition, so an iterator that uses
    /// the function does not borrow the table.
    fn row_decoder(&self) -> impl Fn((Bytes, Bytes)) -> Result<(K::Read, V)> + use<K, V> {
        let definition = self.definition;
        move |(key, value)| definition.read_row(&key, &value)
    }

    fn decode_value(&self, key: &[u8], value: Option<Bytes>) -> Result<Option<V>> {
        value.map(|value| self.definition.read_value(key, &value)).transpose()
    }
}

/// The write methods that transactions and batches have in common.
macro_rules! writing {
    ($table:ident) => {
        impl<K: TableKey, V: Serialize> $table<'_, K, V> {
            /// Stores `value` under `key` with the commit.
            ///
            /// # Errors
            ///
            /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) when the value cannot be encoded.
            pub fn put(&mut self, key: K::Given<'_>, value: impl Borrow<V>) -> Result<&mut Self> {
                self.put_expiring(key, value, Expiry::Never)
            }

            /// Stores `value` under `key` with the commit, until `expiry`.
            ///
            /// # Errors
            ///
            /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) when the value cannot be encoded.
            pub fn put_expiring(
                &mut self,
                key: K::Given<'_>,
                value: impl Borrow<V>,
                expiry: impl Into<Expiry>,
            ) -> Result<&mut Self> {
                let (stored_key, value) = self.definition.row(&key, value.borrow())?;
                self.delete_old_row(&key);
                self.target.put_expiring(stored_key, value, expiry);
                Ok(self)
            }
        }

        impl<K: TableKey, V> $table<'_, K, V> {
            /// Deletes the row of `key`, if it exists, with the commit.
            pub fn delete(&mut self, key: K::Given<'_>) -> &mut Self {
                self.delete_old_row(&key);
                self.target.delete(self.definition.key(&key));
                self
            }

            fn delete_old_row(&mut self, key: &K::Given<'_>) {
                if let Some(old_key) = self.definition.old_key(key) {
                    self.target.delete(old_key);
                }
            }

            /// Deletes the rows with keys in `bounds` with the commit, without reading them.
            pub fn delete_range<'k>(&mut self, bounds: impl RangeBounds<K::Given<'k>>) -> &mut Self {
                self.target.delete_range(self.definition.range(&bounds));
                self
            }

            /// Deletes the rows whose keys begin with `head` with the commit, without reading them.
            pub fn delete_prefix(&mut self, head: K::Head<'_>) -> &mut Self {
                self.target.delete_range(self.definition.prefix(&head));
                self
            }
        }
    };
}

writing!(TransactionTable);
writing!(BatchTable);
