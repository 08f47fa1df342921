//! `Adapter`: gives `ClientApi` and `KvBackend` to any type that has a few basic calls, the `Primitives`.
//!
//! Two kinds of types have these calls. One is `Interfaces`, which wraps a whole
//! [`Keyspace`](crate::Keyspace). The other is a caller of the network client that is only borrowed. Such a
//! caller cannot implement `Keyspace`, which requires `'static`.
//!
//! This file declares the two items, and implements `Primitives` for `Interfaces`. The files `client_api.rs`
//! and `kv_backend.rs` implement the two traits for `Adapter`.

use std::fmt;

use super::Interfaces;
use crate::borrowed::BorrowedBatch;
use crate::{
    Batch, Bytes, Capabilities, Consistency, Items, KeyRange, Lookup, Members, Outcome, Result, Row, Scan,
    Values,
};

/// A subset of [`Keyspace`](crate::Keyspace). Reads without a consistency are linearizable.
#[doc(hidden)]
pub trait Primitives: Send + Sync {
    fn capabilities(&self) -> Capabilities;
    fn get(&self, key: &[u8], consistency: Consistency)
    -> impl Future<Output = Result<Option<Bytes>>> + Send;
    fn get_many(
        &self,
        keys: &[Bytes],
        consistency: Consistency,
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>>> + Send;
    fn exists(&self, key: &[u8]) -> impl Future<Output = Result<bool>> + Send;
    /// The sequence of one view, and the rows of that view whose keys begin with `prefix`.
    fn scan(&self, prefix: &[u8], values: Values) -> impl Future<Output = Result<(u64, Items<Row>)>> + Send;
    /// Commits a batch that has only conditions on keys, puts of bytes, deletes and increments.
    fn commit(&self, batch: Batch) -> impl Future<Output = Result<Outcome>> + Send;
    /// Commits writes that are still in the caller's memory. The default copies them into a batch.
    fn commit_borrowed(&self, batch: BorrowedBatch<'_>) -> impl Future<Output = Result<Outcome>> + Send {
        self.commit(batch.to_batch())
    }
    fn members(&self) -> impl Future<Output = Result<Members>> + Send;
}

/// Implements `ClientApi` and `KvBackend` through the [`Primitives`] of `P`.
#[doc(hidden)]
pub struct Adapter<P>(pub P);

impl<P> fmt::Debug for Adapter<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Adapter")
    }
}

// `self.0` is the keyspace that `Interfaces` wraps.
impl Primitives for &Interfaces {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn get(&self, key: &[u8], consistency: Consistency) -> Result<Option<Bytes>> {
        self.0.get(Lookup::Key(key), consistency).await
    }

    async fn get_many(&self, keys: &[Bytes], consistency: Consistency) -> Result<Vec<Option<Bytes>>> {
        let lookups: Vec<_> = keys.iter().map(|key| Lookup::Key(key)).collect();
        self.0.get_many(&lookups, consistency).await
    }

    async fn exists(&self, key: &[u8]) -> Result<bool> {
        Ok(self.0.info(Lookup::Key(key), Consistency::Linearizable).await?.is_some())
    }

    async fn scan(&self, prefix: &[u8], values: Values) -> Result<(u64, Items<Row>)> {
        self.0.scan(Scan { values, ..Scan::new(KeyRange::prefix(prefix)) }, Consistency::Linearizable).await
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<Outcome>> + Send {
        self.0.commit(batch)
    }

    fn commit_borrowed(&self, batch: BorrowedBatch<'_>) -> impl Future<Output = Result<Outcome>> + Send {
        self.0.commit_borrowed(batch)
    }

    async fn members(&self) -> Result<Members> {
        self.0.members().await
    }
}

// Implements the two traits for `Interfaces`: each method wraps `&self` in an `Adapter`, and calls that.
// `&Interfaces` has the primitives itself, so the conversion is the identity.
crate::forward!(@primitives ClientApi, KvBackend for Interfaces, std::convert::identity);
