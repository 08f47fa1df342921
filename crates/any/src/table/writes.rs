//! The writes of a table.

use std::borrow::Borrow;
use std::ops::RangeBounds;

use pentad_engine::TableKey;
use pentad_keyspace::{Batch, Expiry, KeyRange, Outcome, Result};
use serde::Serialize;

use super::{Table, unfit};
use crate::blocking::with_blocking;
use crate::{AsyncStore, AsyncTransaction, Store, Transaction};

with_blocking!(
    #[blocking(Table<&Store, K, V>, dropped = "may apply")]
    impl<K: TableKey, V: Serialize> Table<&AsyncStore, K, V> {
        /// Stores a row, and clears its deadline.
        pub async fn put(&self, key: K::Given<'_>, value: impl Borrow<V>) -> Result<Outcome> {
            self.put_expiring(key, value, Expiry::Never).await
        }

        /// Stores a row until it expires.
        pub async fn put_expiring(
            &self,
            key: K::Given<'_>,
            value: impl Borrow<V>,
            expiry: impl Into<Expiry>,
        ) -> Result<Outcome> {
            let (key, value) = self.definition.row(&key, value.borrow()).map_err(unfit)?;
            self.place.put_expiring(key, value, expiry).await
        }

        /// Changes the deadline of a row, and returns whether the row exists.
        pub async fn set_expiry(&self, key: K::Given<'_>, expiry: impl Into<Expiry>) -> Result<bool> {
            self.place.set_expiry(self.definition.key(&key), expiry).await
        }

        /// Deletes a row if it exists.
        pub async fn delete(&self, key: K::Given<'_>) -> Result<Outcome> {
            self.place.delete(self.definition.key(&key)).await
        }

        /// Deletes the rows with keys in `bounds`, and returns their number.
        pub async fn delete_range<'k>(&self, bounds: impl RangeBounds<K::Given<'k>>) -> Result<u64> {
            self.place.delete_range(self.definition.range(&bounds)).await
        }

        /// The same for the rows whose keys begin with `head`.
        pub async fn delete_prefix(&self, head: K::Head<'_>) -> Result<u64> {
            self.place.delete_range(self.definition.prefix(&head)).await
        }
    }
);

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

            /// Changes the deadline of a row at the commit, if the row exists.
            pub fn set_expiry(&mut self, key: K::Given<'_>, expiry: impl Into<Expiry>) -> &mut Self {
                self.place.set_expiry(self.definition.key(&key), expiry);
                self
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

writing!(AsyncTransaction);
writing!(Transaction);
writing!(Batch);
