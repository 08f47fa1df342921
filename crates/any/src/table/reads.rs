//! The gets and ranges of a table.

use std::fmt;
use std::future::poll_fn;
use std::ops::RangeBounds;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use futures_util::Stream;
use pentad_engine::TableKey;
use pentad_keyspace::{KeyRange, Result, wait};
use serde::de::DeserializeOwned;

use super::checks::{Check, passed};
use super::layout::Layout;
use super::{Table, TableValue};
use crate::blocking::with_blocking;
use crate::{
    AsyncRange, AsyncSnapshot, AsyncStore, AsyncTransaction, AsyncTransactionReader, Snapshot, Store,
    Transaction, TransactionReader,
};

/// The rows of a table as a [`Stream`]; see [`AsyncRange`]. A row of the wrong type is an error, and the next
/// rows still follow. If the table has another key type, that error is the only item.
#[derive(Debug)]
#[must_use = "a range reads nothing until it is polled"]
pub struct TableRange<K, V> {
    rows: AsyncRange,
    layout: Layout<K, V>,
    state: State,
}

/// The progress of the check of the key type, which precedes the first row.
enum State {
    Checking(Check),
    Accepted,
    Refused,
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl<K: TableKey, V: DeserializeOwned> TableRange<K, V> {
    /// The remaining rows in the opposite order.
    pub fn rev(self) -> Self {
        Self { rows: self.rows.rev(), ..self }
    }

    fn into_blocking(self) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
        let Self { rows, layout, state } = self;
        let refusal = if let State::Checking(check) = state { wait(check).err() } else { None };
        let rows = refusal.is_none().then(|| BlockingRows { rows: rows.into_blocking().0, layout });
        rows.into_iter().flatten().chain(refusal.map(Err))
    }
}

impl<K: TableKey, V: DeserializeOwned> Stream for TableRange<K, V> {
    type Item = Result<(K::Read, V)>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match &mut self.state {
            State::Checking(check) => {
                let verdict = ready!(check.as_mut().poll(context));
                self.state = if verdict.is_ok() { State::Accepted } else { State::Refused };
                verdict?;
            }
            State::Accepted => {}
            State::Refused => return Poll::Ready(None),
        }
        let Self { rows, layout, .. } = self.get_mut();
        ready!(rows.budget.spend(context));
        let is_back = rows.is_reverse;
        layout.poll_row(rows, is_back, context)
    }
}

struct BlockingRows<K, V> {
    rows: AsyncRange,
    layout: Layout<K, V>,
}

impl<K: TableKey, V: DeserializeOwned> BlockingRows<K, V> {
    #[inline(always)]
    fn next_from(&mut self, is_back: bool) -> Option<Result<(K::Read, V)>> {
        // Most rows are ready, and need no waker.
        match self.layout.poll_row(&mut self.rows, is_back, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(row) => row,
            Poll::Pending => self.wait_for_row(is_back),
        }
    }

    #[cold]
    #[inline(never)]
    fn wait_for_row(&mut self, is_back: bool) -> Option<Result<(K::Read, V)>> {
        wait(poll_fn(|context| self.layout.poll_row(&mut self.rows, is_back, context)))
    }
}

impl<K: TableKey, V: DeserializeOwned> Iterator for BlockingRows<K, V> {
    type Item = Result<(K::Read, V)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.next_from(false)
    }
}

impl<K: TableKey, V: DeserializeOwned> DoubleEndedIterator for BlockingRows<K, V> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_from(true)
    }
}

macro_rules! reads {
    ($asynchronous:ty, $blocking:ty $(, $mut:tt)?) => {
        with_blocking!(
            #[blocking(Table<$blocking, K, V>, dropped = "no effect")]
            impl<K: TableKey, V: TableValue> Table<$asynchronous, K, V> {
                /// Whether `key` has a row. Its value is not read.
                pub async fn contains_key(&$($mut)? self, key: K::Given<'_>) -> Result<bool> {
                    let key = self.layout.key(&key);
                    passed(self.place.check_read(&self.layout.table)).await?;
                    self.place.contains_key(key).await
                }

                /// The number of rows with keys in `bounds`. `count(..)` counts the table. The call passes each
                /// of these keys, but reads no value.
                pub async fn count<'k>(&$($mut)? self, bounds: impl RangeBounds<K::Given<'k>>) -> Result<u64> {
                    let range = self.layout.range(&bounds);
                    passed(self.place.check_read(&self.layout.table)).await?;
                    self.place.count(range).await
                }

                /// The values of `keys`, in their order.
                pub async fn get_many(&$($mut)? self, keys: &[K::Given<'_>]) -> Result<Vec<Option<V>>> {
                    let keys = Vec::from_iter(keys.iter().map(|key| self.layout.key(key)));
                    passed(self.place.check_read(&self.layout.table)).await?;
                    let values = self.place.get_many(&keys).await?.into_iter().zip(&keys);
                    values.map(|(value, key)| self.layout.read_optional(key, value)).collect()
                }
            }
        );

        impl<K: TableKey, V: TableValue> Table<$asynchronous, K, V> {
            /// The value of `key`. Fails with [`WrongType`](crate::ErrorKind) if it is not of the table's type.
            ///
            /// Dropping the future has no effect.
            pub async fn get(&$($mut)? self, key: K::Given<'_>) -> Result<Option<V>> {
                let key = self.layout.transient_key(&key);
                passed(self.place.check_read(&self.layout.table)).await?;
                self.layout.read_found(&key.0, self.place.get(&key.0).await)
            }

            /// All rows, in the order of their keys.
            pub fn iter(&$($mut)? self) -> TableRange<K, V> {
                self.range(..)
            }

            /// The rows with keys in `bounds`.
            pub fn range<'k>(&$($mut)? self, bounds: impl RangeBounds<K::Given<'k>>) -> TableRange<K, V> {
                self.rows(self.layout.range(&bounds))
            }

            /// The rows whose keys begin with `head`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(&$($mut)? self, head: K::Head<'_>) -> TableRange<K, V> {
                self.rows(KeyRange::prefix(self.layout.prefix(&head)))
            }

            fn rows(&$($mut)? self, range: KeyRange) -> TableRange<K, V> {
                let state = self.place.check_read(&self.layout.table).map_or(State::Accepted, State::Checking);
                TableRange { rows: self.place.rows(range), layout: self.layout.clone(), state }
            }
        }

        impl<K: TableKey, V: TableValue> Table<$blocking, K, V> {
            /// The value of `key`. Fails with [`WrongType`](crate::ErrorKind) if it is not of the table's type.
            ///
            /// ```
            /// # let directory = tempfile::tempdir()?;
            /// # let store = pentad_any::Store::open(directory.path())?;
            /// # const STOCK: pentad_any::TableDefinition<&str, u64> = pentad_any::TableDefinition::new("stock");
            /// # let stock = store.table(STOCK);
            /// stock.put("tea", 3)?;
            /// assert_eq!(stock.get("tea")?, Some(3));
            /// # Ok::<(), Box<dyn std::error::Error>>(())
            /// ```
            #[inline]
            pub fn get(&$($mut)? self, key: K::Given<'_>) -> Result<Option<V>> {
                // The key comes first, because a hash of bytes that were just written in pieces has to wait for them.
                let key = self.layout.transient_key(&key);
                if let Some(check) = self.place.inner().check_read(&self.layout.table) {
                    wait(check)?;
                }
                let found = self.layout.read_found(&key.0, self.place.get(&key.0));
                key.release();
                found
            }

            /// All rows, in the order of their keys.
            pub fn iter(&$($mut)? self) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                self.inner().iter().into_blocking()
            }

            /// The rows with keys in `bounds`.
            ///
            /// ```
            /// # let directory = tempfile::tempdir()?;
            /// # let store = pentad_any::Store::open(directory.path())?;
            /// use pentad_any::TableDefinition;
            ///
            /// const SQUARES: TableDefinition<u64, u64> = TableDefinition::new("squares");
            ///
            /// let squares = store.table(SQUARES);
            /// for number in [9, 10, 11] {
            ///     squares.put(number, number * number)?;
            /// }
            /// let rows = squares.range(9..11).collect::<Result<Vec<_>, _>>()?;
            /// assert_eq!(rows, [(9, 81), (10, 100)]); // numbers sort by their value
            /// # Ok::<(), Box<dyn std::error::Error>>(())
            /// ```
            pub fn range<'k, B: RangeBounds<K::Given<'k>>>(
                &$($mut)? self,
                bounds: B,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V, B> {
                self.inner().range(bounds).into_blocking()
            }

            /// The rows whose keys begin with `head`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(
                &$($mut)? self,
                head: K::Head<'_>,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                self.inner().prefix(head).into_blocking()
            }
        }
    };
}

reads!(&AsyncStore, &Store);
reads!(&AsyncSnapshot, &Snapshot);
reads!(&mut AsyncTransaction, &mut Transaction, mut);
reads!(AsyncTransactionReader<'_>, TransactionReader<'_>);

with_blocking!(
    #[blocking(Table<TransactionReader<'_>, K, V>, dropped = "no effect")]
    impl<K: TableKey, V: TableValue> Table<AsyncTransactionReader<'_>, K, V> {
        /// The first row. The commit depends only on the keys up to that row.
        pub async fn first(&self) -> Result<Option<(K::Read, V)>> {
            passed(self.place.check_read(&self.layout.table)).await?;
            let row = self.place.first(self.layout.start()).await?;
            row.map(|row| self.layout.read_row(row)).transpose()
        }

        /// The last row. The commit depends only on the keys from that row on.
        pub async fn last(&self) -> Result<Option<(K::Read, V)>> {
            passed(self.place.check_read(&self.layout.table)).await?;
            let row = self.place.last(self.layout.start()).await?;
            row.map(|row| self.layout.read_row(row)).transpose()
        }
    }
);

with_blocking!(
    #[blocking(Table<&mut Transaction, K, V>, dropped = "no effect")]
    impl<K: TableKey, V: TableValue> Table<&mut AsyncTransaction, K, V> {
        /// The first row. The commit depends only on the keys up to that row.
        pub async fn first(&mut self) -> Result<Option<(K::Read, V)>> {
            self.read().first().await
        }

        /// The last row. The commit depends only on the keys from that row on.
        pub async fn last(&mut self) -> Result<Option<(K::Read, V)>> {
            self.read().last().await
        }

        /// The first row, which the commit deletes.
        pub async fn pop_first(&mut self) -> Result<Option<(K::Read, V)>> {
            passed(self.place.check_read(&self.layout.table)).await?;
            self.place.note_table_write(&self.layout.table, false);
            let row = self.place.pop_first(self.layout.start()).await?;
            row.map(|row| self.layout.read_row(row)).transpose()
        }

        /// The last row, which the commit deletes.
        pub async fn pop_last(&mut self) -> Result<Option<(K::Read, V)>> {
            passed(self.place.check_read(&self.layout.table)).await?;
            self.place.note_table_write(&self.layout.table, false);
            let row = self.place.pop_last(self.layout.start()).await?;
            row.map(|row| self.layout.read_row(row)).transpose()
        }
    }
);
