//! Optimistic transactions: they read one view, buffer their writes, and commit only if their reads still hold.
//!
//! Invariants: a committed transaction has the same effect as if it had run alone at the moment of its commit.
//! After a failed read, or a commit that failed or was dropped, no commit succeeds.

mod overlay;
mod part;
mod rows;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use pentad_turns::{Claim, Retries, Span, Watchdog};

use self::part::{Part, Write};
use self::rows::Dependency;
pub use self::rows::Rows;
use crate::batch::{Batch, Durability, Expiry, Outcome, Step};
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::keyspace::{At, Consistency, Keyspace, Turn};
use crate::range::KeyRange;
use crate::view::{Info, Items, Lookup, Row, Scan, View};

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
    /// The first belongs to `keyspace`.
    parts: Vec<Part>,
    selected: usize,
    /// The keys of `keyspace` that [`Transaction::commit_with`] has added. The next turn covers them.
    targets: Vec<Span>,
    /// The error of the first failed read.
    failure: Arc<OnceLock<Error>>,
    stage: Stage,
    /// It applies to [`Transaction::rows`].
    dependency: Dependency,
    durability: Durability,
    retries: Retries,
    /// The turn, and whether it is a lock.
    turn: Option<(Turn, bool)>,
}

#[derive(Debug)]
enum Stage {
    Running,
    /// A later call finds this stage only if the future of the commit was dropped.
    Committing,
    Failed(Error),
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
    /// [view](View::namespace), and [one commit](Transaction::join).
    pub fn on_view(keyspace: Arc<dyn Keyspace>, view: Arc<dyn View>) -> Self {
        let parts = vec![Part::new(keyspace.name(), view)];
        let (selected, targets, failure, durability, retries, turn) = Default::default();
        let (stage, dependency) = (Stage::Running, Dependency::Whole);
        Self { keyspace, parts, selected, targets, failure, stage, dependency, durability, retries, turn }
    }

    /// Makes the commit depend only on the part of each later range that is read. The next attempts keep this.
    #[must_use]
    pub fn with_partial_ranges(self) -> Self {
        Self { dependency: Dependency::ReadPart, ..self }
    }

    /// Begins the next attempt after a conflict. It first waits for [its turn](Keyspace::claim) on the keys that
    /// this attempt has read or written. From the third attempt on, an expiry of these keys is no conflict.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::view`]. [`ErrorKind::Conflict`] after a hundred attempts.
    /// [`ErrorKind::Unavailable`] if a server grants no turn within the deadline of its client.
    pub async fn again(self) -> Result<Self> {
        self.again_under(None).await
    }

    /// For `pentad-any`: [`Transaction::again`] with a turn that `watchdog` may end.
    #[doc(hidden)]
    pub async fn again_under(self, watchdog: Option<&Watchdog>) -> Result<Self> {
        let Self { keyspace, parts, targets, dependency, mut retries, turn, .. } = self;
        drop(turn);
        let lost = retries.lose(|keys, has_whole_ranges| {
            parts.into_iter().for_each(|part| part.add_keys(keys, has_whole_ranges));
            targets.into_iter().for_each(|span| keys.add(keyspace.name(), span));
        });
        lost.map_err(|text| Error::new(ErrorKind::Conflict, text))?;
        let turn = match (retries.claim(), watchdog) {
            (Some(claim), Some(watchdog)) => {
                guarded_turn(Arc::clone(&keyspace), claim.clone(), watchdog).await?
            }
            (Some(claim), None) => turn_for(&*keyspace, claim).await?,
            (None, _) => None,
        };
        retries.begin_run();
        Ok(Self { dependency, retries, turn, ..Self::begin(keyspace).await? })
    }

    /// The id of this attempt's turn, for [`holding`](pentad_turns::holding).
    pub fn turn_id(&self) -> Option<u64> {
        self.turn.as_ref().map(|(turn, _)| turn.id)
    }

    /// The keyspace on which the transaction began.
    pub fn keyspace(&self) -> &Arc<dyn Keyspace> {
        &self.keyspace
    }

    /// Applies the following calls to the namespace `name`. The empty name means the main keyspace. All
    /// namespaces share the view and the commit.
    ///
    /// # Errors
    ///
    /// As [`View::namespace`]. [`ErrorKind::KeyNotFound`] if the view has no such namespace.
    pub async fn in_namespace(&mut self, name: &str) -> Result<&mut Self> {
        let found = self.parts.iter().position(|part| part.name == name);
        if found.is_none() {
            let absent = || {
                let text = format!(
                    "there is no namespace {} in {}",
                    escape_key(name.as_bytes()),
                    self.keyspace.place()
                );
                Error::new(ErrorKind::KeyNotFound, text)
            };
            let view =
                self.checked(self.view().namespace(name).await.and_then(|view| view.ok_or_else(absent)))?;
            self.parts.push(Part::new(name, view));
        }
        self.selected = found.unwrap_or(self.parts.len() - 1);
        Ok(self)
    }

    fn part(&self) -> &Part {
        &self.parts[self.selected]
    }

    /// Whether the transaction has changed `key`.
    pub fn has_written(&self, key: impl AsRef<[u8]>) -> bool {
        self.part().write_of(key.as_ref()).is_some()
    }

    /// Whether the transaction has changed any key.
    pub fn has_writes(&self) -> bool {
        self.parts.iter().any(Part::has_writes)
    }

    /// The bytes of the values that the commit will write.
    pub fn written_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.written_bytes).sum()
    }

    /// The view of the transaction, without its writes. The commit does not depend on reads from it.
    pub fn view(&self) -> &Arc<dyn View> {
        &self.part().view
    }

    /// Repeats the error of a commit, which has used up the writes.
    fn check_running(&self) -> Result<()> {
        match &self.stage {
            Stage::Running => Ok(()),
            Stage::Committing => {
                let text = "a commit of this transaction was cancelled, and may have been applied";
                Err(Error::new(ErrorKind::Other, text).with_unknown_outcome(true))
            }
            Stage::Failed(error) => Err(error.clone()),
        }
    }

    fn check_committable(&self) -> Result<()> {
        self.check_running()?;
        let Some(error) = self.failure.get() else { return Ok(()) };
        Err(error.clone().context("nothing was written, because a read of the transaction failed"))
    }

    /// Records the failure of a read.
    fn checked<T>(&self, read: Result<T>) -> Result<T> {
        read.inspect_err(|error| _ = self.failure.get_or_init(|| error.clone()))
    }

    /// The value of `key`: the transaction's own write, or else the value in its view. The commit depends on the
    /// latter.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        let (key, part) = (key.as_ref(), self.part());
        if part.keys.contains_key(key) || part.own_value(key).is_some() {
            return self.peek(key).await;
        }
        self.check_running()?;
        let (value, info) = self.checked(part.view.entry(Lookup::Key(key)).await)?.unzip();
        self.parts[self.selected].keys.insert(Bytes::copy_from_slice(key), info);
        Ok(value)
    }

    /// Like [`Transaction::get`] for each key, in their order. A cluster reads them in one call.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn get_many<K: AsRef<[u8]>>(
        &mut self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>> {
        self.check_running()?;
        let keys = Vec::from_iter(keys.into_iter().map(|key| Bytes::copy_from_slice(key.as_ref())));
        let part = self.part();
        let stored = keys.iter().filter(|key| part.own_value(key).is_none());
        let lookups = Vec::from_iter(stored.map(|key| Lookup::Key(key)));
        let mut entries = self.checked(part.view.entry_many(&lookups).await)?.into_iter();
        let part = &mut self.parts[self.selected];
        Ok(Vec::from_iter(keys.into_iter().map(|key| {
            part.own_value(&key).unwrap_or_else(|| {
                let (value, info) = entries.next().flatten().unzip();
                part.keys.insert(key, info);
                value
            })
        })))
    }

    /// Like [`Transaction::get`], but the commit does not depend on the value.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn peek(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.check_running()?;
        match self.part().own_value(key.as_ref()) {
            Some(value) => Ok(value),
            None => self.checked(self.view().get(Lookup::Key(key.as_ref())).await),
        }
    }

    /// Like [`Transaction::get`], for the entry without its value.
    ///
    /// # Errors
    ///
    /// As [`View::info`].
    pub async fn info(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Pending>> {
        self.check_running()?;
        let key = key.as_ref();
        let expiry = match self.part().write_of(key) {
            Some(Write::Delete) => return Ok(None),
            Some(Write::Put(value, expiry)) => {
                return Ok(Some(Pending { stored: None, length: value.len() as u64, expiry: *expiry }));
            }
            Some(Write::SetExpiry(expiry)) => Some(*expiry),
            None => None,
        };
        if !self.part().keys.contains_key(key) {
            let info = self.checked(self.view().info(Lookup::Key(key)).await)?;
            self.parts[self.selected].keys.insert(Bytes::copy_from_slice(key), info);
        }
        let pending = |info: Info| Pending {
            stored: Some(info),
            length: info.length,
            expiry: expiry.unwrap_or(info.deadline.into()),
        };
        Ok(self.part().keys[key].map(pending))
    }

    /// Like [`Transaction::info`] for each key, with overlapping reads. Later calls of `info` read nothing for them.
    ///
    /// # Errors
    ///
    /// As [`View::info`].
    pub async fn prefetch_info(&mut self, keys: &[Bytes]) -> Result<()> {
        self.check_running()?;
        let part = self.part();
        let unread = keys.iter().filter(|key| !part.keys.contains_key(*key) && part.write_of(key).is_none());
        let unread = Vec::from_iter(unread.map(|key| Bytes::copy_from_slice(key)));
        let lookups = Vec::from_iter(unread.iter().map(|key| Lookup::Key(key)));
        let infos = self.checked(part.view.info_many(&lookups).await)?;
        self.parts[self.selected].keys.extend(unread.into_iter().zip(infos));
        Ok(())
    }

    /// The rows of the view, merged with the transaction's own writes. The commit depends on the whole range,
    /// however many rows are read, except after [`Transaction::with_partial_ranges`].
    pub fn rows(&mut self, scan: Scan) -> Rows {
        self.rows_with(scan, self.dependency)
    }

    /// [`Transaction::rows`] as a stream.
    pub fn scan(&mut self, scan: Scan) -> Items<Row> {
        self.rows(scan).into_items()
    }

    /// Like [`Transaction::scan`], but the commit does not depend on the range. Rows that the transaction has
    /// put have their values and no deadlines.
    pub fn peek_scan(&self, scan: Scan) -> Items<Row> {
        self.rows_with(scan, Dependency::None).into_items()
    }

    fn rows_with(&self, scan: Scan, dependency: Dependency) -> Rows {
        let view = self.check_running().map(|()| Arc::clone(self.view()));
        Rows::new(view, self.part().ranges(), Arc::clone(&self.failure), scan, dependency)
    }

    /// The first row of a scan. The commit depends only on the keys up to that row.
    ///
    /// # Errors
    ///
    /// As [`View::scan`].
    pub async fn first(&mut self, scan: Scan) -> Result<Option<Row>> {
        self.rows_with(Scan { limit: 1, ..scan }, Dependency::ReadPart).next().await.transpose()
    }

    /// Like [`Transaction::first`], and deletes the row at the commit.
    ///
    /// # Errors
    ///
    /// As [`View::scan`].
    pub async fn pop(&mut self, scan: Scan) -> Result<Option<Row>> {
        Ok(self.first(scan).await?.inspect(|row| _ = self.delete(&row.key)))
    }

    /// Stores `value` under `key` at the commit. A time to live begins then.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: Bytes, expiry: Expiry) -> &mut Self {
        self.write(key.as_ref(), Write::Put(value, expiry))
    }

    /// Changes the deadline of `key` at the commit, if the key exists.
    pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: Expiry) -> &mut Self {
        let write = match self.part().own_value(key.as_ref()) {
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

    /// Deletes the keys that `range` has at the commit, except those that the transaction puts after this call.
    /// The commit does not depend on them.
    pub fn delete_range(&mut self, range: KeyRange) -> &mut Self {
        self.parts[self.selected].delete_range(range);
        self
    }

    /// [`Transaction::delete_range`] for all keys.
    pub fn clear(&mut self) -> &mut Self {
        self.delete_range(KeyRange::ALL)
    }

    /// Sets the durability of the commit.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.durability = durability;
        self
    }

    fn write(&mut self, key: &[u8], write: Write) -> &mut Self {
        self.parts[self.selected].write(key, write);
        self
    }

    /// Commits all writes, or none. A transaction without writes has read one view, and needs no commit. If the
    /// future is dropped, the outcome is unknown.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::commit`]. [`ErrorKind::Conflict`] if a key that was read has changed or expired, or a key was
    /// added to a range that was read. [`Transaction::again`] then begins the next attempt. The error of a read, if
    /// one has failed. After an error or a dropped future, all reads and commits of this attempt fail.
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
        let Some((batch, _turn)) = self.prepare(more).await? else { return Ok(nothing_written()) };
        let outcome = self.keyspace.commit(batch).await;
        self.settle(outcome)
    }

    /// Like [`Transaction::commit`], with [`Keyspace::commit_blocking`].
    ///
    /// # Errors
    ///
    /// As [`Transaction::commit`].
    pub fn commit_blocking(&mut self) -> Result<Outcome> {
        let Some((batch, _turn)) = crate::wait(self.prepare(Batch::new()))? else {
            return Ok(nothing_written());
        };
        let outcome = self.keyspace.commit_blocking(batch);
        self.settle(outcome)
    }

    /// Takes over the reads and writes of a transaction in other namespaces of the same view. Unlike with
    /// [`Transaction::append_to`], the next turn covers their keys.
    ///
    /// # Errors
    ///
    /// `other` cannot commit. [`ErrorKind::InvalidInput`] if it has another view, or one of the same namespaces.
    pub fn join(&mut self, other: Self) -> Result<()> {
        self.checked(other.check_committable())?;
        let is_shared = |part: &Part| self.parts.iter().any(|own| own.name == part.name);
        if other.view().sequence() != self.view().sequence() || other.parts.iter().any(is_shared) {
            let text = "only transactions in different namespaces of one view can be joined";
            return self.checked(Err(Error::new(ErrorKind::InvalidInput, text)));
        }
        self.parts.extend(other.parts);
        Ok(())
    }

    /// Ends the transaction, and adds its conditions and writes to a batch for [`Transaction::commit_with`].
    /// The batch then has the namespace of this transaction selected.
    ///
    /// # Errors
    ///
    /// As [`View::count`]. The error of an earlier read or commit.
    pub async fn append_to(mut self, batch: &mut Batch) -> Result<()> {
        self.check_committable()?;
        let mut own = Batch::new();
        self.add_steps(&mut own, false).await?;
        batch.in_namespace(self.keyspace.name()).steps.extend(own.steps);
        Ok(())
    }

    async fn add_steps(&mut self, batch: &mut Batch, has_lock: bool) -> Result<()> {
        let (lock, count) = (self.retries.claim().filter(|_| has_lock), self.parts.len());
        for at in 0..count {
            self.parts[at].add_steps(batch, lock).await?;
            if count > 1 {
                batch.in_namespace(&self.parts[(at + 1) % count].name);
            }
        }
        Ok(())
    }

    /// The batch of the commit, and its turn. The turn leaves the transaction, so a dropped commit ends it.
    async fn prepare(&mut self, mut batch: Batch) -> Result<Option<(Batch, Option<Turn>)>> {
        (batch.durability, batch.turn) = (self.durability, self.turn_id());
        let (turn, has_lock) = self.turn.take().unzip();
        self.check_committable()?;
        if !self.has_writes() && batch.is_empty() {
            return Ok(None);
        }
        self.stage = Stage::Committing;
        let more = std::mem::take(&mut batch.steps);
        for step in more.iter().take_while(|step| !matches!(step, Step::InNamespace(_))) {
            step.written_spans(|span| self.targets.push(span));
        }
        if let Err(error) = self.add_steps(&mut batch, has_lock == Some(true)).await {
            return self.settle(Err(error)).map(|_| None);
        }
        batch.steps.extend(more);
        self.retries.begin_commit();
        Ok(Some((batch, turn)))
    }

    fn settle(&mut self, outcome: Result<Outcome>) -> Result<Outcome> {
        let text = "another commit changed data that the transaction read; nothing was written, run it again";
        let error = match outcome {
            Ok(outcome) if outcome.applied => {
                self.parts.iter_mut().for_each(Part::forget_writes);
                self.stage = Stage::Running;
                return Ok(outcome);
            }
            Ok(_) => Error::new(ErrorKind::Conflict, text),
            Err(error) => error,
        };
        self.stage = Stage::Failed(error.clone());
        Err(error)
    }
}

/// Waits for a turn. A keyspace outside of Pentad may implement only [`Keyspace::turn`].
async fn turn_for(keyspace: &dyn Keyspace, claim: &Claim) -> Result<Option<(Turn, bool)>> {
    match keyspace.claim(claim).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            let spans =
                claim.namespaces().filter(|(name, _)| *name == keyspace.name()).flat_map(|(_, spans)| spans);
            let ranges = Vec::from_iter(spans.cloned().map(KeyRange::of));
            Ok(keyspace.turn(&ranges).await?.map(|turn| (turn, false)))
        }
        granted => granted,
    }
}

async fn guarded_turn(
    keyspace: Arc<dyn Keyspace>,
    claim: Claim,
    watchdog: &Watchdog,
) -> Result<Option<(Turn, bool)>> {
    let request = async move { turn_for(&*keyspace, &claim).await };
    let granted = watchdog.wait_for(request).await.unwrap_or(Ok(None))?;
    let Some((Turn { id, guard }, is_lock)) = granted else { return Ok(None) };
    Ok(Some((Turn { id, guard: Box::new(watchdog.guard(guard)) }, is_lock)))
}

fn nothing_written() -> Outcome {
    Outcome { applied: true, ..Outcome::default() }
}
