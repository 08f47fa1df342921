//! The gets and ranges of a table.

use std::ops::RangeBounds;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt as _};
use pentad_engine::{TableDefinition, TableKey};
use pentad_keyspace::{Bytes, KeyRange, Result};
use serde::de::DeserializeOwned;

use super::{Table, unfit};
use crate::blocking::with_blocking;
use crate::{AsyncRange, AsyncSnapshot, AsyncStore, AsyncTransaction, Snapshot, Store, Transaction};

/// The rows of a table as a [`Stream`]; see [`AsyncRange`]. A row of the wrong type is an error, and the next
/// rows still follow.
#[derive(Debug)]
#[must_use = "a range reads nothing until it is polled"]
pub struct TableRange<K, V>(AsyncRange, TableDefinition<K, V>);

impl<K: TableKey, V: DeserializeOwned> TableRange<K, V> {
    /// The remaining rows in the opposite order.
    pub fn rev(self) -> Self {
        Self(self.0.rev(), self.1)
    }

    fn into_blocking(self) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
        let Self(rows, definition) = self;
        rows.into_blocking().map(move |row| decode(definition, row?))
    }
}

impl<K: TableKey, V: DeserializeOwned> Stream for TableRange<K, V> {
    type Item = Result<(K::Read, V)>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context).map(|row| row.map(|row| decode(self.1, row?)))
    }
}

pub(super) fn decode<K: TableKey, V: DeserializeOwned>(
    definition: TableDefinition<K, V>,
    (key, value): (Bytes, Bytes),
) -> Result<(K::Read, V)> {
    definition.read_row(&key, &value).map_err(unfit)
}

pub(super) fn decode_value<K: TableKey, V: DeserializeOwned>(
    definition: TableDefinition<K, V>,
    key: &[u8],
    value: Option<Bytes>,
) -> Result<Option<V>> {
    value.map(|value| definition.read_value(key, &value).map_err(unfit)).transpose()
}

macro_rules! reads {
    ($asynchronous:ty, $blocking:ty $(, $mut:tt)?) => {
        with_blocking!(
            #[blocking(Table<&$($mut)? $blocking, K, V>, dropped = "no effect")]
            impl<K: TableKey, V: DeserializeOwned> Table<&$($mut)? $asynchronous, K, V> {
                /// The value of `key`. Fails with [`WrongType`](crate::ErrorKind) if it is not of the table's type.
                pub async fn get(&$($mut)? self, key: K::Given<'_>) -> Result<Option<V>> {
                    let key = self.definition.key(&key);
                    decode_value(self.definition, &key, self.place.get(&key).await?)
                }

                /// The values of `keys`, in their order.
                pub async fn get_many(&$($mut)? self, keys: &[K::Given<'_>]) -> Result<Vec<Option<V>>> {
                    let keys = Vec::from_iter(keys.iter().map(|key| self.definition.key(key)));
                    let values = self.place.get_many(&keys).await?.into_iter().zip(&keys);
                    values.map(|(value, key)| decode_value(self.definition, key, value)).collect()
                }
            }
        );

        impl<K: TableKey, V: DeserializeOwned> Table<&$($mut)? $asynchronous, K, V> {
            /// All rows, in the order of their keys.
            pub fn iter(&$($mut)? self) -> TableRange<K, V> {
                self.range(..)
            }

            /// The rows with keys in `bounds`.
            pub fn range<'k>(&$($mut)? self, bounds: impl RangeBounds<K::Given<'k>>) -> TableRange<K, V> {
                TableRange(self.place.rows(KeyRange::new(self.definition.range(&bounds))), self.definition)
            }

            /// The rows whose keys begin with `head`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(&$($mut)? self, head: K::Head<'_>) -> TableRange<K, V> {
                TableRange(self.place.rows(KeyRange::new(self.definition.prefix(&head))), self.definition)
            }
        }

        impl<K: TableKey, V: DeserializeOwned> Table<&$($mut)? $blocking, K, V> {
            /// All rows, in the order of their keys.
            pub fn iter(&$($mut)? self) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                self.inner().iter().into_blocking()
            }

            /// The rows with keys in `bounds`.
            pub fn range<'k>(
                &$($mut)? self,
                bounds: impl RangeBounds<K::Given<'k>>,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
                self.inner().range(bounds).into_blocking()
            }

            /// The rows whose keys begin with `head`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(
                &$($mut)? self,
                head: K::Head<'_>,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
                self.inner().prefix(head).into_blocking()
            }
        }
    };
}

reads!(AsyncStore, Store);
reads!(AsyncSnapshot, Snapshot);
reads!(AsyncTransaction, Transaction, mut);

with_blocking!(
    #[blocking(Table<&mut Transaction, K, V>, dropped = "no effect")]
    impl<K: TableKey, V: DeserializeOwned> Table<&mut AsyncTransaction, K, V> {
        /// The first row. The commit depends only on the keys up to that row.
        pub async fn first(&mut self) -> Result<Option<(K::Read, V)>> {
            let row = self.place.first(self.definition.start()).await?;
            row.map(|row| decode(self.definition, row)).transpose()
        }

        /// The last row. The commit depends only on the keys from that row on.
        pub async fn last(&mut self) -> Result<Option<(K::Read, V)>> {
            let row = self.place.last(self.definition.start()).await?;
            row.map(|row| decode(self.definition, row)).transpose()
        }

        /// The first row, which the commit deletes.
        pub async fn pop_first(&mut self) -> Result<Option<(K::Read, V)>> {
            let row = self.place.pop_first(self.definition.start()).await?;
            row.map(|row| decode(self.definition, row)).transpose()
        }

        /// The last row, which the commit deletes.
        pub async fn pop_last(&mut self) -> Result<Option<(K::Read, V)>> {
            let row = self.place.pop_last(self.definition.start()).await?;
            row.map(|row| decode(self.definition, row)).transpose()
        }
    }
);
