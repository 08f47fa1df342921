//! The keys as a round of commands sees and changes them: an optimistic transaction.
//!
//! Invariants: a command sees the changes of the commands before it. Nothing reaches the store before [`Transaction::commit`], which writes
//! all changes in one commit, and only if every key that a change depends on is still as it was read.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use pentad_client::{Batch, Caller as _, Consistency, Expect, Expiry, Failure, Keys, Within};
use pentad_cluster_backend::Guest;

/// When a value ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deadline {
    Never,
    After(Duration),
    AtNs(u64),
}

/// A key as the commands see it.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The commit that wrote it; `None` when a command before has.
    pub(crate) version: Option<u64>,
    pub(crate) deadline: Deadline,
    pub(crate) value_bytes: usize,
}

/// A key in the store.
#[derive(Clone, Debug)]
struct Stored {
    version: u64,
    deadline: Deadline,
    value_bytes: usize,
    /// The commit that this was read of.
    sequence: u64,
}

/// A pending change of a key.
#[derive(Clone, Debug)]
enum Change {
    Put(Bytes, Deadline),
    Expire(Deadline),
    Delete,
}

/// A round of commands on one namespace.
#[derive(Debug)]
pub(crate) struct Transaction<'g> {
    guest: &'g Guest,
    namespace: &'g str,
    /// Keys that were looked at, and that changes may depend on.
    stored: HashMap<Bytes, Option<Stored>>,
    /// Values that were read.
    values: HashMap<Bytes, Option<Bytes>>,
    changes: HashMap<Bytes, Change>,
    /// In the order of the first change, so that the commit lists them so.
    changed: Vec<Bytes>,
    /// Store time of the last look, in nanoseconds since 1970.
    now_ns: u64,
    /// Bytes of values that were read.
    read_bytes: usize,
    /// The first read waits until the replica is current. All commands arrived before that, so the later reads
    /// are linearizable without waiting.
    consistency: Consistency,
    /// Whether plain reads have to be true when the changes are, as in a block of MULTI.
    pub(crate) is_atomic: bool,
}

impl<'g> Transaction<'g> {
    pub(crate) fn new(guest: &'g Guest, namespace: &'g str) -> Self {
        Self {
            guest,
            namespace,
            stored: HashMap::new(),
            values: HashMap::new(),
            changes: HashMap::new(),
            changed: Vec::new(),
            now_ns: 0,
            read_bytes: 0,
            consistency: Consistency::Linearizable,
            is_atomic: false,
        }
    }

    /// The keys in the store, without the changes.
    pub(crate) fn keys(&self) -> Keys<Within<'_, &Guest>> {
        Keys::new(self.guest).reading(self.consistency).in_namespace(self.namespace)
    }

    /// The longest value that the node takes.
    pub(crate) fn value_bytes_max(&self) -> usize {
        self.guest.limits().kv_value_bytes_max
    }

    /// How many bytes of values were read from the store.
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// Store time, in nanoseconds since 1970. Only after a look at a key.
    pub(crate) fn now_ns(&self) -> u64 {
        self.now_ns
    }

    /// The key without its value; `None` if it is not there. The commit depends on it.
    pub(crate) async fn look(&mut self, key: &Bytes) -> Result<Option<Entry>, Failure> {
        let stored = self.stored(key).await?;
        let there = stored.as_ref().map(|stored| Entry {
            version: Some(stored.version),
            deadline: stored.deadline,
            value_bytes: stored.value_bytes,
        });
        Ok(match self.changes.get(key) {
            None => there,
            Some(Change::Delete) => None,
            Some(Change::Put(value, deadline)) => {
                Some(Entry { version: None, deadline: *deadline, value_bytes: value.len() })
            }
            Some(Change::Expire(deadline)) => there.map(|entry| Entry { deadline: *deadline, ..entry }),
        })
    }

    async fn stored(&mut self, key: &Bytes) -> Result<Option<Stored>, Failure> {
        if let Some(stored) = self.stored.get(key) {
            return Ok(stored.clone());
        }
        let described = self.keys().describe(key).await?;
        self.consistency = Consistency::Eventual;
        let stored = described.as_ref().map(|described| Stored {
            version: described.modified_sequence,
            deadline: described.deadline_ns.map_or(Deadline::Never, Deadline::AtNs),
            value_bytes: usize::try_from(described.value_bytes).unwrap_or(usize::MAX),
            sequence: described.applied_sequence,
        });
        if let Some(described) = described {
            self.now_ns = described.now_ns;
        }
        self.stored.insert(key.clone(), stored.clone());
        Ok(stored)
    }

    /// The value for an answer. The commit depends on it only in an atomic transaction.
    pub(crate) async fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, Failure> {
        if self.depends_on(key) {
            return self.read(key).await;
        }
        let value = self.keys().get(key).await?;
        self.consistency = Consistency::Eventual;
        self.read_bytes += value.as_ref().map_or(0, Bytes::len);
        Ok(value)
    }

    fn depends_on(&self, key: &Bytes) -> bool {
        self.is_atomic || self.stored.contains_key(key) || self.changes.contains_key(key)
    }

    /// The values of several keys, all of one moment.
    pub(crate) async fn get_many(&mut self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Failure> {
        if !keys.iter().any(|key| self.depends_on(key)) {
            let values = self.keys().get_many(keys.to_vec()).await?;
            self.read_bytes += values.iter().flatten().map(Bytes::len).sum::<usize>();
            return Ok(values);
        }
        // The commit checks that these single reads saw one moment.
        self.is_atomic = true;
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            values.push(self.get(key).await?);
        }
        Ok(values)
    }

    /// The value for a change. The commit depends on it.
    pub(crate) async fn read(&mut self, key: &Bytes) -> Result<Option<Bytes>, Failure> {
        match self.changes.get(key) {
            Some(Change::Put(value, _)) => return Ok(Some(value.clone())),
            Some(Change::Delete) => return Ok(None),
            Some(Change::Expire(_)) | None => {}
        }
        let Some(stored) = self.stored(key).await? else { return Ok(None) };
        if let Some(value) = self.values.get(key) {
            return Ok(value.clone());
        }
        let value = self.keys().at(stored.sequence).get(key).await?;
        self.read_bytes += value.as_ref().map_or(0, Bytes::len);
        self.values.insert(key.clone(), value.clone());
        Ok(value)
    }

    /// Stores a value.
    pub(crate) fn put(&mut self, key: &Bytes, value: Bytes, deadline: Deadline) {
        self.change(key, Change::Put(value, deadline));
    }

    /// Changes when a key ends that is there.
    pub(crate) fn expire(&mut self, key: &Bytes, deadline: Deadline) {
        let change = match self.changes.get(key) {
            Some(Change::Put(value, _)) => Change::Put(value.clone(), deadline),
            _ => Change::Expire(deadline),
        };
        self.change(key, change);
    }

    /// Deletes a key.
    pub(crate) fn delete(&mut self, key: &Bytes) {
        self.change(key, Change::Delete);
    }

    fn change(&mut self, key: &Bytes, change: Change) {
        if self.changes.insert(key.clone(), change).is_none() {
            self.changed.push(key.clone());
        }
    }

    /// Writes the changes. Returns false if a key that they depend on has changed meanwhile; then nothing was written.
    pub(crate) async fn commit(self) -> Result<bool, Failure> {
        let is_one_view = self.stored.len() <= 1 || !self.is_atomic;
        if self.changes.is_empty() && is_one_view {
            return Ok(true);
        }
        let mut batch = Batch::new();
        for (key, stored) in &self.stored {
            let expect = match stored {
                Some(stored) => Expect::Unmodified(stored.version),
                None => Expect::Absent,
            };
            batch.require(key, expect);
        }
        for key in &self.changed {
            match &self.changes[key] {
                Change::Put(value, deadline) => batch.put_expiring(key, value, expiry(*deadline)),
                Change::Expire(deadline) => batch.set_expiry(key, expiry(*deadline)),
                Change::Delete => batch.delete(key),
            };
        }
        Ok(self.keys().commit(batch).await?.applied)
    }
}

fn expiry(deadline: Deadline) -> Expiry {
    match deadline {
        Deadline::Never => Expiry::Never,
        Deadline::After(time) => Expiry::After(time),
        Deadline::AtNs(at) => Expiry::AtNs(at),
    }
}
