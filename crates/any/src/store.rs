//! `Store`: the blocking methods of a store, for every backend. They have the same names as the engine's
//! methods.

use std::ops::RangeBounds;
use std::sync::Arc;

use pentad_keyspace::Consistency::Linearizable;
use pentad_keyspace::turns::holding;
use pentad_keyspace::{
    At, Batch, Bytes, Capabilities, Error, ErrorKind, Expiry, Info, Interfaces, KeyRange, Keyspace, Lookup,
    Outcome, Page, Result, Scan, ValueReader, WatchFilter, WatchRequest, wait,
};

use crate::{Database, Range, Snapshot, StreamWriter, Transaction, Watch};

/// A store in any backend, or one of its namespaces. Its methods block, and its reads are linearizable.
///
/// # Errors
///
/// Every method returns the errors of its backend. A write that fails has changed nothing, unless
/// [`Error::is_outcome_unknown`] says otherwise.
#[derive(Clone, Debug)]
pub struct Store(pub(crate) Interfaces);

impl Store {
    /// The asynchronous interface to the same keys.
    pub fn keyspace(&self) -> &Arc<dyn Keyspace> {
        &self.0.0
    }

    /// The limits of the backend.
    pub fn capabilities(&self) -> Capabilities {
        self.keyspace().capabilities()
    }

    /// The value of `key`.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        wait(self.keyspace().get(Lookup::Key(key.as_ref()), Linearizable))
    }

    /// The values of `keys`, in their order and from one view.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        let lookups: Vec<_> = keys.iter().map(|key| Lookup::Key(key.as_ref())).collect();
        wait(self.keyspace().get_many(&lookups, Linearizable))
    }

    /// Whether `key` exists. Its value is not read.
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        Ok(self.entry_info(key)?.is_some())
    }

    /// The version, the length and the deadline of `key`.
    pub fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<Info>> {
        wait(self.keyspace().info(Lookup::Key(key.as_ref()), Linearizable))
    }

    /// A reader of the value of `key`, in bounded memory.
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        self.snapshot()?.reader(key)
    }

    /// The rows with keys in `bounds`, from both ends, as the store is now.
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Range {
        Range::new(wait(self.keyspace().view(At::NOW)), KeyRange::new(bounds))
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range {
        self.range(KeyRange::prefix(prefix))
    }

    /// All rows.
    pub fn iter(&self) -> Range {
        self.range(KeyRange::ALL)
    }

    /// The number of keys in `bounds`.
    pub fn count<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
        self.snapshot()?.count(bounds)
    }

    /// One page of a listing; see [`Snapshot::page`].
    pub fn page(&self, scan: Scan, token: Option<&[u8]>) -> Result<Page> {
        self.snapshot()?.page(scan, token)
    }

    /// The number of live entries, prehashed ones included.
    pub fn len(&self) -> Result<u64> {
        Ok(wait(self.keyspace().status(Linearizable))?.entries)
    }

    /// Whether there is no live entry.
    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }

    /// The store as it is now. The snapshot stays the same while others write.
    pub fn snapshot(&self) -> Result<Snapshot> {
        wait(self.keyspace().view(At::NOW)).map(Snapshot)
    }

    /// The store as of a retained commit.
    pub fn at(&self, sequence: u64) -> Result<Snapshot> {
        wait(self.keyspace().view(At::Commit(sequence))).map(Snapshot)
    }

    /// Commits a batch: all of it, or nothing.
    pub fn commit(&self, batch: Batch) -> Result<Outcome> {
        self.keyspace().commit_blocking(batch)
    }

    fn commit_one(&self, fill: impl FnOnce(&mut Batch) -> &mut Batch) -> Result<Outcome> {
        let mut batch = Batch::new();
        fill(&mut batch);
        self.commit(batch)
    }

    /// Stores `value` under `key`, and clears the deadline of the key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Outcome> {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores `value` under `key` until it expires.
    pub fn put_expiring(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        expiry: impl Into<Expiry>,
    ) -> Result<Outcome> {
        self.commit_one(|batch| batch.put_expiring(key, value, expiry))
    }

    /// Deletes `key` if it exists.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<Outcome> {
        self.commit_one(|batch| batch.delete(key))
    }

    /// Stores `value` under `key`, and returns the previous value.
    pub fn replace(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        Ok(self.commit_one(|batch| batch.put(key, value).with_previous())?.previous.pop().flatten())
    }

    /// Deletes `key`, and returns its value.
    pub fn take(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        Ok(self.commit_one(|batch| batch.delete(key).with_previous())?.previous.pop().flatten())
    }

    /// Adds `delta` to the decimal number at `key`, and returns the sum; see [`Batch::increment`].
    pub fn increment(&self, key: impl AsRef<[u8]>, delta: i64) -> Result<i64> {
        let counter = self.commit_one(|batch| batch.increment(key, delta))?.counter;
        counter.ok_or_else(|| Error::new(ErrorKind::Other, "an increment was acknowledged without a result"))
    }

    /// Changes the deadline of `key`, and returns whether the key exists.
    pub fn set_expiry(&self, key: impl AsRef<[u8]>, expiry: impl Into<Expiry>) -> Result<bool> {
        Ok(self.commit_one(|batch| batch.set_expiry(key, expiry))?.renewed > 0)
    }

    /// Deletes the keys in `bounds`, and returns their number.
    pub fn delete_range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
        Ok(self.commit_one(|batch| batch.delete_range(KeyRange::new(bounds)))?.deleted)
    }

    /// Deletes the keys that start with `prefix`, and returns their number.
    pub fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64> {
        self.delete_range(KeyRange::prefix(prefix))
    }

    /// A writer for a value of any length. [`Batch::put_content`] then puts the finished value.
    pub fn stream(&self) -> Result<StreamWriter> {
        self.keyspace().upload().map(|upload| StreamWriter(Ok(upload)))
    }

    /// Makes all commits of [`Durability::Deferred`](crate::Durability) durable.
    pub fn sync(&self) -> Result<()> {
        wait(self.keyspace().sync())
    }

    /// Begins a transaction. [`Store::transact`] also repeats it after a conflict.
    pub fn transaction(&self) -> Result<Transaction> {
        wait(pentad_keyspace::Transaction::begin(Arc::clone(self.keyspace()))).map(Transaction)
    }

    /// Runs `run` in a transaction and commits it. If another commit interferes, runs it again. An error of `run`
    /// ends the transaction, and nothing is written.
    ///
    /// After a conflict the transaction gets a *turn*: other writes to its keys wait for its next commit. So it
    /// finishes within a few runs. A turn ends after three times the duration of the lost run. It lasts at least a
    /// second, and at most a minute, or seven seconds on a server. The call gives up after a hundred runs.
    pub fn transact<T>(&self, run: impl FnMut(&mut Transaction) -> Result<T>) -> Result<T> {
        self.try_transact(run)
    }

    /// Like [`Store::transact`], with an error type of your own.
    pub fn try_transact<T, E: From<Error>>(
        &self,
        mut run: impl FnMut(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut transaction = Transaction(self.transaction()?.0.with_partial_ranges());
        loop {
            let result = holding(transaction.0.turn_id(), || run(&mut transaction))?;
            match transaction.0.commit_blocking() {
                Err(error) if error.kind() == ErrorKind::Conflict => {
                    transaction.0 = wait(transaction.0.again())?
                }
                committed => return Ok(committed.map(|_| result)?),
            }
        }
    }

    /// The changes to some keys, from a retained commit on, or from now on.
    pub fn watch(&self, filter: WatchFilter, from: impl Into<Option<u64>>) -> Result<Watch> {
        self.watch_with(WatchRequest { filter, from: from.into(), ..WatchRequest::default() })
    }

    /// Like [`Store::watch`], with previous values, or past commits that are no longer retained.
    pub fn watch_with(&self, request: WatchRequest) -> Result<Watch> {
        wait(self.keyspace().watch(request)).map(Watch::new)
    }

    /// The sequence of the newest commit; 0 in a new store.
    pub fn sequence(&self) -> Result<u64> {
        Ok(self.snapshot()?.sequence())
    }

    /// The oldest commit in the batch log.
    pub fn oldest_batch(&self) -> Result<Option<u64>> {
        Ok(wait(self.keyspace().status(Linearizable))?.oldest_commit)
    }

    /// Drops the commits before `before` from the batch log, and returns their number.
    pub fn prune(&self, before: u64) -> Result<u64> {
        wait(self.keyspace().prune(before))
    }

    /// The namespace `name`, of 1 to 255 bytes. Creates it if it does not exist.
    pub fn namespace(&self, name: &str) -> Result<Database> {
        let refused = || {
            Error::new(
                ErrorKind::InvalidInput,
                "the name of a namespace must have 1 to 255 bytes, but \"\" has 0",
            )
        };
        wait(self.keyspace().namespace(name, true))?
            .filter(|_| !name.is_empty())
            .map(Database::new)
            .ok_or_else(refused)
    }

    /// The namespace `name`, if it exists.
    pub fn find_namespace(&self, name: &str) -> Result<Option<Database>> {
        Ok(wait(self.keyspace().namespace(name, false))?.filter(|_| !name.is_empty()).map(Database::new))
    }

    /// The names of all namespaces, in order. Fails if damage may hide some of them.
    pub fn namespaces(&self) -> Result<Vec<String>> {
        let namespaces = wait(self.keyspace().namespaces(Linearizable))?;
        namespaces.fault.map_or(Ok(namespaces.names), |fault| Err(Error::new(ErrorKind::Damaged, fault)))
    }

    /// Drops a namespace with its contents, and returns whether it existed. Older snapshots keep its keys, and its
    /// watches fail. If you create the namespace again, take a new handle: only the handles of a cluster follow
    /// the name.
    pub fn drop_namespace(&self, name: &str) -> Result<bool> {
        Ok(self.commit_one(|batch| batch.drop_namespace(name))?.deleted > 0)
    }

    /// Closes a directory or a bucket for all clones, and reports errors. Without this call, the store closes
    /// with its last clone. A cluster keeps running.
    pub fn close(&self) -> Result<()> {
        self.keyspace().close()
    }
}
