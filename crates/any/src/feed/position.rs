//! Creates, reads and moves the stored record of a feed.
//!
//! Invariant: a record changes only under the condition that it is still the one that the writer has read.

use std::sync::Arc;

use futures_util::FutureExt as _;
use pentad_core::feeds::{FEEDS, NAME_BYTES_MAX, Phase, Record, record_key};
use pentad_core::limits::KEY_BYTES_MAX;
use pentad_keyspace::Consistency::Linearizable;
use pentad_keyspace::feeds::history_id;
use pentad_keyspace::{
    Batch, Bytes, Error, ErrorKind, Expect, Expiry, KeyRange, Keyspace, Lookup, Result, Scan, Transaction,
    escape_key,
};

/// The place of a feed's record.
#[derive(Debug)]
pub(super) struct Position {
    /// The namespace [`FEEDS`].
    records: Arc<dyn Keyspace>,
    key: Bytes,
    name: Arc<str>,
    prefix: Bytes,
    history: u128,
}

/// The move of a record that acknowledges a batch.
#[derive(Clone, Debug)]
pub(super) struct Step {
    key: Bytes,
    name: Arc<str>,
    from: Bytes,
    to: Bytes,
}

fn key_of(keyspace: &dyn Keyspace, name: &str) -> Result<Bytes> {
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        let text =
            format!("the name of a feed must have 1 to {NAME_BYTES_MAX} bytes, but has {}", name.len());
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(record_key(keyspace.name(), name).into())
}

pub(super) async fn drop_feed(keyspace: &dyn Keyspace, name: &str) -> Result<bool> {
    let key = key_of(keyspace, name)?;
    let Some(records) = keyspace.find_namespace(FEEDS, Linearizable).await? else { return Ok(false) };
    let mut batch = Batch::new();
    batch.delete(key);
    Ok(records.commit(batch).await?.deleted > 0)
}

impl Position {
    /// Creates the record of a new feed.
    pub(super) async fn open(keyspace: &dyn Keyspace, name: &str, prefix: &[u8]) -> Result<Self> {
        let key = key_of(keyspace, name)?;
        if prefix.len() > KEY_BYTES_MAX {
            let text = format!("the prefix of a feed may have at most {KEY_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let history = history_id(keyspace).await?;
        // A token that cannot read the keys must not leave a feed behind. The answer also dates the new record.
        let first_key = Scan { limit: 1, ..Scan::keys(KeyRange::prefix(prefix)) };
        let (sequence, _) = keyspace.scan(first_key, Linearizable).await?;

        let records = keyspace.open_namespace(FEEDS).await?;
        let prefix = Bytes::copy_from_slice(prefix);
        let new = Record { history, prefix: prefix.clone(), next: sequence + 1, phase: Phase::New };
        let mut batch = Batch::new();
        batch.when(&key, Expect::Absent).put(&key, new.encode());
        records.commit(batch).await?;
        let position = Self { records, key, name: name.into(), prefix, history };
        position.read_with_prefix().await?;
        Ok(position)
    }

    /// The stored record. Fails unless this consumer can continue there.
    pub(super) async fn read(&self) -> Result<Record> {
        let record = self.read_with_prefix().await?;
        if record.history != self.history {
            return Err(self.lost(
                "its position stems from before a restore, a repair, a recovery or the growth into a cluster",
            ));
        }
        Ok(record)
    }

    async fn read_with_prefix(&self) -> Result<Record> {
        let name = &self.name;
        let Some(value) = self.records.get(Lookup::Key(&self.key), Linearizable).await? else {
            let text = format!("the feed {name:?} was dropped; open it again to begin anew");
            return Err(Error::new(ErrorKind::KeyNotFound, text));
        };
        let record = Record::decode(&value).ok_or_else(|| self.lost("its stored position is unreadable"))?;
        if record.prefix != self.prefix {
            let prefix = escape_key(&record.prefix);
            let text = format!(
                "the feed {name:?} follows the prefix {prefix}; choose another name, or drop that feed"
            );
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        Ok(record)
    }

    /// The last commit of the store.
    pub(super) async fn newest_commit(&self) -> Result<u64> {
        Ok(self.records.status(Linearizable).await?.sequence)
    }

    /// The error of a feed that cannot continue.
    pub(super) fn lost(&self, reason: impl std::fmt::Display) -> Error {
        let text =
            format!("the feed {:?} is lost: {reason}. To begin anew, drop it and open it again", self.name);
        Error::new(ErrorKind::NotRetained, text)
    }

    pub(super) fn step(&self, from: &Record, to: &Record) -> Step {
        let name = Arc::clone(&self.name);
        Step { key: self.key.clone(), name, from: from.encode().into(), to: to.encode().into() }
    }
}

/// Selects the caller's namespace again when it is dropped, so that no later write goes to [`FEEDS`].
struct Selection<'t> {
    namespace: String,
    transaction: &'t mut Transaction,
}

impl Drop for Selection<'_> {
    fn drop(&mut self) {
        let selected = self.transaction.in_namespace(&self.namespace).now_or_never();
        assert!(
            matches!(selected, Some(Ok(_))),
            "a transaction selects a namespace that it has used at once"
        );
    }
}

impl Step {
    /// Moves the record in a commit of its own, through any keyspace of the store.
    pub(super) async fn commit(&self, keyspace: &dyn Keyspace) -> Result<()> {
        let mut batch = Batch::new();
        batch.in_namespace(FEEDS);
        batch.when(&self.key, Expect::Value(self.from.clone())).put(&self.key, &self.to);
        if keyspace.commit(batch).await?.applied { Ok(()) } else { Err(self.overtaken()) }
    }

    /// Moves the record in a transaction, whose selected namespace stays.
    pub(super) async fn add_to(&self, transaction: &mut Transaction) -> Result<()> {
        let selection = Selection { namespace: transaction.namespace().to_owned(), transaction };
        let transaction = &mut *selection.transaction;
        transaction.in_namespace(FEEDS).await.map_err(|error| match error.kind() {
            ErrorKind::InvalidInput => Error::new(
                error.kind(),
                "`begin_write` does not lock the position of a feed; acknowledge in `transact`",
            ),
            _ => error,
        })?;
        if transaction.get(&self.key).await?.as_ref() != Some(&self.from) {
            return Err(self.overtaken());
        }
        transaction.put(&self.key, self.to.clone(), Expiry::Never);
        Ok(())
    }

    fn overtaken(&self) -> Error {
        let text = format!(
            "the feed {:?} no longer stands before this batch: it was acknowledged or dropped meanwhile; take the next batch",
            self.name
        );
        Error::new(ErrorKind::ConditionFailed, text)
    }
}
