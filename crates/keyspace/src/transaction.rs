//! Optimistic transactions: they read one view, buffer their writes, and commit only if their reads still hold.
//!
//! Invariant: a committed transaction has the same effect as if it had run alone at the moment of its commit.
//! The backend evaluates the conditions in the order of its log.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};

use crate::batch::{Batch, Content, Durability, Expect, Expiry, Outcome, Step};
use crate::error::{Error, ErrorKind, Result};
use crate::keyspace::{At, Consistency, Keyspace, Turn};
use crate::range::KeyRange;
use crate::view::{Info, Items, Lookup, Row, Scan, View};

/// How often a transaction runs before it gives up.
const ATTEMPTS_MAX: u32 = 100;

/// A running transaction. Dropping it discards its writes.
///
/// ```
/// # use std::sync::Arc;
/// use pentad_keyspace::{ErrorKind, Expiry, Keyspace, Result, Transaction};
///
/// async fn append(keyspace: Arc<dyn Keyspace>, key: &str, suffix: &[u8]) -> Result<()> {
///     let mut transaction = Transaction::begin(keyspace).await?;
///     loop {
///         let value = transaction.get(key).await?.unwrap_or_default();
///         transaction.put(key, [&value, suffix].concat().into(), Expiry::Never);
///         match transaction.commit().await {
///             Err(error) if error.kind() == ErrorKind::Conflict => transaction = transaction.again().await?,
///             committed => return committed.map(drop),
///         }
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Transaction {
    keyspace: Arc<dyn Keyspace>,
    view: Arc<dyn View>,
    /// The keys that the commit depends on.
    keys: BTreeMap<Bytes, Option<Info>>,
    ranges: Vec<KeyRange>,
    /// Each write has the rank of the first change to its key, so that the commit lists them in that order.
    writes: BTreeMap<Bytes, (usize, Write)>,
    written_bytes: u64,
    /// Whether the commit deletes all keys before its writes.
    is_cleared: bool,
    /// The keys that the commit has tried to write. The turn of the next attempt covers them.
    targets: Vec<KeyRange>,
    durability: Durability,
    attempt: u32,
    turn: Option<Turn>,
}

#[derive(Clone, Debug)]
enum Write {
    Put(Bytes, Expiry),
    SetExpiry(Expiry),
    Delete,
}

impl Write {
    fn bytes(&self) -> u64 {
        match self {
            Self::Put(value, _) => value.len() as u64,
            Self::SetExpiry(_) | Self::Delete => 0,
        }
    }
}

/// An entry as a transaction would leave it, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The metadata in the view; `None` if the transaction has put the key.
    pub stored: Option<Info>,
    /// The length of the value.
    pub length: u64,
    /// When the entry expires.
    pub expiry: Expiry,
}

impl Transaction {
    /// Begins a transaction on the current state.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::view`].
    pub async fn begin(keyspace: Arc<dyn Keyspace>) -> Result<Self> {
        Self::begin_with(keyspace, Consistency::Linearizable).await
    }

    /// Like [`Transaction::begin`], on a view that may lag behind. This saves a round trip if the transaction
    /// reads nothing. A commit after a stale read is a conflict.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::view`].
    pub async fn begin_with(keyspace: Arc<dyn Keyspace>, consistency: Consistency) -> Result<Self> {
        let view = keyspace.view(At::Now(consistency)).await?;
        Ok(Self::on_view(keyspace, view))
    }

    /// Begins a transaction on a view of `keyspace`. Transactions in several namespaces can share one
    /// [view](View::namespace), and [one commit](Transaction::append_to).
    pub fn on_view(keyspace: Arc<dyn Keyspace>, view: Arc<dyn View>) -> Self {
        let (keys, ranges, writes, written_bytes, targets, durability, turn) = Default::default();
        let (is_cleared, attempt) = (false, 1);
        Self {
            keyspace,
            view,
            keys,
            ranges,
            writes,
            written_bytes,
            is_cleared,
            targets,
            durability,
            attempt,
            turn,
        }
    }

    /// Begins the next attempt after a conflict. It first waits for [its turn](Keyspace::turn) on the keys that
    /// this attempt has read or written.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::view`]. [`ErrorKind::Conflict`] after a hundred attempts.
    pub async fn again(self) -> Result<Self> {
        let Self { keyspace, view, keys, mut ranges, targets, attempt, turn, .. } = self;
        drop((view, turn));
        if attempt >= ATTEMPTS_MAX {
            let text =
                format!("the transaction conflicted with other commits {attempt} times; nothing was written");
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        ranges.extend(keys.into_keys().map(KeyRange::only).chain(targets));
        let turn = keyspace.turn(&ranges).await?;
        Ok(Self { attempt: attempt + 1, turn, ..Self::begin(keyspace).await? })
    }

    /// The keyspace of the transaction.
    pub fn keyspace(&self) -> &Arc<dyn Keyspace> {
        &self.keyspace
    }

    /// Whether the transaction has changed `key`.
    pub fn has_written(&self, key: impl AsRef<[u8]>) -> bool {
        self.write_of(key.as_ref()).is_some()
    }

    /// Whether the transaction has changed any key.
    pub fn has_writes(&self) -> bool {
        self.is_cleared || !self.writes.is_empty()
    }

    fn write_of(&self, key: &[u8]) -> Option<&Write> {
        self.writes.get(key).map(|(_, write)| write).or(self.is_cleared.then_some(&Write::Delete))
    }

    /// The bytes of the values that the commit will write.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// The view of the transaction, without its writes. The commit does not depend on reads from it.
    pub fn view(&self) -> &Arc<dyn View> {
        &self.view
    }

    /// The value of `key`: the transaction's own write, or else the value in its view. The commit depends on the
    /// latter.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let key = key.as_ref();
        if self.keys.contains_key(key) || self.own_value(key).is_some() {
            return self.peek(key).await;
        }
        let (value, info) = self.view.entry(Lookup::Key(key)).await?.unzip();
        self.keys.insert(Bytes::copy_from_slice(key), info);
        Ok(value)
    }

    /// Like [`Transaction::get`], but the commit does not depend on the value.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn peek(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        match self.own_value(key.as_ref()) {
            Some(value) => Ok(value),
            None => self.view.get(Lookup::Key(key.as_ref())).await,
        }
    }

    fn own_value(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self.write_of(key)? {
            Write::Put(value, _) => Some(Some(value.clone())),
            Write::Delete => Some(None),
            Write::SetExpiry(_) => None,
        }
    }

    /// Like [`Transaction::get`], for the entry without its value.
    ///
    /// # Errors
    ///
    /// As [`View::info`].
    pub async fn info(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Pending>> {
        let key = key.as_ref();
        let expiry = match self.write_of(key) {
            Some(Write::Delete) => return Ok(None),
            Some(Write::Put(value, expiry)) => {
                return Ok(Some(Pending { stored: None, length: value.len() as u64, expiry: *expiry }));
            }
            Some(Write::SetExpiry(expiry)) => Some(*expiry),
            None => None,
        };
        if !self.keys.contains_key(key) {
            let info = self.view.info(Lookup::Key(key)).await?;
            self.keys.insert(Bytes::copy_from_slice(key), info);
        }
        let pending = |info: Info| Pending {
            stored: Some(info),
            length: info.length,
            expiry: expiry.unwrap_or(info.deadline.into()),
        };
        Ok(self.keys[key].map(pending))
    }

    /// The rows of the view, merged with the transaction's own writes. The commit depends on the whole range,
    /// however many rows are read.
    pub fn scan(&mut self, scan: Scan) -> Items<Row> {
        self.ranges.push(scan.range.clone());
        self.peek_scan(scan)
    }

    /// Like [`Transaction::scan`], but the commit does not depend on the range. Rows that the transaction has
    /// put have their values and no deadlines.
    pub fn peek_scan(&self, scan: Scan) -> Items<Row> {
        let (reverse, limit) = (scan.reverse, scan.limit);
        let own = self.writes.keys().filter(|key| scan.range.holds(key));
        let mut own: Vec<_> = own.filter_map(|key| Some((key.clone(), self.own_value(key)?))).collect();
        if !reverse {
            // They are taken from the end.
            own.reverse();
        }
        let stored = match self.is_cleared {
            true => stream::empty().boxed(),
            false => self.view.scan(Scan { limit: limit.saturating_add(own.len()), ..scan }),
        };
        let rows = stream::unfold((stored.peekable(), own), move |(mut stored, mut own)| async move {
            loop {
                let next = Pin::new(&mut stored).peek().await;
                let is_stored_first = match (next, own.last()) {
                    (Some(Ok(row)), Some((key, _))) => row.key != *key && (row.key < *key) != reverse,
                    (Some(_), _) | (None, None) => true,
                    (None, Some(_)) => false,
                };
                if is_stored_first {
                    return Some((stored.next().await?, (stored, own)));
                }
                let (key, value) = own.pop()?;
                Pin::new(&mut stored).next_if(|row| row.as_ref().is_ok_and(|row| row.key == key)).await;
                if value.is_some() {
                    return Some((Ok(Row { key, value, deadline: None }), (stored, own)));
                }
            }
        });
        rows.take(limit).fuse().boxed()
    }

    /// Stores `value` under `key` at the commit. A time to live begins then.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: Bytes, expiry: Expiry) -> &mut Self {
        self.write(key.as_ref(), Write::Put(value, expiry))
    }

    /// Changes the deadline of `key` at the commit, if the key exists.
    pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: Expiry) -> &mut Self {
        let write = match self.own_value(key.as_ref()) {
            Some(Some(value)) => Write::Put(value, expiry),
            Some(None) => Write::Delete,
            None => Write::SetExpiry(expiry),
        };
        self.write(key.as_ref(), write)
    }

    /// Deletes `key` at the commit, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.write(key.as_ref(), Write::Delete)
    }

    /// Deletes all keys at the commit, except those that the transaction puts after this call.
    pub fn clear(&mut self) -> &mut Self {
        self.writes.clear();
        (self.is_cleared, self.written_bytes) = (true, 0);
        self
    }

    /// Sets the durability of the commit.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.durability = durability;
        self
    }

    fn write(&mut self, key: &[u8], write: Write) -> &mut Self {
        let rank = self.writes.get(key).map_or(self.writes.len(), |(rank, _)| *rank);
        self.written_bytes += write.bytes();
        let replaced = self.writes.insert(Bytes::copy_from_slice(key), (rank, write));
        self.written_bytes -= replaced.map_or(0, |(_, write)| write.bytes());
        self
    }

    /// Commits all writes, or none. A transaction without writes has read one view, and needs no commit.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::commit`]. [`ErrorKind::Conflict`] if a key that was read has changed or expired, or a key was
    /// added to a range that was read. [`Transaction::again`] then begins the next attempt.
    pub async fn commit(&mut self) -> Result<Outcome> {
        self.commit_with(Batch::new()).await
    }

    /// Like [`Transaction::commit`], with the steps of `more` after the transaction's own. If one of their
    /// conditions does not hold, that is a conflict too.
    ///
    /// # Errors
    ///
    /// As [`Transaction::commit`].
    pub async fn commit_with(&mut self, more: Batch) -> Result<Outcome> {
        let Some(batch) = self.take_batch(more).await? else { return Ok(nothing_written()) };
        let outcome = self.keyspace.commit(batch).await;
        self.settle(outcome)
    }

    /// Like [`Transaction::commit`], with [`Keyspace::commit_blocking`].
    ///
    /// # Errors
    ///
    /// As [`Transaction::commit`].
    pub fn commit_blocking(&mut self) -> Result<Outcome> {
        let Some(batch) = crate::wait(self.take_batch(Batch::new()))? else { return Ok(nothing_written()) };
        let outcome = self.keyspace.commit_blocking(batch);
        self.settle(outcome)
    }

    /// Ends the transaction, and adds its conditions and writes to a batch for [`Transaction::commit_with`].
    /// The batch then has the namespace of this transaction selected.
    ///
    /// # Errors
    ///
    /// As [`View::count`].
    pub async fn append_to(mut self, batch: &mut Batch) -> Result<()> {
        batch.in_namespace(self.keyspace.name());
        self.move_steps(batch).await
    }

    async fn move_steps(&mut self, batch: &mut Batch) -> Result<()> {
        for (key, info) in &self.keys {
            let expect = info.map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence));
            batch.push(Step::When { key: key.clone(), expect });
        }
        for range in &self.ranges {
            batch.when_range(range.clone(), self.view.count(range.clone()).await?, self.view.sequence());
        }
        if std::mem::take(&mut self.is_cleared) {
            batch.delete_range(KeyRange::ALL);
        }
        let mut writes = Vec::from_iter(std::mem::take(&mut self.writes));
        writes.sort_unstable_by_key(|(_, (rank, _))| *rank);
        batch.steps.extend(writes.into_iter().map(|(key, (_, write))| match write {
            Write::Put(value, expiry) => Step::Put { key, value: Content::Bytes(value), expiry },
            Write::SetExpiry(expiry) => Step::SetExpiry { key, expiry },
            Write::Delete => Step::Delete { key },
        }));
        self.written_bytes = 0;
        Ok(())
    }

    async fn take_batch(&mut self, mut batch: Batch) -> Result<Option<Batch>> {
        if !self.has_writes() && batch.is_empty() {
            self.turn = None;
            return Ok(None);
        }
        let more = std::mem::take(&mut batch.steps);
        self.move_steps(&mut batch).await?;
        batch.steps.extend(more);
        if !(self.keys.is_empty() && self.ranges.is_empty()) {
            self.targets = targets_of(&batch);
        }
        (batch.durability, batch.turn) = (self.durability, self.turn.as_ref().map(|turn| turn.id));
        Ok(Some(batch))
    }

    fn settle(&mut self, outcome: Result<Outcome>) -> Result<Outcome> {
        self.turn = None;
        let text = "another commit changed data that the transaction read; nothing was written, run it again";
        Some(outcome?).filter(|outcome| outcome.applied).ok_or_else(|| Error::new(ErrorKind::Conflict, text))
    }
}

/// The keys that a batch writes before it selects another namespace.
fn targets_of(batch: &Batch) -> Vec<KeyRange> {
    let mut targets = Vec::new();
    for step in &batch.steps {
        match step {
            Step::InNamespace(_) => break,
            Step::Put { key, .. }
            | Step::Delete { key }
            | Step::DeleteWithHashed { key }
            | Step::Increment { key, .. }
            | Step::SetExpiry { key, .. } => targets.push(KeyRange::only(key.clone())),
            Step::Rename { from, to } => targets.extend([from, to].map(|key| KeyRange::only(key.clone()))),
            Step::DeleteRange { range } => targets.push(range.clone()),
            Step::When { .. }
            | Step::WhenRange { .. }
            | Step::PutHashed { .. }
            | Step::DeleteHashed { .. }
            | Step::DropNamespace(_) => {}
        }
    }
    targets
}

fn nothing_written() -> Outcome {
    Outcome { applied: true, ..Outcome::default() }
}
