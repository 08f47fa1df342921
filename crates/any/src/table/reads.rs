//! The gets and ranges of a typed table, in a store, a snapshot or a transaction.
//!
//! A `Table` has two fields: `place` is the handle through which it reads, and `layout` converts typed keys
//! and values to bytes and back. Every read takes the same steps:
//!
//! 1. It encodes its key or its bounds.
//! 2. It checks that the table has the caller's key type. `check_read` returns that check, or `None` if a
//!    recent check has passed, and `passed` awaits it. A range runs its check before its first row.
//! 3. It reads bytes through the place, and decodes them.
//!
//! Only the asynchronous handles have `check_read`. A blocking handle or table reaches its asynchronous form
//! through `inner()`. `with_blocking!` takes an `impl` of asynchronous methods, and also generates their
//! blocking forms for the type in `#[blocking(..)]`. Its argument `dropped` goes into the documentation, as
//! the effect of dropping a future.
//!
//! The file has the stream and the iterator of a range first. The macro `reads!` then implements the calls
//! that all handles share. The calls that only transactions have come last.

use std::fmt;
use std::future::poll_fn;
use std::ops::RangeBounds;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use futures_util::Stream;
use pentad_core::draft::End;
use pentad_core::tables::TableKey;
use pentad_keyspace::tables::WriteKind;
use pentad_keyspace::{KeyRange, Result, wait};
use serde::de::DeserializeOwned;

use super::checks::{Check, passed};
use super::layout::Layout;
use super::{Table, TableValue};
use crate::blocking::with_blocking;
use crate::{
    AsyncRange, AsyncSnapshot, AsyncStore, AsyncTransaction, AsyncTransactionReader, Range, Snapshot, Store,
    Transaction, TransactionReader,
};

/// The rows of a table as a [`Stream`]; see [`AsyncRange`]. A row of the wrong type is an error, and the next
/// rows still follow. If the table has another key type, that error is the only item.
#[derive(Debug)]
#[must_use = "a range reads nothing until it is polled"]
pub struct TableRange<K, V> {
    /// The stored keys and values, as bytes.
    rows: AsyncRange,
    layout: Layout<K, V>,
    state: State,
}

/// The progress of the check of the key type, which precedes the first row.
enum State {
    Checking(Check),
    /// The key type fits, so rows can be read.
    Accepted,
    /// The check has failed, and the stream has returned its error. No item follows.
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

    /// Converts a range that was never polled to an iterator, and waits for the check of the key type. The
    /// iterator has either the rows, or the error of that check as its only item.
    fn into_blocking(self) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> {
        let Self { rows, layout, state } = self;
        let check_error = if let State::Checking(check) = state { wait(check).err() } else { None };
        let typed_rows = if check_error.is_none() {
            // The conversion takes the view of the range now, as for any other blocking range.
            let Range(rows) = rows.into_blocking();
            Some(BlockingRows { rows, layout })
        } else {
            None
        };
        // Exactly one of the two options is set. Chaining them gives both cases one type.
        typed_rows.into_iter().flatten().chain(check_error.map(Err))
    }
}

impl<K: TableKey, V: DeserializeOwned> Stream for TableRange<K, V> {
    type Item = Result<(K::Read, V)>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match &mut self.state {
            State::Checking(check) => {
                let verdict = ready!(check.as_mut().poll(context));
                if let Err(error) = verdict {
                    self.state = State::Refused;
                    return Poll::Ready(Some(Err(error)));
                }
                self.state = State::Accepted;
            }
            State::Accepted => {}
            State::Refused => return Poll::Ready(None),
        }
        let Self { rows, layout, .. } = self.get_mut();
        // Yield now and then, because a source that is always ready would starve other tasks.
        ready!(rows.budget.spend(context));
        let end = rows.end;
        layout.poll_row(rows, end, context)
    }
}

/// The decoded rows of a range, as an iterator that blocks. The key type has been checked.
struct BlockingRows<K, V> {
    rows: AsyncRange,
    layout: Layout<K, V>,
}

impl<K: TableKey, V: DeserializeOwned> BlockingRows<K, V> {
    #[inline(always)]
    fn next_from(&mut self, end: End) -> Option<Result<(K::Read, V)>> {
        // Most rows are ready at once, so the first poll saves the cost of a real waker.
        match self.layout.poll_row(&mut self.rows, end, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(row) => row,
            Poll::Pending => self.wait_for_row(end),
        }
    }

    #[cold]
    #[inline(never)]
    fn wait_for_row(&mut self, end: End) -> Option<Result<(K::Read, V)>> {
        wait(poll_fn(|context| self.layout.poll_row(&mut self.rows, end, context)))
    }
}

impl<K: TableKey, V: DeserializeOwned> Iterator for BlockingRows<K, V> {
    type Item = Result<(K::Read, V)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.next_from(End::Front)
    }
}

impl<K: TableKey, V: DeserializeOwned> DoubleEndedIterator for BlockingRows<K, V> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_from(End::Back)
    }
}

/// Implements the reads for the tables of an asynchronous handle, and of its blocking form.
///
/// A transaction passes `mut` as the third argument. `&$($mut)? self` then expands to `&mut self`, and
/// otherwise to `&self`.
///
/// `with_blocking!` derives the blocking forms of the first three calls. The blocking `get` and the blocking
/// ranges are written out: `get` is a hot path, and a blocking range is an iterator instead of a stream.
macro_rules! reads {
    ($asynchronous:ty, $blocking:ty $(, $mut:tt)?) => {
        with_blocking!(
            #[blocking(Table<$blocking, K, V>, dropped = "no effect")]
            impl<K: TableKey, V: TableValue> Table<$asynchronous, K, V> {
                /// Whether `key` has a row. Its value is not read.
                pub async fn contains_key(&$($mut)? self, key: K::Given<'_>) -> Result<bool> {
                    let (old_key, key) = (self.layout.old_key(&key), self.layout.key(&key));
                    passed(self.place.check_read(&self.layout.table)).await?;
                    if let Some(old_key) = old_key
                        && self.place.contains_key(old_key).await?
                    {
                        return Ok(true);
                    }
                    self.place.contains_key(key).await
                }

                /// The number of rows with keys in `bounds`. `count(..)` counts the table. The call visits
                /// each of these keys, but reads no value.
                pub async fn count<'k>(&$($mut)? self, bounds: impl RangeBounds<K::Given<'k>>) -> Result<u64> {
                    let range = self.layout.range(&bounds);
                    passed(self.place.check_read(&self.layout.table)).await?;
                    self.place.count(range).await
                }

                /// The values of `keys`, in their order.
                pub async fn get_many(&$($mut)? self, keys: &[K::Given<'_>]) -> Result<Vec<Option<V>>> {
                    // The keys of old rows follow the others, so that one read has both.
                    let (old_positions, old_keys): (Vec<_>, Vec<_>) = (keys.iter().enumerate())
                        .filter_map(|(position, key)| Some((position, self.layout.old_key(key)?)))
                        .unzip();
                    let count = keys.len();
                    let keys = Vec::from_iter(keys.iter().map(|key| self.layout.key(key)).chain(old_keys));
                    passed(self.place.check_read(&self.layout.table)).await?;
                    let mut values = self.place.get_many(&keys).await?;
                    for (position, old_value) in old_positions.into_iter().zip(values.split_off(count)) {
                        values[position] = old_value.or(values[position].take());
                    }
                    let values_with_keys = values.into_iter().zip(&keys);
                    values_with_keys.map(|(value, key)| self.layout.read_optional(key, value)).collect()
                }
            }
        );

        impl<K: TableKey, V: TableValue> Table<$asynchronous, K, V> {
            /// The value of `key`. Fails with [`WrongType`](crate::ErrorKind) if it is not of the table's
            /// type.
            ///
            /// Dropping the future has no effect.
            pub async fn get(&$($mut)? self, key: K::Given<'_>) -> Result<Option<V>> {
                if let Some(old_key) = self.layout.old_key(&key)
                    && let Some(value) = Box::pin(self.get_old_row(old_key)).await?
                {
                    return Ok(Some(value));
                }
                // `key.0` is the stored key, in a buffer that the thread reuses.
                let key = self.layout.transient_key(&key);
                passed(self.place.check_read(&self.layout.table)).await?;
                let stored_value = self.place.get(&key.0).await;
                self.layout.read_found(&key.0, stored_value)
            }

            async fn get_old_row(&$($mut)? self, old_key: Vec<u8>) -> Result<Option<V>> {
                passed(self.place.check_read(&self.layout.table)).await?;
                let stored_value = self.place.get(&old_key).await;
                self.layout.read_found(&old_key, stored_value)
            }

            /// All rows, in the order of their keys.
            pub fn iter(&$($mut)? self) -> TableRange<K, V> {
                self.range(..)
            }

            /// The rows with keys in `bounds`.
            pub fn range<'k>(&$($mut)? self, bounds: impl RangeBounds<K::Given<'k>>) -> TableRange<K, V> {
                self.rows(self.layout.range(&bounds))
            }

            /// The rows whose keys begin with `prefix`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(&$($mut)? self, prefix: K::Head<'_>) -> TableRange<K, V> {
                self.rows(self.layout.prefix_range(&prefix))
            }

            /// The rows in `range`, a range of stored keys.
            fn rows(&$($mut)? self, range: KeyRange) -> TableRange<K, V> {
                let state = match self.place.check_range(&self.layout.table) {
                    Some(check) => State::Checking(check),
                    None => State::Accepted,
                };
                TableRange { rows: self.place.rows(range), layout: self.layout.clone(), state }
            }
        }

        impl<K: TableKey, V: TableValue> Table<$blocking, K, V> {
            /// The value of `key`. Fails with [`WrongType`](crate::ErrorKind) if it is not of the table's
            /// type.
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
                if let Some(old_key) = self.layout.old_key(&key)
                    && let Some(value) = wait(self.inner().get_old_row(old_key))?
                {
                    return Ok(Some(value));
                }
                // The key is encoded before the check, for speed. The get hashes the key, and the processor
                // stalls if it reads bytes that it has only just written in pieces.
                let key = self.layout.transient_key(&key);
                if let Some(check) = self.place.inner().check_read(&self.layout.table) {
                    wait(check)?;
                }
                let found = self.layout.read_found(&key.0, self.place.get(&key.0));
                // This returns the buffer to the thread. Unlike a drop, the call is inlined.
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

            /// The rows whose keys begin with `prefix`: the first part of a tuple, or the beginning of a text.
            pub fn prefix(
                &$($mut)? self,
                prefix: K::Head<'_>,
            ) -> impl DoubleEndedIterator<Item = Result<(K::Read, V)>> + use<K, V> {
                self.inner().prefix(prefix).into_blocking()
            }
        }
    };
}

reads!(&AsyncStore, &Store);
reads!(&AsyncSnapshot, &Snapshot);
reads!(&mut AsyncTransaction, &mut Transaction, mut);
reads!(AsyncTransactionReader<'_>, TransactionReader<'_>);

// The rows at the ends of a table, in a transaction. `layout.start()` is the prefix of all keys of the table.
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

// A pop is also a delete. `note_table_write` makes the commit check the key type of the table.
with_blocking!(
    #[blocking(Table<&mut Transaction, K, V>, dropped = "no effect")]
    impl<K: TableKey, V: TableValue> Table<&mut AsyncTransaction, K, V> {
        /// The first row. The commit depends only on the keys up to that row.
        pub async fn first(&mut self) -> Result<Option<(K::Read, V)>> {
            // `read` gives the same table on the transaction's reader, whose `first` and `last` are above.
            self.read().first().await
        }

        /// The last row. The commit depends only on the keys from that row on.
        pub async fn last(&mut self) -> Result<Option<(K::Read, V)>> {
            self.read().last().await
        }

        /// When a row expires; see [`Transaction::expires_at`].
        pub async fn expires_at(&mut self, key: K::Given<'_>) -> Result<Option<std::time::SystemTime>> {
            let literal_key = self.layout.literal_key(&key);
            passed(self.place.check_read(&self.layout.table)).await?;
            let key = self.layout.key_of_row(self.place, literal_key).await?;
            self.place.expires_at(key).await
        }

        /// The first row, which the commit deletes.
        pub async fn pop_first(&mut self) -> Result<Option<(K::Read, V)>> {
            passed(self.place.check_read(&self.layout.table)).await?;
            self.place.note_table_write(&self.layout.table, WriteKind::NoPut);
            let row = self.place.pop_first(self.layout.start()).await?;
            row.map(|row| self.layout.read_row(row)).transpose()
        }

        /// The last row, which the commit deletes.
        pub async fn pop_last(&mut self) -> Result<Option<(K::Read, V)>> {
            passed(self.place.check_read(&self.layout.table)).await?;
            self.place.note_table_write(&self.layout.table, WriteKind::NoPut);
            let row = self.place.pop_last(self.layout.start()).await?;
            row.map(|row| self.layout.read_row(row)).transpose()
        }
    }
);
