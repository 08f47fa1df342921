//! `Transaction`: the blocking form of the keyspace's transaction.

use std::ops::RangeBounds;

use pentad_keyspace::{Bytes, Durability, Expiry, KeyRange, Outcome, Result, Row, Rows, Scan, wait};

/// A running transaction. It reads one snapshot and its own writes, and commits only if its reads still hold.
/// Dropping it discards its writes. After a failed read it does not commit, even if the caller has ignored the error.
#[derive(Debug)]
pub struct Transaction(pub(crate) pentad_keyspace::Transaction);

impl Transaction {
    /// The last commit that the transaction sees.
    pub fn sequence(&self) -> u64 {
        self.0.view().sequence()
    }

    /// Applies the following calls to the namespace `name`, which must have existed when the transaction began. The
    /// empty name means the main keyspace. All namespaces are read at the same moment, and written in one commit.
    pub fn in_namespace(&mut self, name: &str) -> Result<&mut Self> {
        wait(self.0.in_namespace(name))?;
        Ok(self)
    }

    /// The value of `key`.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        wait(self.0.get(key))
    }

    /// The values of `keys`, in their order. The reads overlap.
    pub fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        wait(self.0.get_many(keys))
    }

    /// The first row whose key starts with `prefix`. The commit depends only on the keys up to that row.
    pub fn first(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        pair(self.0.first(Scan::new(KeyRange::prefix(prefix))))
    }

    /// Like [`Transaction::first`], from the other end.
    pub fn last(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        pair(self.0.first(descending(KeyRange::prefix(prefix))))
    }

    /// Like [`Transaction::first`], and deletes the row at the commit.
    pub fn pop_first(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        pair(self.0.pop(Scan::new(KeyRange::prefix(prefix))))
    }

    /// Like [`Transaction::last`], and deletes the row at the commit.
    pub fn pop_last(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        pair(self.0.pop(descending(KeyRange::prefix(prefix))))
    }

    /// The rows with keys in `bounds`, from both ends. Later writes do not change them.
    ///
    /// In [`Store::transact`](crate::Store::transact) the commit depends on the part that was read. In a
    /// [`Store::transaction`](crate::Store::transaction) it depends on the whole range.
    pub fn range<K: AsRef<[u8]>, B: RangeBounds<K>>(
        &mut self,
        bounds: B,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> + use<K, B> {
        Pairs(self.0.rows(Scan::new(KeyRange::new(bounds))))
    }

    /// The rows whose keys start with `prefix`; see [`Transaction::range`].
    pub fn prefix<P: AsRef<[u8]>>(
        &mut self,
        prefix: P,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> + use<P> {
        self.range(KeyRange::prefix(prefix))
    }

    /// All rows; see [`Transaction::range`].
    pub fn iter(&mut self) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> + use<> {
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

    /// Deletes the keys that `bounds` have at the commit, except those that the transaction puts after this call.
    /// The commit does not depend on them.
    pub fn delete_range<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> &mut Self {
        self.0.delete_range(KeyRange::new(bounds));
        self
    }

    /// The same for the keys that start with `prefix`.
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> &mut Self {
        self.delete_range(KeyRange::prefix(prefix))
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

pub(crate) fn descending(range: KeyRange) -> Scan {
    Scan { reverse: true, ..Scan::new(range) }
}

pub(crate) fn pair(read: impl Future<Output = Result<Option<Row>>>) -> Result<Option<(Bytes, Bytes)>> {
    Ok(wait(read)?.map(Row::into_pair))
}

struct Pairs(Rows);

impl Iterator for Pairs {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(wait(self.0.next())?.map(Row::into_pair))
    }
}

impl DoubleEndedIterator for Pairs {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(wait(self.0.next_back())?.map(Row::into_pair))
    }
}
