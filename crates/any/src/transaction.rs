//! Transactions, and the loop that repeats them after a conflict.
//!
//! `pentad_keyspace::Transaction`, the *core*, reads a snapshot, buffers the writes and detects conflicts.
//! `AsyncTransaction` wraps the core, and `Transaction` is its blocking form. `transact` works as follows:
//!
//! 1. It begins a transaction, calls the user's function, and commits. That is one *run*.
//! 2. After a conflict, the core waits for a turn on the keys of the lost run. The next run then begins on a new
//!    snapshot.
//!
//! An exclusive transaction (`begin_write`, in `exclusive`) locks namespaces instead, and runs once. `writes` has
//! the writes, and `reader` reads through a shared reference. Before the core commits, `commit_run` and its
//! blocking twin `commit_blocking` wait if the caller holds the lock of another transaction (`holders`), and check
//! the key types of the typed tables that were written.

mod exclusive;
mod holders;
mod reader;
mod writes;

use std::future::poll_fn;
use std::ops::RangeBounds;
use std::pin::pin;
use std::sync::Arc;
use std::time::SystemTime;

use pentad_core::draft::End;
use pentad_core::turns::CallStyle;
use pentad_keyspace::turns::{Watchdog, holding};
use pentad_keyspace::{
    At, Bytes, Error, ErrorKind, Expiry, KeyRange, Outcome, Result, Row, Scan, View, wait, yield_periodically,
};

pub use self::holders::{Holders, Holding};
pub use self::reader::{AsyncTransactionReader, TransactionReader};
use crate::blocking::with_blocking;
use crate::range::Source;
use crate::store::Shared;
use crate::{AsyncRange, AsyncStore, Range, Store};

// The values of the argument `reverse` of the core's `first_of_prefix` and `pop_of_prefix`.
/// A running transaction. It reads one snapshot and its own writes, and commits only if its reads still hold.
/// Dropping it discards its writes. After a failed read it does not commit, even if the caller has ignored
/// the error.
///
/// [`Store::transact`] repeats it after a conflict, and [`Store::begin_write`] prevents conflicts.
/// [`Transaction::read`] reads it through `&self`.
///
/// ```
/// let store = pentad_any::Store::in_memory()?;
/// store.put("waiting:1", "pack the tea")?;
/// store.transact(|transaction| {
///     if let Some((_, job)) = transaction.pop_first("waiting:")? {
///         transaction.put("running", job);
///     }
///     Ok(())
/// })?;
/// assert!(store.contains_key("running")?);
/// # Ok::<(), pentad_any::Error>(())
/// ```
///
/// # Rare cases
///
/// | case | result |
/// | --- | --- |
/// | another writer of a directory adds a key and deletes it again | That can be a conflict too. |
/// | a transaction on a directory only writes | Values that it overwrites stay in memory, up to the size of a commit. |
/// | several turns (`docs/guide/transactions.md`) are queued for a key | A plain write waits for one. A transaction waits for all of them. |
/// | one handle starts many transactions on a key | They ask for turns one by one, and each request has the whole deadline. |
/// | a client pauses or disconnects | A pause usually delays other writers for two turns. A disconnect ends its turns. |
/// | a transaction outlasts four turns | It gets no more. |
/// | a woken `transact` is not polled for 50 ms, as under `buffer_unordered` | It loses its turn, and may run again. Awaiting a slow call is fine. |
/// | several conflicts, or thousands of keys | The turn also covers keys nearby (`docs/internals/transactions.md`). |
/// | `transact` conflicts a hundred times | Each run outlasts its turn, clients with short deadlines go first, or the function writes through the store. |
/// | a server grants no turn within the deadline | `transact` fails with `Unavailable`, and writes nothing. |
/// | a program repeats `store.transaction()` on its own | It gets no turns. |
/// | the holder of a lock writes through a second `open`, or through a lower crate | The write waits like that of a stranger, without `Locked`. |
/// | a server grants `begin_write` no lock in time | `Unavailable` |
/// | the server restarts | Reads and the commit may fail with `NotRetained`. |
/// | `set_expiry` in `begin_write`, on a key that expires or is evicted meanwhile | A conflict if the value exceeds 1 MiB. A shorter one is put again, which `Outcome::renewed` does not count. |
/// | a `commit` of `pentad-keyspace` fails or is dropped | All later calls of that attempt fail. |
/// | a row has the wrong type | That is no failed read. The transaction may replace the row, and a pop deletes it. |
///
/// These cases concern locks:
///
/// - A commit of over 63 MiB on a server waits for the locks of all namespaces, unless it is that of a `begin_write`.
/// - Writes of other protocols or of clients before 0.1.1 wait for `begin_write` in the server. It keeps 32 MiB of
///   them for up to 9 s, and as much again for Redis, and refuses the rest.
/// - If the holder is a client from before 0.1.1, the lock ends 7 s or 60 s after it began, and only the commit
///   reports a conflict.
/// - A holder loses its lock if it is paused for 5 s while the leader of its shared directory exits.
#[derive(Debug)]
pub struct Transaction {
    inner: AsyncTransaction,
}

/// [`Transaction`] for asynchronous code. Its writes only fill a buffer, so they need no `await`.
#[derive(Debug)]
pub struct AsyncTransaction {
    pub(crate) core: pentad_keyspace::Transaction,
    /// The state that all handles of the store share.
    pub(crate) shared: Arc<Shared>,
    /// In an exclusive transaction, its entry in the store's list of locks. The field follows `core`, so the
    /// lock has ended when the drop of the entry wakes the waiting callers.
    holding: Option<Holding>,
    /// The typed tables that this run has used.
    #[cfg(feature = "tables")]
    pub(crate) tables: crate::table::UsedTables,
}

impl AsyncStore {
    /// Begins a transaction. [`AsyncStore::transact`] also repeats it after a conflict. Dropping the future
    /// has no effect.
    pub async fn transaction(&self) -> Result<AsyncTransaction> {
        yield_periodically().await;
        let core = pentad_keyspace::Transaction::begin(Arc::clone(self.keyspace())).await?;
        Ok(AsyncTransaction::new(core, self))
    }

    /// [`Store::transact`] with an async closure.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::AsyncStore::open(directory.path()).await?;
    /// store.put("job:1", "pack the tea").await?;
    /// let job = store.transact(async |transaction| transaction.pop_first("job:").await).await?;
    /// assert_eq!(job.unwrap().1, "pack the tea");
    /// assert!(store.is_empty().await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Each run gets a clone of the closure. So the closure can borrow any variable, but cannot change one;
    /// return the result instead. With `AsyncFnMut` the compiler could not prove that the future is `Send`.
    ///
    /// Dropping the future discards the writes and ends the turn. If the commit has begun, it may still take
    /// effect, but never in part. A future that is woken and not polled gives up its turn, and may need
    /// another run.
    ///
    /// # Errors
    ///
    /// The error that `run` returns, [`ErrorKind::Conflict`] after a hundred runs, and the other errors of
    /// [`Store::transact`].
    pub async fn transact<T>(
        &self,
        run: impl AsyncFnOnce(&mut AsyncTransaction) -> Result<T> + Clone,
    ) -> Result<T> {
        self.try_transact(run).await
    }

    /// Like [`AsyncStore::transact`], with an error type of your own.
    pub async fn try_transact<T, E: From<Error>>(
        &self,
        run: impl AsyncFnOnce(&mut AsyncTransaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        let mut transaction = self.begin_first_run().await?;
        if let Some(result) = transaction.run_and_commit(run.clone()).await? {
            return Ok(result);
        }
        // Only further runs get turns. The watchdog takes a turn away if this future is woken but not polled,
        // because the turn would otherwise stall other writers.
        let watchdog = &Arc::<Watchdog>::default();
        let further_runs = Box::pin(async move {
            loop {
                // This waits for the turn, and ends the loop with `Conflict` after a hundred runs.
                transaction.core = transaction.core.again_under(Some(watchdog)).await?;
                if let Some(result) = transaction.run_and_commit(run.clone()).await? {
                    return Ok(result);
                }
            }
        });
        watchdog.watch(further_runs).await
    }

    /// Begins a transaction whose commit depends only on the part of each range that was read.
    async fn begin_first_run(&self) -> Result<AsyncTransaction> {
        let transaction = self.transaction().await?;
        Ok(AsyncTransaction { core: transaction.core.with_partial_ranges(), ..transaction })
    }
}

impl Store {
    /// Begins a transaction whose commit fails after a conflict. [`Store::transact`] repeats it then, and
    /// [`Store::begin_write`] prevents conflicts.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// let mut transaction = store.transaction()?;
    /// if transaction.get("seat:1")?.is_none() {
    ///     transaction.put("seat:1", "Ada");
    /// }
    /// store.put("seat:1", "Grace")?; // another writer is faster
    /// assert_eq!(transaction.commit().unwrap_err().kind(), pentad_any::ErrorKind::Conflict);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn transaction(&self) -> Result<Transaction> {
        Ok(self.begin_on(self.current_view()?))
    }

    /// A view of the newest commit. A directory gives it directly, without a future to wait for.
    fn current_view(&self) -> Result<Arc<dyn View>> {
        #[cfg(feature = "directory")]
        if let Some(snapshot) = crate::snapshot::of_directory(&**self.keyspace()) {
            return Ok(Arc::new(pentad_local_backend::DirectoryView(snapshot)));
        }
        wait(self.keyspace().view(At::NOW))
    }

    #[inline]
    fn begin_on(&self, view: Arc<dyn View>) -> Transaction {
        let core = pentad_keyspace::Transaction::on_view(Arc::clone(self.keyspace()), view);
        Transaction { inner: AsyncTransaction::new(core, &self.0) }
    }

    /// Runs `run` in a transaction and commits it. If another commit interferes, runs it again. An error of
    /// `run` ends the transaction, and nothing is written.
    ///
    /// After a conflict the transaction gets a *turn*: other writes to its keys wait for its next commit. So
    /// it finishes within a few runs. A turn ends after three times the duration of the lost run. It lasts at
    /// least a second, and at most a minute, or seven seconds on a server. The call gives up after a hundred
    /// runs.
    ///
    /// # Errors
    ///
    /// After an error nothing was written, unless [`Error::is_outcome_unknown`] says otherwise.
    ///
    /// - The error that `run` returns. It is not repeated, whatever its kind.
    /// - [`ErrorKind::Conflict`] after a hundred runs.
    /// - [`ErrorKind::Unavailable`] if a server grants no turn within the deadline of the client.
    /// - [`ErrorKind::LimitExceeded`] if too many snapshots and transactions are open.
    /// - The other errors of [`Transaction::commit`].
    ///
    /// # Example
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// let is_booked = store.transact(|transaction| {
    ///     if transaction.contains_key("seat:1")? {
    ///         return Ok(false);
    ///     }
    ///     transaction.put("seat:1", "Ada").put("ticket:ada", "seat 1");
    ///     Ok(true)
    /// })?;
    /// assert!(is_booked);
    /// assert_eq!(store.get("seat:1")?.unwrap(), "Ada");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn transact<T>(&self, run: impl FnMut(&mut Transaction) -> Result<T>) -> Result<T> {
        self.try_transact(run)
    }

    /// Like [`Store::transact`], with an error type of your own.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// let sale: anyhow::Result<()> = store.try_transact(|transaction| {
    ///     transaction.put("order:1", "tea");
    ///     if !transaction.contains_key("stock:tea")? {
    ///         anyhow::bail!("sold out");
    ///     }
    ///     Ok(())
    /// });
    /// assert_eq!(sale.unwrap_err().to_string(), "sold out");
    /// assert!(!store.contains_key("order:1")?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn try_transact<T, E: From<Error>>(
        &self,
        mut run: impl FnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut transaction = self.begin_on(self.current_view()?);
        // As in `begin_first_run`, the commit depends only on the part of each range that was read.
        transaction.inner.core.depend_on_rows_read();
        loop {
            // Within `holding`, plain writes of `run` to the store do not wait for this run's own turn.
            let turn = transaction.inner.core.turn_id();
            let result = holding(turn, || run(&mut transaction))?;
            if is_committed(transaction.commit_blocking())? {
                return Ok(result);
            }
            // `again` waits for the turn. It also ends this loop, with `Conflict` after a hundred runs.
            transaction.inner.core = wait(transaction.inner.core.again())?;
        }
    }
}

with_blocking!(
    #[blocking(Transaction, dropped = "no effect")]
    impl AsyncTransaction {
        /// The value of `key`.
        pub async fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            self.core.get_shared(key).await
        }

        /// The values of `keys`, in their order. This saves round trips to a cluster.
        pub async fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
            self.core.get_many(keys).await
        }

        /// Whether `key` exists. Its value is not read.
        pub async fn contains_key(&mut self, key: impl AsRef<[u8]>) -> Result<bool> {
            Ok(self.core.info(key).await?.is_some())
        }

        /// The number of keys in `bounds`. [`KeyRange::ALL`] counts all keys. The call passes each key of the
        /// range, but reads no value. The commit depends on the whole range.
        pub async fn count<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> Result<u64> {
            self.core.count(KeyRange::new(bounds)).await
        }

        /// The first row whose key starts with `prefix`. The commit depends only on the keys up to that row.
        pub async fn first(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
            Ok(self.core.first_of_prefix(prefix.as_ref(), End::Front).await?.map(Row::into_pair))
        }

        /// Like [`Self::first`], from the other end.
        pub async fn last(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
            Ok(self.core.first_of_prefix(prefix.as_ref(), End::Back).await?.map(Row::into_pair))
        }

        /// Like [`Self::first`], and deletes the row at the commit.
        pub async fn pop_first(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
            Ok(self.core.pop_of_prefix(prefix.as_ref(), End::Front).await?.map(Row::into_pair))
        }

        /// Like [`Self::last`], and deletes the row at the commit.
        pub async fn pop_last(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
            Ok(self.core.pop_of_prefix(prefix.as_ref(), End::Back).await?.map(Row::into_pair))
        }

        /// Adds `delta` to the decimal number at `key`, and returns the sum, like [`Store::increment`]. It
        /// reads and puts the key, so no two committed transactions get the same number.
        pub async fn increment(&mut self, key: impl AsRef<[u8]>, delta: i64) -> Result<i64> {
            self.core.increment(key, delta, Expiry::Never).await
        }

        /// Like [`Self::increment`]. If the key is missing, the new counter gets `expiry`.
        pub async fn increment_expiring(
            &mut self,
            key: impl AsRef<[u8]>,
            delta: i64,
            expiry: impl Into<Expiry>,
        ) -> Result<i64> {
            self.core.increment(key, delta, expiry.into()).await
        }

        /// When `key` expires; `None` if it never does, or is absent. A time to live that this transaction has
        /// set begins only at the commit, so the answer counts it from now.
        pub async fn expires_at(&mut self, key: impl AsRef<[u8]>) -> Result<Option<SystemTime>> {
            self.core.expires_at(key).await
        }
    }
);

impl AsyncTransaction {
    #[inline]
    fn new(core: pentad_keyspace::Transaction, store: &AsyncStore) -> Self {
        Self {
            core,
            shared: Arc::clone(&store.shared),
            holding: None,
            #[cfg(feature = "tables")]
            tables: crate::table::UsedTables::default(),
        }
    }

    /// See [`Transaction::in_namespace`]. Dropping the future has no effect.
    pub async fn in_namespace(&mut self, name: &str) -> Result<&mut Self> {
        self.core.in_namespace(name).await?;
        Ok(self)
    }

    /// The rows with keys in `bounds`; see [`Transaction::range`].
    pub fn range<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> AsyncRange {
        self.rows(KeyRange::new(bounds))
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&mut self, prefix: impl AsRef<[u8]>) -> AsyncRange {
        self.rows(KeyRange::prefix(prefix))
    }

    /// All rows.
    pub fn iter(&mut self) -> AsyncRange {
        self.rows(KeyRange::ALL)
    }

    pub(crate) fn rows(&self, range: KeyRange) -> AsyncRange {
        let rows = self.core.rows_shared(Scan::new(range));
        AsyncRange::new(Source::Transaction(Box::new(rows)), self.core.keyspace())
    }

    /// See [`Transaction::commit`]. If you drop the future, the commit may still take effect, but never in
    /// part.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Conflict`] if another commit has changed what the transaction read, and the other errors
    /// of [`Transaction::commit`].
    pub async fn commit(mut self) -> Result<Outcome> {
        if let Some(holding) = &self.holding {
            holding.begin_commit();
        }
        self.commit_run().await
    }

    /// If the caller holds the lock of another transaction, waits for the locks on the written namespaces, so
    /// that the commit cannot deadlock. An exclusive transaction skips this, because it has its own lock.
    async fn wait_for_own_lock(&self, style: CallStyle) -> Result<()> {
        if self.holding.is_some() {
            return Ok(());
        }
        let namespaces = || self.core.written_namespaces().map(str::to_owned).collect();
        self.shared.holders.wait_for_own(style, namespaces).await
    }

    async fn commit_run(&mut self) -> Result<Outcome> {
        self.wait_for_own_lock(CallStyle::Async).await?;
        #[cfg(feature = "tables")]
        if self.has_table_writes() {
            return futures_util::FutureExt::boxed(self.commit_to_tables(CallStyle::Async)).await;
        }
        self.core.commit().await
    }

    /// Runs `run` once, and commits. Returns the result of `run`, or `None` after a conflict.
    async fn run_and_commit<T, E: From<Error>>(
        &mut self,
        run: impl AsyncFnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let turn = self.core.turn_id();
        let result = {
            let mut running = pin!(run(self));
            // `holding` marks only the current thread, so it must wrap each poll.
            poll_fn(|context| holding(turn, || running.as_mut().poll(context))).await?
        };
        let outcome = self.commit_run().await;
        Ok(is_committed(outcome)?.then_some(result))
    }
}

/// Turns a conflict into `false`, and a success into `true`. Other errors stay.
fn is_committed(outcome: Result<Outcome>) -> Result<bool> {
    match outcome {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::Conflict => Ok(false),
        Err(error) => Err(error),
    }
}

impl Transaction {
    #[inline]
    pub(crate) fn inner(&mut self) -> &mut AsyncTransaction {
        &mut self.inner
    }

    /// Applies the following calls to the namespace `name`, which must have existed when the transaction
    /// began. The empty name means the main keyspace. All namespaces are read at the same moment, and written
    /// in one commit.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// let audit = store.open_namespace("audit")?;
    /// store.transact(|transaction| {
    ///     transaction.put("price:tea", "260");
    ///     transaction.in_namespace("audit")?.put("change:1", "raised the price of tea");
    ///     Ok(())
    /// })?;
    /// assert!(store.contains_key("price:tea")?);
    /// assert!(audit.contains_key("change:1")?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn in_namespace(&mut self, name: &str) -> Result<&mut Self> {
        wait(self.inner().in_namespace(name))?;
        Ok(self)
    }

    /// The rows with keys in `bounds`, from both ends. Later writes do not change them. An error is the last
    /// item.
    ///
    /// In [`Store::transact`] the commit depends on the part that was read. In a [`Store::transaction`] it
    /// depends on the whole range.
    pub fn range<K: AsRef<[u8]>, B: RangeBounds<K>>(&mut self, bounds: B) -> Range {
        self.inner().range(bounds).into_blocking()
    }

    /// The rows whose keys start with `prefix`; see [`Transaction::range`].
    pub fn prefix<P: AsRef<[u8]>>(&mut self, prefix: P) -> Range {
        self.inner().prefix(prefix).into_blocking()
    }

    /// All rows; see [`Transaction::range`].
    pub fn iter(&mut self) -> Range {
        self.inner().iter().into_blocking()
    }

    /// Commits all writes, or none.
    ///
    /// A durable commit also makes all earlier commits durable. A transaction without writes does that only
    /// after [`Store::begin_write`], or if you have set [`Durability::Durable`](crate::Durability::Durable).
    /// Otherwise it is only a read.
    ///
    /// # Errors
    ///
    /// After an error nothing was written, unless [`Error::is_outcome_unknown`] says otherwise.
    ///
    /// - [`ErrorKind::Conflict`] if a key that was read has changed or expired, or a key was added to a range
    ///   that was read. After [`Store::begin_write`], it means that the transaction has lost its lock.
    /// - The error of the first failed read, even if you have ignored it.
    /// - [`ErrorKind::WrongType`] if a changed table has another key type.
    /// - [`ErrorKind::InvalidInput`] if a key, a value or the whole commit is too large.
    /// - The other errors of [`Store::put`].
    pub fn commit(mut self) -> Result<Outcome> {
        self.commit_blocking()
    }

    fn commit_blocking(&mut self) -> Result<Outcome> {
        let inner = &mut self.inner;
        if inner.holding.is_none() && !inner.shared.holders.is_empty() {
            wait(inner.wait_for_own_lock(CallStyle::Blocking))?;
        }
        #[cfg(feature = "tables")]
        if inner.has_table_writes() {
            return wait(inner.commit_to_tables(CallStyle::Blocking));
        }
        inner.core.commit_blocking()
    }
}
