//! Typed tables for every backend. The engine defines their bytes, so both crates read the same rows.

use std::borrow::Borrow;
use std::ops::RangeBounds;

use pentad_engine::{TableDefinition, TableKey};
use pentad_keyspace::{Batch, Bytes, Error, ErrorKind, Expiry, KeyRange, Outcome, Result, Scan};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::transaction::{descending, pair};
use crate::{Snapshot, Store, Transaction};

/// A table in a store, a snapshot, a transaction or a batch.
///
/// ```
/// use pentad_any::TableDefinition;
///
/// const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
///
/// # let dir = tempfile::tempdir()?;
/// # let store = pentad_any::open(dir.path())?;
/// store.table(STOCK).put("tea", 3)?;
/// store.transact(|transaction| {
///     let mut stock = transaction.table(STOCK);
///     let left = stock.get("tea")?.unwrap_or(0) - 1;
///     stock.put("tea", left).map(drop)
/// })?;
/// assert_eq!(store.table(STOCK).get("tea")?, Some(2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Table<P, K, V> {
    place: P,
    definition: TableDefinition<K, V>,
}

impl Store {
    /// A table of the store.
    pub fn table<K: TableKey, V>(&self, definition: TableDefinition<K, V>) -> Table<&Self, K, V> {
        Table { place: self, definition }
    }
}

impl Snapshot {
    /// A table as the snapshot sees it.
    pub fn table<K: TableKey, V>(&self, definition: TableDefinition<K, V>) -> Table<&Self, K, V> {
        Table { place: self, definition }
    }
}

impl Transaction {
    /// A table within the transaction.
    pub fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Self, K, V> {
        Table { place: self, definition }
    }
}

/// Gives a [`Batch`] the method `table`.
pub trait BatchTables {
    /// A table whose writes go into the batch.
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Batch, K, V>;
}

impl BatchTables for Batch {
    fn table<K: TableKey, V>(&mut self, definition: TableDefinition<K, V>) -> Table<&mut Self, K, V> {
        Table { place: self, definition }
    }
}

/// A row cannot be encoded or decoded.
fn unfit(error: pentad_engine::Error) -> Error {
    let is_stored = error.kind() == pentad_engine::ErrorKind::WrongType;
    Error::wrap(if is_stored { ErrorKind::WrongType } else { ErrorKind::InvalidInput }, error)
}

/// The reads. `$this` is the type of `self`.
macro_rules! reading {
    ($place:ty, $this:ty) => {
        impl<K: TableKey, V: DeserializeOwned> Table<$place, K, V> {
            /// The value of `key`. Fails with [`ErrorKind::WrongType`] if it is not of the table's type.
            pub fn get(self: $this, key: K::Given<'_>) -> Result<Option<V>> {
                let key = self.definition.key(&key);
                let value = self.place.get(&key)?;
                value.map(|value| self.definition.read_value(&key, &value).map_err(unfit)).transpose()
            }

            /// All rows, in the order of their keys.
            pub fn iter(self: $this) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                self.rows(KeyRange::new(self.definition.all()))
            }

            /// The rows with keys in `bounds`.
            pub fn range<'k>(
                self: $this,
                bounds: impl RangeBounds<K::Given<'k>>,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
                self.rows(KeyRange::new(self.definition.range(&bounds)))
            }

            /// The rows whose keys begin with `head`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(
                self: $this,
                head: K::Head<'_>,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
                self.rows(KeyRange::new(self.definition.prefix(&head)))
            }

            fn rows(
                self: $this,
                range: KeyRange,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                let definition = self.definition;
                let read =
                    move |(key, value): (Bytes, Bytes)| definition.read_row(&key, &value).map_err(unfit);
                self.place.range(range).map(move |row| row.and_then(read))
            }
        }
    };
}

reading!(&Store, &Self);
reading!(&Snapshot, &Self);
reading!(&mut Transaction, &mut Self);

impl<K: TableKey, V: DeserializeOwned> Table<&mut Transaction, K, V> {
    /// The values of `keys`, in their order.
    pub fn get_many(&mut self, keys: &[K::Given<'_>]) -> Result<Vec<Option<V>>> {
        let keys = Vec::from_iter(keys.iter().map(|key| self.definition.key(key)));
        let values = self.place.get_many(&keys)?.into_iter().zip(&keys);
        let read = |value: Bytes, key| self.definition.read_value(key, &value).map_err(unfit);
        values.map(|(value, key)| value.map(|value| read(value, key)).transpose()).collect()
    }

    /// The first row. The commit depends only on the keys up to that row.
    pub fn first(&mut self) -> Result<Option<(K::Read, V)>> {
        self.end_row(Scan::new, false)
    }

    /// The last row. The commit depends only on the keys from that row on.
    pub fn last(&mut self) -> Result<Option<(K::Read, V)>> {
        self.end_row(descending, false)
    }

    /// The first row, which the commit deletes.
    pub fn pop_first(&mut self) -> Result<Option<(K::Read, V)>> {
        self.end_row(Scan::new, true)
    }

    /// The last row, which the commit deletes.
    pub fn pop_last(&mut self) -> Result<Option<(K::Read, V)>> {
        self.end_row(descending, true)
    }

    fn end_row(&mut self, scan: fn(KeyRange) -> Scan, deletes: bool) -> Result<Option<(K::Read, V)>> {
        let scan = scan(KeyRange::new(self.definition.all()));
        let row = if deletes { pair(self.place.0.pop(scan)) } else { pair(self.place.0.first(scan)) };
        row?.map(|(key, value)| self.definition.read_row(&key, &value).map_err(unfit)).transpose()
    }
}

impl<K: TableKey, V: Serialize> Table<&Store, K, V> {
    /// Stores a row.
    pub fn put(&self, key: K::Given<'_>, value: impl Borrow<V>) -> Result<Outcome> {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores a row until it expires.
    pub fn put_expiring(
        &self,
        key: K::Given<'_>,
        value: impl Borrow<V>,
        expiry: impl Into<Expiry>,
    ) -> Result<Outcome> {
        let (key, value) = self.definition.row(&key, value.borrow()).map_err(unfit)?;
        self.place.put_expiring(key, value, expiry)
    }

    /// Deletes a row if it exists.
    pub fn delete(&self, key: K::Given<'_>) -> Result<Outcome> {
        self.place.delete(self.definition.key(&key))
    }
}

/// The writes that wait for a commit.
macro_rules! writing {
    ($place:ty) => {
        impl<K: TableKey, V: Serialize> Table<&mut $place, K, V> {
            /// Stores a row at the commit.
            pub fn put(&mut self, key: K::Given<'_>, value: impl Borrow<V>) -> Result<&mut Self> {
                self.put_expiring(key, value, Expiry::Never)
            }

            /// The same with a deadline.
            pub fn put_expiring(
                &mut self,
                key: K::Given<'_>,
                value: impl Borrow<V>,
                expiry: impl Into<Expiry>,
            ) -> Result<&mut Self> {
                let (key, value) = self.definition.row(&key, value.borrow()).map_err(unfit)?;
                self.place.put_expiring(key, value, expiry);
                Ok(self)
            }

            /// Deletes a row at the commit, if it exists.
            pub fn delete(&mut self, key: K::Given<'_>) -> &mut Self {
                self.place.delete(self.definition.key(&key));
                self
            }

            /// Deletes the rows that `bounds` have at the commit.
            pub fn delete_range<'k>(&mut self, bounds: impl RangeBounds<K::Given<'k>>) -> &mut Self {
                self.place.delete_range(KeyRange::new(self.definition.range(&bounds)));
                self
            }

            /// The same for the rows whose keys begin with `head`.
            pub fn delete_prefix(&mut self, head: K::Head<'_>) -> &mut Self {
                self.place.delete_range(KeyRange::new(self.definition.prefix(&head)));
                self
            }
        }
    };
}

writing!(Transaction);
writing!(Batch);
