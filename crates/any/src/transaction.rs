//! `Transaction`: the blocking form of the keyspace's transaction.

use std::ops::RangeBounds;

use pentad_keyspace::{Blocking, Bytes, Durability, Expiry, KeyRange, Outcome, Result, Row, Scan, wait};

/// A running transaction. It reads one snapshot and its own writes, and commits only if its reads still hold.
/// Dropping it discards its writes.
#[derive(Debug)]
pub struct Transaction(pub(crate) pentad_keyspace::Transaction);

impl Transaction {
    /// The last commit that the transaction sees.
    pub fn sequence(&self) -> u64 {
        self.0.view().sequence()
    }

    /// The value of `key`.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        wait(self.0.get(key))
    }

    /// The rows with keys in `bounds`, ascending. The commit depends on the whole range, however many rows
    /// are read.
    pub fn range<K: AsRef<[u8]>, B: RangeBounds<K>>(
        &mut self,
        bounds: B,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes)>> + use<K, B> {
        Blocking(self.0.scan(Scan::new(KeyRange::new(bounds)))).map(|row| row.map(Row::into_pair))
    }

    /// The rows whose keys start with `prefix`; see [`Transaction::range`].
    pub fn prefix<P: AsRef<[u8]>>(
        &mut self,
        prefix: P,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes)>> + use<P> {
        self.range(KeyRange::prefix(prefix))
    }

    /// All rows; see [`Transaction::range`].
    pub fn iter(&mut self) -> impl Iterator<Item = Result<(Bytes, Bytes)>> + use<> {
        self.range(KeyRange::ALL)
    }

    /// Stores `value` under `key` at the commit.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> &mut Self {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// The same with a deadline. A time to live begins at the commit.
    pub fn put_expiring(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        expiry: impl Into<Expiry>,
    ) -> &mut Self {
        self.0.put(key, Bytes::copy_from_slice(value.as_ref()), expiry.into());
        self
    }

    /// Deletes `key` at the commit, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.0.delete(key);
        self
    }

    /// Sets the durability of the commit.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.0.durability(durability);
        self
    }

    /// Commits all writes, or none. Fails with [`ErrorKind::Conflict`](crate::ErrorKind) if a key that was read has
    /// changed or expired, or a key was added to a range that was read.
    pub fn commit(mut self) -> Result<Outcome> {
        self.0.commit_blocking()
    }
}
