//! Optimistic transactions: they read a snapshot, buffer their writes, and commit only if nothing that they
//! read has changed.
//!
//! Invariant: a committed transaction has the same effect as if it had run alone at the moment of its commit.
//! Validation compares when a key was written, not its value, so a value that changed and changed back is a
//! conflict. Deadlines are evaluated at the time of the snapshot: a key that has expired since is no
//! conflict. In a shared store it is one, and a key that was added and deleted again is none.
//!
//! The algorithm is validation at commit ("On Optimistic Methods for Concurrency Control", Kung and Robinson,
//! 1981); the group leader is its critical section.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

use super::store::Store;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::keyspace::{Bounds, bounds_of, prefix_bounds};
use crate::numbers::Sequence;
use crate::options::Durability;
use crate::read::range::Range;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Batch, Expect, Expiry, Outcome, Payload, Reads, is_between};

/// How many times [`Store::transact`] runs a transaction before it fails. The limit ends the starvation of a
/// transaction that always conflicts.
const ATTEMPTS: u32 = 100;

/// A running transaction; see [`Store::transaction`].
///
/// Dropping it discards its writes, which are in memory until the commit. It holds a snapshot, so keep it
/// short.
#[derive(Debug)]
pub struct Transaction {
    store: Store,
    snapshot: Snapshot,
    reads: Reads,
    writes: BTreeMap<Vec<u8>, Write>,
    durability: Option<Durability>,
}

/// A buffered write to a key.
#[derive(Clone, Debug)]
enum Write {
    Put { value: Payload<'static>, expiry: Expiry },
    Delete,
}

impl Write {
    /// The value that this transaction reads after the write.
    fn value(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self {
            Self::Put { value, .. } => value.bytes().map(Some).ok_or_else(|| {
                let text = format!(
                    "{} was put as a stream by this transaction, and can be read when it has committed",
                    escape_key(key)
                );
                Error::new(ErrorKind::InvalidInput, text)
            }),
            Self::Delete => Ok(None),
        }
    }
}

/// # Transactions
impl Store {
    /// Begins a transaction. It reads the store as it is now, and its own writes.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put("stock", "3")?;
    /// let mut transaction = store.transaction()?;
    /// let left: u32 = std::str::from_utf8(&transaction.get("stock")?.unwrap_or_default())?.parse()?;
    /// transaction.put("stock", (left - 1).to_string()).put("order", "1 piece");
    /// transaction.commit()?; // fails with `Conflict` if someone else has changed the stock meanwhile
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::snapshot`].
    pub fn transaction(&self) -> Result<Transaction> {
        let snapshot = self.snapshot()?;
        let reads = Reads::new(snapshot.pinned.view);
        Ok(Transaction { store: self.clone(), snapshot, reads, writes: BTreeMap::new(), durability: None })
    }

    /// Runs `run` in a transaction and commits it. If another commit interferes, runs it again from the
    /// start. Returns the result of the run that was committed. An error from `run` ends the transaction, and
    /// nothing is written. To return errors of your own type, use [`Store::try_transact`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let visits = store.transact(|transaction| {
    ///     let visits = transaction.get("visits")?.map_or(0, |value| value.len()) + 1;
    ///     transaction.put("visits", "|".repeat(visits));
    ///     Ok(visits)
    /// })?;
    /// assert_eq!(visits, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Transaction::commit`], and any error of `run`. [`ErrorKind::Conflict`] only after a hundred
    /// conflicts in a row: the transaction then reads too much, or too many others write the same keys.
    pub fn transact<T>(&self, run: impl FnMut(&mut Transaction) -> Result<T>) -> Result<T> {
        self.try_transact(run)
    }

    /// [`Store::transact`] with an error type of your own, into which errors of the store are converted. An
    /// error from `run` rolls the transaction back and is returned to the caller.
    ///
    /// ```
    /// # use pentad_engine::{Error, Store};
    /// #[derive(Debug)]
    /// enum SaleError {
    ///     SoldOut,
    ///     Store(Error),
    /// }
    ///
    /// impl From<Error> for SaleError {
    ///     fn from(error: Error) -> Self {
    ///         Self::Store(error)
    ///     }
    /// }
    ///
    /// fn sell(store: &Store, item: &str) -> Result<usize, SaleError> {
    ///     store.try_transact(|transaction| {
    ///         let stock = transaction.get(item)?.map_or(0, |stock| stock.len());
    ///         let left = stock.checked_sub(1).ok_or(SaleError::SoldOut)?;
    ///         transaction.put(item, "|".repeat(left));
    ///         Ok(left)
    ///     })
    /// }
    /// # let dir = tempfile::tempdir()?;
    /// # let store = Store::open(dir.path())?;
    ///
    /// store.put("tea", "|")?;
    /// assert!(matches!(sell(&store, "tea"), Ok(0)));
    /// assert!(matches!(sell(&store, "tea"), Err(SaleError::SoldOut)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::transact`].
    pub fn try_transact<T, E: From<Error>>(
        &self,
        mut run: impl FnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut attempt = 1;
        loop {
            let mut transaction = self.transaction()?;
            let result = run(&mut transaction)?;
            match transaction.commit() {
                // A conflict means that another commit succeeded, so the system as a whole makes progress.
                Err(error) if error.kind() == ErrorKind::Conflict && attempt < ATTEMPTS => attempt += 1,
                committed => return committed.map(|_| result).map_err(E::from),
            }
        }
    }
}

impl Transaction {
    /// The last commit that the transaction sees.
    pub fn sequence(&self) -> Sequence {
        self.snapshot.sequence()
    }

    /// The value of `key`: the transaction's own write, or else the value in its snapshot. In the latter case
    /// the commit depends on that value.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`].
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let key = key.as_ref();
        if let Some(write) = self.writes.get(key) {
            return write.value(key);
        }
        if !self.reads.keys.contains(key) {
            self.reads.keys.insert(key.to_vec());
        }
        Ok(self.snapshot.get(key)?.map(Bytes::from))
    }

    /// The rows with keys in `bounds`, ascending: those of the snapshot, merged with the transaction's own
    /// writes. The commit depends on the whole range, however many rows are taken: it fails if any of its
    /// keys was written or added.
    pub fn range<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> Rows {
        self.rows(bounds_of(&bounds))
    }

    /// All rows; see [`Transaction::range`].
    pub fn iter(&mut self) -> Rows {
        self.rows((Bound::Unbounded, Bound::Unbounded))
    }

    /// The rows whose keys start with `prefix`; see [`Transaction::range`].
    pub fn prefix(&mut self, prefix: impl AsRef<[u8]>) -> Rows {
        self.rows(prefix_bounds(prefix.as_ref()))
    }

    fn rows(&mut self, bounds: Bounds) -> Rows {
        let (lower, upper) = (bounds.0.as_ref().map(Vec::as_slice), bounds.1.as_ref().map(Vec::as_slice));
        let written: Vec<_> = self
            .writes
            .iter()
            .filter(|(key, _)| is_between(key, lower, upper))
            .map(|(key, write)| (Bytes::copy_from_slice(key), write.value(key)))
            .collect();
        let stored = Range::new(self.snapshot.pinned.clone(), bounds.clone());
        self.reads.ranges.push(bounds);
        Rows { stored: stored.peekable(), written: written.into_iter().peekable() }
    }

    /// Stores `value` under `key` when the transaction commits, and clears a deadline that the key had.
    /// Borrowed values are copied.
    pub fn put<'v>(&mut self, key: impl AsRef<[u8]>, value: impl Into<Payload<'v>>) -> &mut Self {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores `value` under `key` until `expiry`. A time to live begins at the commit.
    pub fn put_expiring<'v>(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Payload<'v>>,
        expiry: impl Into<Expiry>,
    ) -> &mut Self {
        let write = Write::Put { value: value.into().into_owned(), expiry: expiry.into() };
        self.writes.insert(key.as_ref().to_vec(), write);
        self
    }

    /// Deletes `key`, if it exists, when the transaction commits.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.writes.insert(key.as_ref().to_vec(), Write::Delete);
        self
    }

    /// The durability of the commit instead of the store's default.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.durability = Some(durability);
        self
    }

    /// Commits all writes in one commit, or none of them. A transaction without writes commits without
    /// validation, because it has read a consistent view.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`]. [`ErrorKind::Conflict`] when a key that was read has been written since, or a
    /// key was added to a range that was read. Nothing was written then; run the transaction again.
    pub fn commit(self) -> Result<Outcome> {
        // The snapshot stays pinned until the commit is decided.
        let Self { store, snapshot, reads, writes, durability } = self;
        let mut batch = Batch::new();
        if !writes.is_empty() && store.handle.is_shared() {
            // The leader may be another process, in which the snapshot pins nothing.
            for key in reads.keys {
                let info = snapshot.entry_info(&key)?;
                batch.when(key, info.map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence)));
            }
            for bounds in reads.ranges {
                batch.when_range(bounds.clone(), snapshot.count(bounds)?, snapshot.sequence());
            }
        } else if !writes.is_empty() {
            batch.require_unchanged(reads);
        }
        if let Some(durability) = durability {
            batch.durability(durability);
        }
        for (key, write) in writes {
            match write {
                Write::Put { value, expiry } => batch.put_expiring(key, value, expiry),
                Write::Delete => batch.delete(key),
            };
        }
        let outcome = store.commit(batch)?;
        if outcome.applied {
            return Ok(outcome);
        }
        let text = "another commit changed data that the transaction read; nothing was written, run it again";
        Err(Error::new(ErrorKind::Conflict, text))
    }
}

/// Rows as a transaction sees them, in ascending order.
#[derive(Debug)]
pub struct Rows {
    stored: Peekable<Range>,
    written: Peekable<std::vec::IntoIter<(Bytes, Result<Option<Bytes>>)>>,
}

impl Iterator for Rows {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let stored = match self.stored.peek() {
                Some(Ok((key, _))) => Some(key),
                Some(Err(_)) => return self.stored.next().map(|row| row.map(into_bytes)),
                None => None,
            };
            let Some((written, _)) = self.written.peek() else {
                return self.stored.next().map(|row| row.map(into_bytes));
            };
            if let Some(stored) = stored {
                if stored < written {
                    return self.stored.next().map(|row| row.map(into_bytes));
                }
                if stored == written {
                    self.stored.next();
                }
            }
            if let Some((key, value)) = self.written.next()
                && let Some(value) = value.transpose()
            {
                return Some(value.map(|value| (key, value)));
            }
        }
    }
}

fn into_bytes((key, value): (Bytes, crate::value::Value)) -> (Bytes, Bytes) {
    (key, value.into())
}
