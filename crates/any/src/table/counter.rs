//! `increment` for tables of integers.
//!
//! `Layout::increment` does the work inside a transaction: it gets the row, adds the delta, and puts the sum,
//! all with the table's codec. The table of a transaction calls it directly. Transactions on one row would commit one
//! by one, each with its own sync, so the table of a store has two other paths:
//!
//! 1. An integer in JSON is decimal text, like a plain counter. If the value's type holds every sum that
//!    `Batch::increment` can reach, the store adds by itself, for any number of clients.
//! 2. Otherwise the concurrent increments of a handle share one transaction (`groups`). This path also decides
//!    whatever the first one refuses.
//!
//! Invariant: no sum leaves the range of the value's type. The table of a batch cannot ensure that, so it has no
//! `increment`.

mod groups;
mod unsigned_rows;

use std::any::type_name;
use std::fmt::Display;

use futures_util::FutureExt as _;
use pentad_core::tables::TableKey;
use pentad_core::turns::{CallStyle, turn_of_thread};
use pentad_keyspace::tables::WriteKind;
use pentad_keyspace::{Batch, Error, ErrorKind, Expiry, Result, wait};
use serde::Serialize;

use self::groups::{CounterGroups, Increment, RowId, Sums};
use self::unsigned_rows::UnsignedRows;
use super::checks::passed;
use super::layout::Layout;
use super::{Table, TableValue};
use crate::blocking::with_blocking;
use crate::{AsyncStore, AsyncTransaction, Store, Transaction};

/// The shared state of the increments of a handle and its clones.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    groups: CounterGroups,
    unsigned_rows: UnsignedRows,
}

/// The values of a table that has `increment`: the primitive integers. Other crates cannot implement this
/// trait.
#[diagnostic::on_unimplemented(
    message = "`increment` needs a table of integers, but its values are `{Self}`"
)]
pub trait TableCounter: TableValue + Serialize + Copy + Default + Display + sealed::Sealed {
    /// The sum, or `None` if the type cannot hold it.
    #[doc(hidden)]
    fn checked_add_delta(self, delta: i64) -> Option<Self>;
}

mod sealed {
    pub trait Sealed: Send + Sync + 'static {}
}

/// Implements [`TableCounter`] for types whose values all fit into an `i128`.
macro_rules! counters {
    ($($integer:ty),*) => {$(
        impl sealed::Sealed for $integer {}

        impl TableCounter for $integer {
            fn checked_add_delta(self, delta: i64) -> Option<Self> {
                let wide = i128::try_from(self).ok()?;
                let sum = wide.checked_add(delta.into())?;
                Self::try_from(sum).ok()
            }
        }
    )*};
}

counters!(u8, u16, u32, u64, usize, i8, i16, i32, i64, i128, isize);

// An `i128` cannot hold every `u128`, so this type cannot use the macro.
impl sealed::Sealed for u128 {}

impl TableCounter for u128 {
    fn checked_add_delta(self, delta: i64) -> Option<Self> {
        self.checked_add_signed(delta.into())
    }
}

impl<K: TableKey, V: TableCounter> Layout<K, V> {
    /// Adds `delta` to the row of `literal_key`. Only a new row gets `expiry`. After an error, the
    /// transaction has no new write.
    async fn increment(
        &self,
        transaction: &mut AsyncTransaction,
        literal_key: &[u8],
        delta: i64,
        expiry: Expiry,
    ) -> Result<V> {
        // Refuse a table that has another key type.
        passed(transaction.check_read(&self.table)).await?;
        let key = &self.key_of_row(transaction, literal_key.to_vec()).await?;
        let found = transaction.get(key).await;
        let (number, expiry) = match self.read_found(key, found)? {
            Some(number) => (number, transaction.core.expiry(key).await?),
            None => (V::default(), expiry),
        };
        let Some(sum) = number.checked_add_delta(delta) else {
            let row = self.values.describe(key);
            let integer = type_name::<V>();
            let text = format!("cannot add {delta} to {row}: it is {number}, and the sum is no {integer}");
            return Err(Error::new(ErrorKind::InvalidInput, text));
        };

        // The put of a transaction returns no error, so refuse a bad row before it.
        let invalid = |error| Error::wrap(ErrorKind::InvalidInput, error);
        if let Some(limit) = transaction.shared.key_bytes_max {
            self.values.check_length(key, limit).map_err(invalid)?;
        }
        let value = self.values.write_value(key, &sum).map_err(invalid)?;
        transaction.note_table_write(&self.table, WriteKind::Put);
        transaction.put_expiring(key, value, expiry);
        Ok(sum)
    }

    /// Applies `increments` in their order. One whose sum does not fit fails alone.
    async fn increment_each(
        &self,
        transaction: &mut AsyncTransaction,
        literal_key: &[u8],
        increments: &[Increment],
    ) -> Sums<V> {
        let mut sums = Vec::with_capacity(increments.len());
        for Increment { delta, expiry } in increments {
            match self.increment(transaction, literal_key, *delta, *expiry).await {
                Err(error) if error.kind() != ErrorKind::InvalidInput => return Err(error),
                sum => sums.push(sum),
            }
        }
        Ok(sums)
    }

    /// Whether the row at `key` gets decimal text. It does not if a put would refuse the key.
    fn is_json(&self, key: &[u8]) -> bool {
        self.values.write_value(key, &V::default()).is_ok_and(|zero| zero == b"0")
    }

    /// Lets the store add, as to a plain counter. Returns `None`, and changes nothing, if that needs a transaction.
    async fn increment_in_store(
        &self,
        store: &AsyncStore,
        key: &[u8],
        increment: Increment,
    ) -> Result<Option<V>> {
        let Increment { delta, expiry } = increment;
        let as_value = |number| V::default().checked_add_delta(number);
        let has_old_row = self.values.floats().old_key(|| key.to_vec()).is_some();
        // The store checks the sum only against the range of `i64`.
        if as_value(i64::MAX).is_none() || as_value(delta).is_none() || has_old_row {
            return Ok(None);
        }
        passed(store.check_read(&self.table)).await?;
        let is_unsigned = as_value(-1).is_none();
        let namespace = store.keyspace().name();
        let unsigned_rows = &store.shared.counters.unsigned_rows;
        if is_unsigned && !unsigned_rows.contains(namespace, key) {
            // The store would also add to a negative number, which a writer with another type has left.
            self.read_found(key, store.get(key).await)?;
        }

        let mut batch = Batch::new();
        batch.note_table_write(&self.table, WriteKind::Put);
        // Unlike a put, an increment depends on the old row, so it must notice a migration that overtakes it.
        batch.note_table_write(&self.table, WriteKind::NoPut);
        batch.increment_expiring(key, delta, expiry);
        let outcome = match store.commit(batch).await {
            Ok(outcome) => outcome,
            // The row has another codec or exceeds an `i64`, or the store's writer has an older version.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::WrongType | ErrorKind::InvalidInput | ErrorKind::Unsupported
                ) && !error.is_outcome_unknown() =>
            {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let had_own_type = |sum: &i64| sum.checked_sub(delta).and_then(as_value).is_some();
        let sum = outcome.counter.filter(had_own_type).and_then(as_value);
        if is_unsigned {
            unsigned_rows.set(namespace, key, sum.is_some());
        }
        let sum = sum.ok_or_else(|| {
            let row = self.values.describe(key);
            let integer = type_name::<V>();
            let text = format!(
                "{delta} was added to {row}, but another writer had stored a number that is no {integer}"
            );
            Error::new(ErrorKind::WrongType, text).with_unknown_outcome(true)
        })?;
        Ok(Some(sum))
    }
}

/// Commits `increments` of one row in one transaction.
async fn commit_together<V: TableCounter>(
    store: AsyncStore,
    layout: Layout<Vec<u8>, V>,
    key: Vec<u8>,
    increments: Vec<Increment>,
) -> Sums<V> {
    if store.call_style == CallStyle::Blocking {
        return Store(store)
            .transact(|transaction| wait(layout.increment_each(transaction.inner(), &key, &increments)));
    }
    store.transact(async |transaction| layout.increment_each(transaction, &key, &increments).await).await
}

impl<K: TableKey, V: TableCounter> Table<&Store, K, V> {
    /// Adds `delta` to the value of `key` atomically, and returns the sum. A missing row counts as 0. The
    /// row keeps its deadline.
    ///
    /// Concurrent increments of one row share their syncs. In JSON, the store itself adds to a signed integer of 64
    /// bits or more, and also counts such an unsigned one up. So these calls share syncs among all clients. The others
    /// run as a [`Store::transact`], which the concurrent calls of a handle and its clones share. A watch then sees
    /// only their last sum.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`] if the value's type cannot hold the sum. The row stays as it is.
    /// - [`ErrorKind::WrongType`] if the table has another key type, or the row does not decode. If another writer
    ///   puts a negative number into a busy row of an unsigned table, the call may have added to it;
    ///   [`Error::is_outcome_unknown`] then says so.
    /// - The errors of [`Store::transact`].
    ///
    /// # Example
    ///
    /// ```
    /// use pentad_any::{Store, TableDefinition};
    ///
    /// const STOCK: TableDefinition<&str, u32> = TableDefinition::new("stock");
    ///
    /// let store = Store::in_memory()?;
    /// let stock = store.table(STOCK);
    /// assert_eq!(stock.increment("tea", 5)?, 5);
    /// assert_eq!(stock.increment("tea", -2)?, 3);
    /// assert!(stock.increment("tea", -4).is_err()); // a `u32` cannot be negative
    /// assert_eq!(stock.get("tea")?, Some(3));
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    pub fn increment(&self, key: K::Given<'_>, delta: i64) -> Result<V> {
        self.increment_expiring(key, delta, Expiry::Never)
    }

    /// Like [`Self::increment`]. If the row is missing, the new row gets `expiry` in the same commit.
    pub fn increment_expiring(&self, key: K::Given<'_>, delta: i64, expiry: impl Into<Expiry>) -> Result<V> {
        wait(self.inner().increment_expiring(key, delta, expiry))
    }
}

impl<K: TableKey, V: TableCounter> Table<&AsyncStore, K, V> {
    /// Adds `delta` to the value of `key` atomically, and returns the sum. A missing row counts as 0. The
    /// row keeps its deadline. Concurrent calls share their syncs, as those of a [`Store`] do.
    ///
    /// If you drop the future, the call may still take effect, but never in part.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`] if the value's type cannot hold the sum. The row stays as it is.
    /// - [`ErrorKind::WrongType`] if the table has another key type, or the row does not decode.
    /// - The errors of [`AsyncStore::transact`].
    pub async fn increment(&self, key: K::Given<'_>, delta: i64) -> Result<V> {
        self.increment_expiring(key, delta, Expiry::Never).await
    }

    /// Like [`Self::increment`]. If the row is missing, the new row gets `expiry` in the same commit. If you
    /// drop the future, the call may still take effect, but never in part.
    pub async fn increment_expiring(
        &self,
        key: K::Given<'_>,
        delta: i64,
        expiry: impl Into<Expiry>,
    ) -> Result<V> {
        let key = self.layout.literal_key(&key);
        let increment = Increment { delta, expiry: expiry.into() };
        let is_json = self.layout.is_json(&key);
        if is_json && let Some(sum) = self.layout.increment_in_store(self.place, &key, increment).await? {
            return Ok(sum);
        }

        let row = RowId::new::<V>(self.place, key.clone(), self.layout.table.key_type, is_json);
        let store = self.place.clone();
        let layout = self.layout.with_stored_keys();
        let commit = move |increments| commit_together(store, layout, key, increments).boxed();
        // A group may be waiting for the turn or the lock that this caller holds.
        let shared = &self.place.shared;
        if turn_of_thread().is_some() || !shared.holders.is_empty() {
            return commit(vec![increment]).await?.remove(0);
        }
        shared.counters.groups.apply(row, increment, commit).await
    }
}

with_blocking!(
    #[blocking(Table<&mut Transaction, K, V>, dropped = "no effect")]
    impl<K: TableKey, V: TableCounter> Table<&mut AsyncTransaction, K, V> {
        /// Adds `delta` to the value of `key`, and returns the sum. A missing row counts as 0. The call reads
        /// and puts the row, so no two committed transactions get the same number. The row keeps its
        /// deadline.
        ///
        /// # Errors
        ///
        /// - [`ErrorKind::InvalidInput`] if the value's type cannot hold the sum, or the key is too long. The
        ///   row and the other writes then stay.
        /// - [`ErrorKind::WrongType`] if the table has another key type, or the row does not decode.
        pub async fn increment(&mut self, key: K::Given<'_>, delta: i64) -> Result<V> {
            self.increment_expiring(key, delta, Expiry::Never).await
        }

        /// Like [`Self::increment`]. If the row is missing, the new row gets `expiry`.
        pub async fn increment_expiring(
            &mut self,
            key: K::Given<'_>,
            delta: i64,
            expiry: impl Into<Expiry>,
        ) -> Result<V> {
            let key = self.layout.literal_key(&key);
            self.layout.increment(self.place, &key, delta, expiry.into()).await
        }
    }
);
