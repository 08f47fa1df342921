//! `Transaction`: an optimistic transaction on any keyspace. This file has its state and its reads. The child
//! modules have the writes, the commit and the retries.
//!
//! 1. `begin` takes a view of the store.
//! 2. A read first looks at the transaction's own writes, and then at the view. The commit then *depends* on
//!    the key or range that was read from the view.
//! 3. A write only goes into a buffer. A *renewal* is a write that changes only the deadline of a key.
//! 4. `commit` applies the writes if nothing that it depends on has changed. Otherwise it fails with a conflict,
//!    and `again` begins the next attempt. That attempt waits for a turn.
//!
//! The transaction has one *part* for each namespace that it uses. A part has the view of its namespace, and a
//! draft.
//!
//! An exclusive transaction takes its view once it has its lock, and each call renews its lease.
//!
//! Most reads begin with `begin_call`, which fails if the transaction has ended or has lost its lock. They
//! wait for the view in `read`, and pass other results through `checked`. Both remember an error for the commit.
//!
//! A view is *direct* if its store is in this process and validates reads itself, so a get only notes its
//! key. For any other view, a get also keeps the key's metadata in the part's `infos`, from which the commit
//! builds a condition. The reads differ in what the commit depends on:
//!
//! | read | the commit depends on |
//! | --- | --- |
//! | `get`, `get_many`, `info`, `expires_at`, `prefetch_info` | each key that the view has answered |
//! | `rows`, `scan` | the whole range; after `with_partial_ranges` or if exclusive, the part that was read |
//! | `count` | the whole range |
//! | `first`, `pop`, and their forms for a prefix | the range up to the returned row |
//! | `peek`, `peek_scan`, reads from `view()` | nothing |
//!
//! A plain range spares the rows of typed tables; see `tables`.
//!
//! Invariants: a committed transaction has the same effect as if it had run alone at the moment of its
//! commit. After a failed read, or a commit that failed or was dropped, no commit succeeds.

mod commit;
mod deadlines;
mod part;
mod rows;
mod scans;
mod stored_rows;
mod tables;
mod turn;
mod writes;

use std::future::poll_fn;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use pentad_core::draft::{Dependency, End, Value, Write, prefix_span};
use pentad_core::limits::clip_key;
use pentad_core::turns::{KeySet, Retries, Span};

use self::part::{Part, own_value};
pub use self::rows::Rows;
pub use self::turn::LockedView;
use self::turn::{GrantedTurn, Holder};
use crate::batch::{Durability, Expiry, Step};
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::keyspace::{At, Consistency, Keyspace};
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
    /// One part for each namespace in use. The first part belongs to `keyspace`.
    parts: Vec<Part>,
    /// The index of the part to which calls apply.
    selected: usize,
    /// Keys that the commit writes but the parts do not list: those of the batch that was passed to
    /// `commit_with`, and those of writes that a commit has taken out of the drafts. The turn of the next
    /// attempt covers them too.
    targets: KeySet,
    /// The error of the first failed read. Each `Rows` of the transaction shares this cell.
    failure: Arc<OnceLock<Error>>,
    stage: Stage,
    /// How much of a range of [`Transaction::rows`] the commit depends on.
    dependency: Dependency,
    durability: Durability,
    /// Counts the attempts, and has the claim: the request for this attempt's turn.
    retries: Retries,
    /// The lease by which an exclusive transaction keeps its lock. Set until the commit.
    holder: Option<Holder>,
    /// The turn of this attempt, until its commit begins. The first attempt has one only if it is exclusive.
    turn: Option<GrantedTurn>,
    /// Whether `set_expiry` has buffered a renewal.
    has_renewals: bool,
    /// Whether `delete_range` has buffered a delete that must spare tables.
    has_plain_deletes: bool,
    /// Puts that record the types of tables in their catalog. The commit adds them, and no turn covers them.
    catalog_steps: Vec<Step>,
}

#[derive(Debug)]
enum Stage {
    /// Reads, writes and a commit are allowed. A successful commit returns to this stage, on the same view.
    Running,
    /// A commit has begun. A later call finds this stage only if the future of the commit was dropped.
    Committing,
    /// The commit has failed with this error, or a write beyond a limit was refused with it.
    Failed(Error),
}

/// An entry as the transaction would leave it, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The metadata in the view; `None` if the transaction has put the key.
    pub stored: Option<Info>,
    /// The length of the value.
    pub length: u64,
    /// When the entry expires. This is never [`Expiry::Keep`].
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
    #[inline]
    pub fn on_view(keyspace: Arc<dyn Keyspace>, view: Arc<dyn View>) -> Self {
        Self {
            parts: vec![Part::new(keyspace.name(), view)],
            keyspace,
            selected: 0,
            targets: KeySet::default(),
            failure: Arc::default(),
            stage: Stage::Running,
            dependency: Dependency::WholeRange,
            durability: Durability::Default,
            retries: Retries::default(),
            holder: None,
            turn: None,
            has_renewals: false,
            has_plain_deletes: false,
            catalog_steps: Vec::new(),
        }
    }

    /// Makes the commit depend only on the part of each later range that is read. The next attempts keep
    /// this.
    #[must_use]
    pub fn with_partial_ranges(self) -> Self {
        Self { dependency: Dependency::PartRead, ..self }
    }

    /// For `pentad-any`: [`Transaction::with_partial_ranges`] through a mutable reference.
    #[doc(hidden)]
    #[inline]
    pub fn depend_on_rows_read(&mut self) {
        self.dependency = Dependency::PartRead;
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
        // `touch` renews the lock of an exclusive transaction.
        self.touch();
        if let Some(index) = self.parts.iter().position(|part| part.name == name) {
            self.selected = index;
            return Ok(self);
        }
        let is_outside_lock =
            self.exclusive_claim().is_some_and(|claim| claim.namespaces().all(|(locked, _)| locked != name));
        if is_outside_lock {
            let name = escape_key(name.as_bytes());
            let text =
                format!("the transaction has not locked the namespace {name}; use `begin_write_across`");
            return self.checked(Err(Error::new(ErrorKind::InvalidInput, text)));
        }
        let absent = || {
            let name = escape_key(name.as_bytes());
            let text = format!("there is no namespace {name} in {}", self.keyspace.place());
            Error::new(ErrorKind::KeyNotFound, text)
        };
        let found = self.view().namespace(name).await.and_then(|view| view.ok_or_else(absent));
        let view = self.checked(found)?;
        self.parts.push(Part::new(name, view));
        self.selected = self.parts.len() - 1;
        Ok(self)
    }

    /// For `pentad-any`: the name of the selected namespace.
    #[doc(hidden)]
    pub fn namespace(&self) -> &str {
        &self.part().name
    }

    /// For `pentad-any`: whether the transaction has changed a key of a namespace.
    #[doc(hidden)]
    pub fn has_written_in(&self, namespace: &str, key: &[u8]) -> bool {
        self.parts.iter().any(|part| part.name == namespace && part.lock().writes.get(key).is_some())
    }

    /// For `pentad-any`: adds puts into the catalog of tables to the commit.
    #[doc(hidden)]
    pub fn set_catalog_steps(&mut self, steps: Vec<Step>) {
        self.catalog_steps = steps;
    }

    /// For `pentad-any`: the namespaces that the commit would change.
    #[doc(hidden)]
    pub fn written_namespaces(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter(|part| !part.lock().writes.is_empty()).map(|part| &part.name[..])
    }

    /// The part of the selected namespace.
    fn part(&self) -> &Part {
        &self.parts[self.selected]
    }

    #[inline]
    fn part_mut(&mut self) -> &mut Part {
        &mut self.parts[self.selected]
    }

    /// Whether the transaction has changed `key`.
    pub fn has_written(&self, key: impl AsRef<[u8]>) -> bool {
        self.part().lock().writes.get(key.as_ref()).is_some()
    }

    /// Whether the transaction has changed any key.
    pub fn has_writes(&self) -> bool {
        self.parts.iter().any(|part| !part.lock().writes.is_empty())
    }

    /// The bytes of the values that the commit will write, without streams.
    pub fn written_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.lock().writes.value_bytes() as u64).sum()
    }

    /// The view of the transaction, without its writes. The commit does not depend on reads from it.
    pub fn view(&self) -> &Arc<dyn View> {
        &self.part().view
    }

    /// Fails if a write was refused, or if an earlier commit has failed or was cancelled. That commit may have
    /// used up the writes.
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

    /// Returns `read`. If it is the first failed read, this records its error, so that no commit succeeds.
    fn checked<T>(&self, read: Result<T>) -> Result<T> {
        if let Err(error) = &read {
            self.failure.get_or_init(|| error.clone());
        }
        read
    }

    /// The value of `key`: the transaction's own write, or else the value in its view. In the second case,
    /// the commit depends on the key.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.get_shared(key).await
    }

    /// For `pentad-any`: [`Transaction::get`] through a shared reference.
    #[doc(hidden)]
    pub async fn get_shared(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.begin_call().await?;
        let key = clip_key(key.as_ref());
        let part = self.part();
        {
            let mut draft = part.lock();
            if let Some(value) = own_value(&mut draft, key) {
                return self.checked(value);
            }
            // A store in this process validates the reads itself, so it needs no metadata of the key.
            if let Some(view) = part.view.direct() {
                draft.reads.add_key(key);
                drop(draft);
                return self.checked(view.value(key));
            }
        }
        // Elsewhere the commit needs the version of the key for a condition. So the first read of a key also
        // fetches its metadata, which `infos` keeps.
        if part.infos().contains_key(key) {
            return self.read(self.view().get(Lookup::Key(key))).await;
        }
        let (value, info) = self.read(self.view().entry(Lookup::Key(key))).await?.unzip();
        self.part().add_read(Bytes::copy_from_slice(key), info);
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
        self.get_many_shared(keys).await
    }

    /// For `pentad-any`: [`Transaction::get_many`] through a shared reference.
    #[doc(hidden)]
    pub async fn get_many_shared<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>> {
        self.begin_call().await?;
        let keys = Vec::from_iter(keys.into_iter().map(|key| Bytes::copy_from_slice(clip_key(key.as_ref()))));
        // One item for each key: its value if a write of the transaction decides it, and otherwise `None`.
        let own_values = Vec::from_iter(keys.iter().map(|key| own_value(&mut self.part().lock(), key)));
        // One read of the view gets the values of the other keys.
        let unwritten =
            keys.into_iter().zip(&own_values).filter_map(|(key, own)| own.is_none().then_some(key));
        let unwritten_keys = Vec::from_iter(unwritten);
        let mut stored_values = self.read(self.part().read_values(unwritten_keys)).await?.into_iter();
        // The stored values fill the empty slots of `own_values`, in order.
        let values = own_values.into_iter().map(|own| match own {
            Some(value) => value,
            None => Ok(stored_values.next().flatten()),
        });
        self.checked(values.collect())
    }

    /// Like [`Transaction::get`], but the commit does not depend on the value.
    ///
    /// # Errors
    ///
    /// As [`View::get`].
    pub async fn peek(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.begin_call().await?;
        let own = own_value(&mut self.part().lock(), key.as_ref());
        match own {
            Some(value) => self.checked(value),
            None => self.read(self.view().get(Lookup::Key(key.as_ref()))).await,
        }
    }

    /// Like [`Transaction::get`], for the entry without its value.
    ///
    /// # Errors
    ///
    /// As [`View::info`].
    pub async fn info(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Pending>> {
        self.info_shared(key).await
    }

    /// For `pentad-any`: [`Transaction::info`] through a shared reference.
    #[doc(hidden)]
    pub async fn info_shared(&self, key: impl AsRef<[u8]>) -> Result<Option<Pending>> {
        self.begin_call().await?;
        let key = clip_key(key.as_ref());
        // A put or a delete decides the answer, except for a deadline that the put keeps. A renewal only replaces
        // the expiry of the stored entry.
        let (put_length, new_expiry) = match self.part().lock().writes.get(key) {
            Some(Write::Delete) => return Ok(None),
            Some(Write::Put(value, expiry)) => {
                let length = match value {
                    Value::Borrowed(bytes) => bytes.len() as u64,
                    Value::Held(content) => content.length(),
                };
                if expiry != Expiry::Keep {
                    return Ok(Some(Pending { stored: None, length, expiry }));
                }
                (Some(length), None)
            }
            Some(Write::SetExpiry(expiry)) => (None, Some(expiry)),
            None => (None, None),
        };
        if !self.part().infos().contains_key(key) {
            let info = self.read(self.view().info(Lookup::Key(key))).await?;
            self.part().add_read(Bytes::copy_from_slice(key), info);
        }
        if let Some(length) = put_length {
            return Ok(Some(Pending { stored: None, length, expiry: self.part().kept_expiry(key) }));
        }
        let pending = |info: Info| Pending {
            stored: Some(info),
            length: info.length,
            expiry: new_expiry.unwrap_or(info.deadline.into()),
        };
        Ok(self.part().infos()[key].map(pending))
    }

    /// Like [`Transaction::info`] for each key, with overlapping reads. Later calls of `info` read nothing
    /// for them.
    ///
    /// # Errors
    ///
    /// As [`View::info`].
    pub async fn prefetch_info(&mut self, keys: &[Bytes]) -> Result<()> {
        self.begin_call().await?;
        let part = self.part();
        let unread = keys
            .iter()
            .filter(|key| !part.infos().contains_key(*key) && part.lock().writes.get(key).is_none());
        let unread_keys = Vec::from_iter(unread.map(|key| Bytes::copy_from_slice(clip_key(key))));
        self.read(part.read_infos(unread_keys)).await
    }

    /// The rows of the view, merged with the transaction's own writes. The commit depends on the whole range,
    /// however many rows are read, except after [`Transaction::with_partial_ranges`].
    pub fn rows(&mut self, scan: Scan) -> Rows {
        self.rows_shared(scan)
    }

    /// For `pentad-any`: [`Transaction::rows`] through a shared reference.
    #[doc(hidden)]
    pub fn rows_shared(&self, scan: Scan) -> Rows {
        self.rows_with(scan, self.dependency)
    }

    /// For `pentad-any`: the number of rows in `range`. The commit depends on the whole range.
    #[doc(hidden)]
    pub async fn count(&self, range: KeyRange) -> Result<u64> {
        self.begin_call().await?;
        let mut count = 0;
        for part in self.tables_in(&range).await?.cut(&range) {
            count += self.read(self.part().count(part)).await?;
        }
        Ok(count)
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

    /// The rows of `scan`. `dependency` says on how much of the range the commit depends.
    fn rows_with(&self, scan: Scan, dependency: Dependency) -> Rows {
        // The range moves into the span without a copy. `KeyRange::ALL` only fills its place in the options.
        self.rows_of(scan.range.into_span(), &Scan { range: KeyRange::ALL, ..scan }, dependency)
    }

    /// The rows of the keys in `span`, with the options of `scan`. The range of `scan` is ignored.
    fn rows_of(&self, span: Span, scan: &Scan, dependency: Dependency) -> Rows {
        let Scan { reverse: is_reverse, limit, .. } = *scan;
        if let Err(error) = self.check_running() {
            // This call cannot fail, so the rows return the error as their only item.
            let failure = Arc::new(error.into());
            return Rows {
                merge: None,
                plain: None,
                loan: None,
                lease: None,
                failure,
                is_reverse,
                limit,
                rows_left: limit,
            };
        }
        self.touch();
        let plain = self.part().plain_rows(&span);
        let (merge, loan) = self.part().rows(span, scan, dependency);
        let failure = Arc::clone(&self.failure);
        Rows {
            merge: Some(merge),
            plain,
            loan,
            lease: self.lease().cloned(),
            failure,
            is_reverse,
            limit,
            rows_left: limit,
        }
    }

    /// The first row of a scan. The commit depends only on the keys up to that row.
    ///
    /// # Errors
    ///
    /// As [`View::scan`].
    pub async fn first(&mut self, scan: Scan) -> Result<Option<Row>> {
        self.rows_with(Scan { limit: 1, ..scan }, Dependency::PartRead).next().await.transpose()
    }

    /// Like [`Transaction::first`], and deletes the row at the commit.
    ///
    /// # Errors
    ///
    /// As [`View::scan`].
    pub async fn pop(&mut self, scan: Scan) -> Result<Option<Row>> {
        let first = self.first(scan).await?;
        if let Some(row) = &first {
            self.delete(&row.key);
        }
        Ok(first)
    }

    /// For the front ends: [`Transaction::first`] for a prefix.
    #[doc(hidden)]
    pub async fn first_of_prefix(&self, prefix: &[u8], end: End) -> Result<Option<Row>> {
        let scan = Scan { reverse: end == End::Back, limit: 1, ..Scan::new(KeyRange::ALL) };
        self.rows_of(prefix_span(prefix), &scan, Dependency::PartRead).next().await.transpose()
    }

    /// For the front ends: [`Transaction::pop`] for a prefix. A series of pops of one prefix reuses one open
    /// range.
    #[doc(hidden)]
    pub async fn pop_of_prefix(&mut self, prefix: &[u8], end: End) -> Result<Option<Row>> {
        self.begin_call().await?;
        // A prefix with a NUL lies within one table, or outside of all.
        if !prefix.contains(&0) && self.part().may_have_tables() {
            let range = KeyRange::prefix(prefix);
            if Box::pin(self.has_tables_in(&range)).await? {
                return Box::pin(self.pop(Scan { reverse: end == End::Back, ..Scan::new(range) })).await;
            }
        }
        let lease = self.lease().cloned();
        let pop = poll_fn(|context| self.part_mut().poll_pop(prefix, end, context));
        let row = turn::as_call(lease.as_ref(), pop).await;
        self.checked(row.transpose())
    }
}
