//! `Adapter`: implements `ClientApi` and `KvBackend` over the few calls that they need.
//!
//! A [`Keyspace`](crate::Keyspace) owns its backend. A borrowed caller of the client cannot be one, but has these calls.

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
    fn get(&self, key: &[u8], level: Consistency) -> impl Future<Output = Result<Option<Bytes>>> + Send;
    fn get_many(
        &self,
        keys: &[Bytes],
        level: Consistency,
    ) -> impl Future<Output = Result<Vec<Option<Bytes>>>> + Send;
    fn exists(&self, key: &[u8]) -> impl Future<Output = Result<bool>> + Send;
    fn scan(&self, prefix: &[u8], values: Values) -> impl Future<Output = Result<(u64, Items<Row>)>> + Send;
    /// The batch has only conditions on keys, puts of bytes, deletes and increments.
    fn commit(&self, batch: Batch) -> impl Future<Output = Result<Outcome>> + Send;
    fn commit_borrowed(&self, batch: BorrowedBatch<'_>) -> impl Future<Output = Result<Outcome>> + Send {
        self.commit(batch.to_batch())
    }
    fn members(&self) -> impl Future<Output = Result<Members>> + Send;
}

/// [`Primitives`] behind the two traits.
#[doc(hidden)]
pub struct Adapter<P>(pub P);

impl<P> fmt::Debug for Adapter<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Adapter")
    }
}

impl Primitives for &Interfaces {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn get(&self, key: &[u8], level: Consistency) -> Result<Option<Bytes>> {
        self.0.get(Lookup::Key(key), level).await
    }

    async fn get_many(&self, keys: &[Bytes], level: Consistency) -> Result<Vec<Option<Bytes>>> {
        let lookups: Vec<_> = keys.iter().map(|key| Lookup::Key(key)).collect();
        self.0.get_many(&lookups, level).await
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

crate::forward!(@primitives ClientApi, KvBackend for Interfaces, std::convert::identity);
