//! `increment` for tables of integers.
//!
//! `Layout::increment` does the work inside a transaction: it gets the row, adds the delta, and puts the sum,
//! all with the table's codec. The table of a store runs it in a new transaction, and the table of a
//! transaction calls it directly.
//!
//! Invariant: tables never use `Batch::increment`. That operation reads and writes only decimal text, and
//! ignores the range of the value's type. So the table of a batch has no `increment`.

use std::any::type_name;
use std::fmt::Display;

use pentad_core::tables::TableKey;
use pentad_keyspace::tables::WriteKind;
use pentad_keyspace::{Error, ErrorKind, Expiry, Result};
use serde::Serialize;

use super::checks::passed;
use super::layout::Layout;
use super::{Table, TableValue};
use crate::blocking::with_blocking;
use crate::{AsyncStore, AsyncTransaction, Store, Transaction};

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
    pub trait Sealed {}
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
}

impl<K: TableKey, V: TableCounter> Table<&Store, K, V> {
    /// Adds `delta` to the value of `key` atomically, and returns the sum. A missing row counts as 0. The
    /// row keeps its deadline.
    ///
    /// It runs as a [`Store::transact`], so concurrent increments of one row commit one after the other.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`] if the value's type cannot hold the sum. The row stays as it is.
    /// - [`ErrorKind::WrongType`] if the table has another key type, or the row does not decode.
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
        let key = self.layout.literal_key(&key);
        let expiry = expiry.into();
        self.place.transact(|transaction| {
            pentad_keyspace::wait(self.layout.increment(transaction.inner(), &key, delta, expiry))
        })
    }
}

impl<K: TableKey, V: TableCounter> Table<&AsyncStore, K, V> {
    /// Adds `delta` to the value of `key` atomically, and returns the sum. A missing row counts as 0. The
    /// row keeps its deadline.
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
        let expiry = expiry.into();
        self.place
            .transact(async |transaction| self.layout.increment(transaction, &key, delta, expiry).await)
            .await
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
