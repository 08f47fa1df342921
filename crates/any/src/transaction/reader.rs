//! The reads of a transaction through a shared reference, which `Transaction::read` returns.
//!
//! A reader is only a reference to its transaction. It forwards each call to the transaction's `core`, the
//! `pentad_keyspace::Transaction` that records the reads for the commit. `with_blocking!` derives the
//! blocking calls from the asynchronous ones.
//!
//! The transaction's own reads take `&mut self`, and cannot change to `&self`. A program may have implemented
//! a trait with `get(&mut self)` for `Transaction`, whose body calls `self.get(key)`. If our `get` took
//! `&self`, Rust would pick the trait's method there, and that method would call itself for ever.

use std::ops::RangeBounds;

use pentad_core::draft::End;
use pentad_keyspace::{Bytes, KeyRange, Result, Row};

use super::{AsyncTransaction, Transaction};
use crate::blocking::with_blocking;
use crate::{AsyncRange, Range};

/// The reads of a [`Transaction`] through `&self`; see [`Transaction::read`].
#[derive(Clone, Copy, Debug)]
pub struct TransactionReader<'t>(&'t Transaction);

/// [`TransactionReader`] for asynchronous code. Several of its reads can run at once.
#[derive(Clone, Copy, Debug)]
pub struct AsyncTransactionReader<'t>(pub(crate) &'t AsyncTransaction);

impl Transaction {
    /// Reads through a shared reference, also from several threads. These reads see the transaction's writes,
    /// and the commit depends on them as on any other read.
    ///
    /// ```
    /// use pentad_any::{Bytes, Result, Store, Transaction};
    ///
    /// fn price(transaction: &Transaction) -> Result<Bytes> {
    ///     Ok(transaction.read().get("price")?.unwrap_or_default())
    /// }
    ///
    /// let store = Store::in_memory()?;
    /// let mut transaction = store.begin_write()?;
    /// transaction.put("price", "260");
    /// transaction.put("paid", price(&transaction)?);
    /// transaction.commit()?;
    /// assert_eq!(store.get("paid")?.unwrap(), "260");
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    pub fn read(&self) -> TransactionReader<'_> {
        TransactionReader(self)
    }
}

impl AsyncTransaction {
    /// Reads through a shared reference; see [`Transaction::read`].
    pub fn read(&self) -> AsyncTransactionReader<'_> {
        AsyncTransactionReader(self)
    }
}

with_blocking!(
    #[blocking(TransactionReader<'_>, dropped = "no effect")]
    impl AsyncTransactionReader<'_> {
        /// The value of `key`.
        pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            self.0.core.get_shared(key).await
        }

        /// The values of `keys`, in their order.
        pub async fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
            self.0.core.get_many_shared(keys).await
        }

        /// Whether `key` exists. Its value is not read.
        pub async fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
            Ok(self.0.core.info_shared(key).await?.is_some())
        }

        /// The number of keys in `bounds`; see [`Transaction::count`].
        pub async fn count<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
            self.0.core.count(KeyRange::new(bounds)).await
        }

        /// The first row whose key starts with `prefix`. The commit depends only on the keys up to that row.
        pub async fn first(&self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
            Ok(self.0.core.first_of_prefix(prefix.as_ref(), End::Front).await?.map(Row::into_pair))
        }

        /// Like [`Self::first`], from the other end.
        pub async fn last(&self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
            Ok(self.0.core.first_of_prefix(prefix.as_ref(), End::Back).await?.map(Row::into_pair))
        }
    }
);

impl AsyncTransactionReader<'_> {
    /// The rows with keys in `bounds`; see [`Transaction::range`].
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> AsyncRange {
        self.rows(KeyRange::new(bounds))
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> AsyncRange {
        self.rows(KeyRange::prefix(prefix))
    }

    /// All rows.
    pub fn iter(&self) -> AsyncRange {
        self.rows(KeyRange::ALL)
    }

    pub(crate) fn rows(&self, range: KeyRange) -> AsyncRange {
        self.0.rows(range)
    }
}

impl<'t> TransactionReader<'t> {
    /// The asynchronous reader of the same transaction, which the blocking calls use.
    #[inline]
    pub(crate) fn inner(&self) -> AsyncTransactionReader<'t> {
        self.0.inner.read()
    }

    /// The rows with keys in `bounds`; see [`Transaction::range`].
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Range {
        self.inner().range(bounds).into_blocking()
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range {
        self.inner().prefix(prefix).into_blocking()
    }

    /// All rows.
    pub fn iter(&self) -> Range {
        self.inner().iter().into_blocking()
    }
}
