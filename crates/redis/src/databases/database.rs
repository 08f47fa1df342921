//! One Redis database within a transaction. The commands on keys read and write through it.
//!
//! `Database` wraps the keyspace transaction of one namespace, which buffers the writes. It adds three
//! things:
//!
//! - the event of each write, such as `set` or `del`, for keyspace notifications;
//! - the counts of hits and misses, for INFO;
//! - the *transient* keys, which the transaction has created and then deleted. Their writes cancel out, so
//!   `Database::add_transient` adds them to the commit again.
//!
//! Invariants: the commit depends on every read. Every written key appears in the commit, even a transient
//! key, because WATCH and notifications read the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::{
    Batch, Capabilities, Expiry, Items, KeyRange, Lookup, Pending, Result, Row, Scan, Transaction,
};

/// Whether a command of the transaction may write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The reads need not be checked for conflicts.
    ReadOnly,
    ReadWrite,
}

pub(crate) struct Database {
    pub(super) namespace: Arc<str>,
    pub(super) transaction: Transaction,
    /// Whether the namespace exists. A database without a namespace reads as empty.
    pub(crate) exists: bool,
    mode: Mode,
    /// The time of the cluster when the attempt began.
    pub(crate) now_ns: u64,
    /// The name and the key of each event.
    pub(super) events: Vec<(&'static str, Bytes)>,
    /// The keys that the transaction has created and then deleted, with their last values.
    transient: BTreeMap<Bytes, Bytes>,
    /// The bytes of all values that were added to `transient`.
    transient_bytes: u64,
    /// The number of plain reads that have found a value.
    pub(super) hits: u64,
    /// The number of plain reads that have found no value.
    pub(super) misses: u64,
}

impl Database {
    pub(super) fn new(namespace: Arc<str>, transaction: Transaction, mode: Mode, now_ns: u64) -> Self {
        Self {
            namespace,
            transaction,
            exists: true,
            mode,
            now_ns,
            events: Vec::new(),
            transient: BTreeMap::new(),
            transient_bytes: 0,
            hits: 0,
            misses: 0,
        }
    }

    /// The limits and the features of the store.
    pub(crate) fn capabilities(&self) -> Capabilities {
        self.transaction.keyspace().capabilities()
    }

    /// The bytes of the values that the commit will write.
    pub(super) fn written_bytes(&self) -> u64 {
        self.transaction.written_bytes() + self.transient_bytes
    }

    /// The value of a key, for a command that changes it.
    pub(crate) async fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        self.transaction.get(key).await
    }

    /// The value of a key, for a plain read such as GET. It counts as a hit or a miss.
    pub(crate) async fn read(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        // Unlike `get`, `peek` does not make the commit depend on the value.
        let value = if self.mode == Mode::ReadOnly {
            self.transaction.peek(key).await?
        } else {
            self.get(key).await?
        };
        self.count_read(value.is_some());
        Ok(value)
    }

    /// The values of several keys, for a plain read. In a read-only transaction, the lookups count as one
    /// call against the rate of the token.
    pub(crate) async fn read_many(&mut self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        let values = if self.mode == Mode::ReadOnly {
            let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
            self.transaction.view().get_many(&lookups).await?
        } else {
            self.transaction.get_many(keys).await?
        };
        for value in &values {
            self.count_read(value.is_some());
        }
        Ok(values)
    }

    fn count_read(&mut self, is_hit: bool) {
        if is_hit {
            self.hits += 1;
        } else {
            self.misses += 1;
        }
    }

    /// The length, the expiry and the version of a key, without its value. Returns `None` if the key is
    /// absent.
    pub(crate) async fn info(&mut self, key: &[u8]) -> Result<Option<Pending>> {
        self.transaction.info(key).await
    }

    /// The expiry of a key, for a command that has read its value.
    pub(crate) async fn expiry(&mut self, key: &[u8]) -> Result<Expiry> {
        self.transaction.expiry(key).await
    }

    /// Looks several keys up together, for later calls of `Self::info`. In a bucket, each single lookup can
    /// cost a request.
    pub(crate) async fn prefetch_info(&mut self, keys: &[Bytes]) -> Result<()> {
        if keys.len() > 1 { self.transaction.prefetch_info(keys).await } else { Ok(()) }
    }

    pub(crate) fn scan(&mut self, scan: Scan) -> Items<Row> {
        self.transaction.scan(scan)
    }

    /// The check of WATCH: whether the key is unchanged. `version` is the sequence of the commit that had
    /// last written the key, or `None` if the key was absent.
    pub(crate) async fn has_version(&mut self, key: &[u8], version: Option<u64>) -> Result<bool> {
        if self.transaction.has_written(key) {
            return Ok(false);
        }
        let stored = self.info(key).await?.and_then(|entry| entry.stored);
        Ok(stored.map(|info| info.sequence) == version)
    }

    /// Puts `value`, and records `event`.
    pub(crate) fn put(&mut self, key: &Bytes, value: Bytes, expiry: Expiry, event: &'static str) {
        self.transaction.put(key, value, expiry);
        self.events.push((event, key.clone()));
    }

    /// Puts a copy of `value`, and records `event`. A short value needs no allocation.
    pub(crate) fn put_copy(&mut self, key: &Bytes, value: &[u8], expiry: Expiry, event: &'static str) {
        self.transaction.put_copy(key, value, expiry);
        self.events.push((event, key.clone()));
    }

    /// Changes the deadline of an existing key. A past deadline deletes the key.
    pub(crate) async fn set_expiry(&mut self, key: &Bytes, expiry: Expiry) -> Result<()> {
        if matches!(expiry, Expiry::At(deadline) if deadline <= self.now_ns) {
            return self.delete(key, "del").await;
        }
        self.transaction.set_expiry(key, expiry);
        let event = if expiry == Expiry::Never { "persist" } else { "expire" };
        self.events.push((event, key.clone()));
        Ok(())
    }

    /// Deletes an existing key, and records `event`.
    pub(crate) async fn delete(&mut self, key: &Bytes, event: &'static str) -> Result<()> {
        // The key is transient if this transaction has put it and the view does not have it.
        if self.transaction.has_written(key)
            && self.transaction.view().info(Lookup::Key(key)).await?.is_none()
            && let Some(value) = self.transaction.peek(key).await?
        {
            self.transient_bytes += value.len() as u64;
            self.transient.insert(key.clone(), value);
        }
        self.transaction.delete(key);
        self.events.push((event, key.clone()));
        Ok(())
    }

    /// Whether the namespace has typed tables whose names begin with `prefix`.
    pub(crate) async fn has_tables(&self, prefix: &[u8]) -> Result<bool> {
        self.transaction.has_tables_in(&KeyRange::prefix(prefix)).await
    }

    /// Deletes all keys, except the rows of typed tables.
    pub(crate) async fn clear(&mut self) -> Result<()> {
        // Keys that the transaction has written are deleted one by one, so that `delete` finds the transient
        // keys.
        for (_, key) in self.events.clone() {
            if self.info(&key).await?.is_some() {
                self.delete(&key, "del").await?;
            }
        }
        // Clearing is a write, and would needlessly create a missing namespace.
        if self.exists || self.transaction.has_writes() {
            self.transaction.clear();
        }
        Ok(())
    }

    /// Adds a put and a delete to `batch` for each transient key, which would otherwise leave no trace in the
    /// commit.
    pub(super) async fn add_transient(&mut self, batch: &mut Batch) -> Result<()> {
        for (key, value) in std::mem::take(&mut self.transient) {
            // A key that was put once more is in the commit anyway.
            if self.info(&key).await?.is_none() {
                batch.in_namespace(&self.namespace).put_content(&key, value, Expiry::Never).delete(&key);
            }
        }
        Ok(())
    }
}
