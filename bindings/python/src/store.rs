//! `Store`: a mapping in a directory, a cluster or a bucket.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::TryStreamExt as _;
use pentad_keyspace::files::check_no_damage;
use pentad_keyspace::tables::DroppedDefinitions;
use pentad_keyspace::turns::holding;
use pentad_keyspace::{
    At, Batch as Contents, Consistency, ErrorKind, Expect, KeyRange, Outcome, Scan, WatchFilter, WatchRequest,
};
use pyo3::exceptions::{PyKeyError, PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{IntoPyDict as _, PyBytes, PyDict, PySlice, PyTuple};

use crate::arguments::{Key, TimeToLive, Value, expect_of, expiry_of, range_of_slice};
use crate::backup::continuous::ContinuousBackup;
use crate::backup::files::describe;
use crate::backup::options::{Seconds, options_of, subject_of};
use crate::batch::Batch;
use crate::errors::{of_engine, of_keyspace};
use crate::feed::{Feed, FeedBatch};
use crate::handle::{Handle, Place};
use crate::info::BackupInfo;
use crate::process::interrupt::{run_long, run_observed, wait, wait_on_thread};
use crate::reader::Reader;
use crate::snapshot::Snapshot;
use crate::source::Source;
use crate::transaction::Transaction;
use crate::watch::Watch;
use crate::{array, stream};

/// A mapping from bytes to bytes that is kept on the disk, in the order of its keys.
///
/// `pentad.open` opens one in a directory, a cluster or a bucket. A write is durable when it returns. Threads
/// can share a store. Other processes can inherit it through a fork, or receive it in a pickle.
#[pyclass(frozen, extends = Reader, module = "pentad", name = "Store")]
pub(crate) struct Store {
    pub(crate) handle: Arc<Handle>,
}

impl Store {
    /// The object for a keyspace.
    pub(crate) fn of(py: Python<'_>, handle: Arc<Handle>) -> PyResult<Py<Self>> {
        let source = Arc::new(Source::present(Arc::clone(&handle)));
        Py::new(py, PyClassInitializer::from(Reader { source }).add_subclass(Self { handle }))
    }

    /// Commits one operation, or a few.
    fn write(&self, py: Python<'_>, fill: impl FnOnce(&mut Contents) -> &mut Contents) -> PyResult<Outcome> {
        let mut contents = Contents::new();
        fill(&mut contents);
        py.detach(|| self.handle.commit(contents))
    }

    /// Deletes a key and returns the value that it had.
    fn take<'py>(&self, py: Python<'py>, key: &[u8]) -> PyResult<Option<Bound<'py, PyBytes>>> {
        let outcome = self.write(py, |batch| batch.delete(key).with_previous())?;
        Ok(outcome.previous.into_iter().next().flatten().map(|value| PyBytes::new(py, &value)))
    }
}

#[pymethods]
impl Store {
    fn __repr__(&self) -> String {
        format!("<Store {:?}>", self.handle.describe())
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyTuple>> {
        (py.import("pentad._pentad")?.getattr("_unpickle")?, self.handle.pickled(py)?).into_pyobject(py)
    }

    fn __setitem__(&self, py: Python<'_>, key: Key, value: Value) -> PyResult<()> {
        self.put(py, key, value, None)
    }

    fn __delitem__(&self, key: &Bound<'_, PyAny>) -> PyResult<()> {
        let py = key.py();
        if let Ok(slice) = key.cast::<PySlice>() {
            let range = range_of_slice(slice)?;
            return self.write(py, |batch| batch.delete_range(range)).map(drop);
        }
        match self.delete(py, key.extract()?)? {
            true => Ok(()),
            false => Err(PyKeyError::new_err(key.clone().unbind())),
        }
    }

    /// Stores a value. With `ttl`, it expires in that many seconds, or at that `datetime`. With "keep", the key
    /// keeps its deadline.
    #[pyo3(signature = (key, value, *, ttl=None))]
    fn put(&self, py: Python<'_>, key: Key, value: Value, ttl: Option<TimeToLive>) -> PyResult<()> {
        self.write(py, |batch| value.put_into(batch, key, ttl)).map(drop)
    }

    /// Like `put`, and returns the previous value; None if the key was absent.
    #[pyo3(signature = (key, value, *, ttl=None))]
    fn replace<'py>(
        &self,
        py: Python<'py>,
        key: Key,
        value: Value,
        ttl: Option<TimeToLive>,
    ) -> PyResult<Option<Bound<'py, PyBytes>>> {
        let mut outcome = self.write(py, |batch| value.put_into(batch, key, ttl).with_previous())?;
        Ok(outcome.previous.pop().flatten().map(|value| PyBytes::new(py, &value)))
    }

    /// Stores the rest of a binary file as one value, of any length and in bounded memory. If the file raises, nothing
    /// is stored.
    #[pyo3(signature = (key, file, /, *, ttl=None))]
    fn put_file(&self, key: Key, file: &Bound<'_, PyAny>, ttl: Option<TimeToLive>) -> PyResult<()> {
        let staged = self.handle.explain(stream::upload(&self.handle, file))?;
        self.write(file.py(), |batch| batch.put_content(key, staged, expiry_of(ttl))).map(drop)
    }

    /// Deletes a key and returns whether it existed.
    #[pyo3(signature = (key, /))]
    fn delete(&self, py: Python<'_>, key: Key) -> PyResult<bool> {
        Ok(self.write(py, |batch| batch.delete(key))?.deleted > 0)
    }

    /// Deletes every key that begins with `prefix`, in one commit, and returns how many there were. `del db["a":"b"]`
    /// does the same for a range.
    #[pyo3(signature = (prefix, /))]
    fn delete_prefix(&self, py: Python<'_>, prefix: Key) -> PyResult<u64> {
        Ok(self.write(py, |batch| batch.delete_prefix(prefix))?.deleted)
    }

    /// Deletes every key, in one commit. The rows of typed tables stay.
    fn clear(&self, py: Python<'_>) -> PyResult<()> {
        self.write(py, |batch| batch.delete_range(KeyRange::ALL)).map(drop)
    }

    /// Deletes a key and returns its value. An absent key gives `default`, or raises KeyError without one.
    #[pyo3(signature = (key, /, *default), text_signature = "($self, key, /, *default)")]
    fn pop<'py>(
        &self,
        key: &Bound<'py, PyAny>,
        default: &Bound<'py, PyTuple>,
    ) -> PyResult<Bound<'py, PyAny>> {
        if default.len() > 1 {
            return Err(PyTypeError::new_err(format!(
                "pop takes a key and a default, not {} more",
                default.len()
            )));
        }
        let wanted: Key = key.extract()?;
        match self.take(key.py(), wanted.as_ref())? {
            Some(value) => Ok(value.into_any()),
            None => default.get_item(0).map_err(|_| PyKeyError::new_err(key.clone().unbind())),
        }
    }

    /// Deletes the first key, and returns it with its value. Raises KeyError if there is none.
    fn popitem<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyBytes>, Bound<'py, PyBytes>)> {
        loop {
            let first = py.detach(|| {
                let scan = Scan { limit: 1, ..Scan::keys(KeyRange::ALL) };
                wait(wait(self.handle.keyspace()?.scan_plain(scan, Consistency::Linearizable))?.try_next())
            });
            let key = first?.ok_or_else(|| PyKeyError::new_err("the store is empty"))?.key;
            // Another caller may have deleted it since.
            if let Some(value) = self.take(py, &key)? {
                return Ok((PyBytes::new(py, &key), value));
            }
        }
    }

    /// The value of a key. If the key is absent, stores `default` and returns it.
    #[pyo3(signature = (key, default, /))]
    fn setdefault<'py>(
        &self,
        py: Python<'py>,
        key: Key,
        default: &Bound<'py, PyAny>,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let source = Source::present(Arc::clone(&self.handle));
        loop {
            if let Some(value) = py.detach(|| source.get(key.as_ref()))? {
                return Ok(PyBytes::new(py, value.as_ref()));
            }
            let value: Value = default.extract()?;
            if self.write(py, |batch| batch.when(&key, Expect::Absent).put(&key, &value))?.applied {
                return Ok(PyBytes::new(py, value.as_ref()));
            }
        }
    }

    /// Stores all entries of a mapping, or of an iterable of (key, value), in one commit.
    #[pyo3(signature = (entries=None, /, **more))]
    fn update(
        &self,
        py: Python<'_>,
        entries: Option<&Bound<'_, PyAny>>,
        more: Option<&Bound<'_, PyDict>>,
    ) -> PyResult<()> {
        let mut contents = Contents::new();
        for entries in entries.into_iter().chain(more.map(|more| more.as_any())) {
            if entries.hasattr("keys")? && !entries.hasattr("items")? {
                // Like a dict, accept any object with this minimal mapping interface.
                for key in entries.call_method0("keys")?.try_iter()? {
                    let key = key?;
                    let value: Value = entries.get_item(&key)?.extract()?;
                    value.put_into(&mut contents, key.extract()?, None);
                }
                continue;
            }
            let pairs = match entries.hasattr("items")? {
                true => entries.call_method0("items")?.try_iter()?,
                false => entries.try_iter()?,
            };
            for pair in pairs {
                let mut pair = pair?;
                if !pair.is_instance_of::<PyTuple>() {
                    pair = py.get_type::<PyTuple>().call1((pair,))?;
                }
                let (key, value): (Key, Value) = pair.extract()?;
                value.put_into(&mut contents, key, None);
            }
        }
        py.detach(|| self.handle.commit(contents)).map(drop)
    }

    /// Stores `value` if the key has the value `expected`; with None, if the key is absent. Returns whether it did.
    #[pyo3(signature = (key, expected, value, *, ttl=None))]
    fn compare_and_set(
        &self,
        py: Python<'_>,
        key: Key,
        expected: Option<Value>,
        value: Value,
        ttl: Option<TimeToLive>,
    ) -> PyResult<bool> {
        Ok(self.write(py, |batch| value.put_into(batch.when(&key, expect_of(expected)), key, ttl))?.applied)
    }

    /// Adds to the decimal number at a key and returns the sum. The key keeps its deadline. An absent key
    /// counts as 0, and gets `ttl`. A sum beyond 64 bits raises InputError.
    #[pyo3(signature = (key, by=1, /, *, ttl=None))]
    fn increment(&self, py: Python<'_>, key: Key, by: i64, ttl: Option<TimeToLive>) -> PyResult<i64> {
        Ok(self.write(py, |batch| batch.increment_expiring(key, by, expiry_of(ttl)))?.counter.unwrap_or(by))
    }

    /// Makes a key expire in `ttl` seconds, or never with None. Returns whether the key exists. The value is
    /// unchanged.
    #[pyo3(signature = (key, ttl))]
    fn expire(&self, py: Python<'_>, key: Key, ttl: Option<TimeToLive>) -> PyResult<bool> {
        Ok(self.write(py, |batch| batch.set_expiry(key, expiry_of(ttl)))?.renewed > 0)
    }

    /// Stores each row of a NumPy array under the corresponding key, in one commit.
    #[pyo3(signature = (keys, array))]
    fn put_array(&self, py: Python<'_>, keys: &Bound<'_, PyAny>, array: &Bound<'_, PyAny>) -> PyResult<()> {
        let keys = keys.try_iter()?.map(|key| key?.extract()).collect::<PyResult<Vec<Key>>>()?;
        let (bytes, size) = array::rows_of(array, keys.len())?;
        let mut contents = Contents::new();
        for (row, key) in keys.iter().enumerate() {
            contents.put(key, &bytes[row * size..(row + 1) * size]);
        }
        py.detach(|| self.handle.commit(contents)).map(drop)
    }

    /// An empty batch: writes that are committed together at the end of a `with` block.
    fn batch(&self) -> Batch {
        Batch::new(Arc::clone(&self.handle))
    }

    /// Begins a transaction, which is committed at the end of a `with` block.
    fn transaction(&self, py: Python<'_>) -> PyResult<Transaction> {
        Transaction::begin(py, &self.handle, std::convert::identity)
    }

    /// Begins a transaction that cannot conflict, for code that must run only once. It waits for earlier ones. All
    /// other writes to this namespace, and to the namespaces with the names `others`, then wait for its end.
    ///
    /// Write only through the transaction: another write of the same thread raises LockedError after 30 seconds. An
    /// idle transaction can lose its lock after 7 seconds in a cluster, and after 60 in a shared directory or a bucket.
    /// It then raises ConflictError.
    #[pyo3(signature = (*others))]
    fn begin_write(&self, py: Python<'_>, others: Vec<String>) -> PyResult<Transaction> {
        py.detach(|| Transaction::begin_exclusive(&self.handle, &others))
    }

    /// Calls `function` with a transaction, commits it, and returns the result of the function. After a
    /// conflict with another commit, the function runs again, and other writes to its keys wait for it.
    #[pyo3(signature = (function, /))]
    fn transact<'py>(&self, py: Python<'py>, function: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let mut attempt =
            Transaction::begin(py, &self.handle, pentad_keyspace::Transaction::with_partial_ranges)?;
        loop {
            let (turn, transaction) = (attempt.running()?.turn_id(), Bound::new(py, attempt)?);
            let result = holding(turn, || function.call1((&transaction,))).inspect_err(|_| {
                if let Ok(mut transaction) = transaction.try_borrow_mut() {
                    transaction.discard();
                }
            })?;
            match transaction.try_borrow_mut()?.commit_or_again(py)? {
                Some(next) => attempt = next,
                None => return Ok(result),
            }
        }
    }

    /// A snapshot of the current state, for reading while others write.
    fn snapshot(&self, py: Python<'_>) -> PyResult<Py<Snapshot>> {
        Snapshot::of(py, &self.handle, At::NOW)
    }

    /// The store as it was after the commit `sequence`. Raises NotRetainedError if that commit is no longer
    /// retained.
    #[pyo3(signature = (sequence, /))]
    fn at(&self, py: Python<'_>, sequence: u64) -> PyResult<Py<Snapshot>> {
        Snapshot::of(py, &self.handle, At::Commit(sequence))
    }

    /// Changes as they are committed: of all keys, of the keys that begin with `prefix`, or of one `key`.
    ///
    /// The watch begins with the commit `start`, if that is given and still retained, and otherwise with the
    /// next one. With `previous`, each change includes the previous value.
    #[pyo3(signature = (prefix=None, *, key=None, start=None, previous=false))]
    fn watch(
        &self,
        py: Python<'_>,
        prefix: Option<Key>,
        key: Option<Key>,
        start: Option<u64>,
        previous: bool,
    ) -> PyResult<Watch> {
        let filter = match (prefix, key) {
            (None, None) => WatchFilter::All,
            (Some(prefix), None) => WatchFilter::prefix(prefix),
            (None, Some(key)) => WatchFilter::key(key),
            (Some(_), Some(_)) => {
                return Err(PyValueError::new_err("a watch has a prefix or a key, not both"));
            }
        };
        py.detach(|| {
            Watch::begin(&self.handle, WatchRequest { filter, from: start, previous, skip_lost: true })
        })
    }

    /// Opens the feed `name` of the keys that begin with `prefix`, and creates it if it does not exist. A new feed reports
    /// the present rows, and then each change with its previous value.
    #[pyo3(signature = (name, prefix, /))]
    fn feed(&self, py: Python<'_>, name: &str, prefix: Key) -> PyResult<Feed> {
        py.detach(|| Feed::open(&self.handle, name, prefix.as_ref()))
    }

    /// Stores the position after `batch` in a commit of its own. Raises ConditionError if another consumer was faster.
    #[pyo3(signature = (batch, /))]
    fn acknowledge(&self, py: Python<'_>, batch: &FeedBatch) -> PyResult<()> {
        py.detach(|| wait(self.handle.store()?.acknowledge(&batch.receipt)))
    }

    /// Drops a feed, so that the store keeps no log for it. Returns whether it existed.
    #[pyo3(signature = (name, /))]
    fn drop_feed(&self, py: Python<'_>, name: &str) -> PyResult<bool> {
        py.detach(|| wait(self.handle.store()?.drop_feed(name)))
    }

    /// The id of the history in which the sequences count. It changes with a copy, a restore, a repair and a recovery.
    fn history_id(&self, py: Python<'_>) -> PyResult<u128> {
        py.detach(|| wait(self.handle.store()?.history_id()))
    }

    /// A separate keyspace in the same store, created if it does not exist. It is a Store too, and stays open
    /// as long as the store that it belongs to.
    #[pyo3(signature = (name, /))]
    fn namespace(&self, py: Python<'_>, name: &str) -> PyResult<Py<Self>> {
        let handle = py.detach(|| self.handle.namespace(name, true))?;
        Self::of(py, Arc::new(handle.expect("a missing namespace is created")))
    }

    /// Like `namespace`, but returns None if it does not exist.
    #[pyo3(signature = (name, /))]
    fn find_namespace(&self, py: Python<'_>, name: &str) -> PyResult<Option<Py<Self>>> {
        let found = py.detach(|| self.handle.namespace(name, false))?;
        found.map(|handle| Self::of(py, Arc::new(handle))).transpose()
    }

    /// The names of all namespaces.
    fn namespaces(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        Ok(py
            .detach(|| wait(self.handle.keyspace()?.namespaces(Consistency::Linearizable)))?
            .of_users()
            .names)
    }

    /// Drops a namespace with all its keys, and returns whether it existed.
    #[pyo3(signature = (name, /))]
    fn drop_namespace(&self, py: Python<'_>, name: &str) -> PyResult<bool> {
        self.handle.store()?.refuse_nesting(name).map_err(of_keyspace)?;
        let mut contents = Contents::new();
        contents.drop_namespace(name);
        py.detach(|| {
            let definitions =
                wait(DroppedDefinitions::delete_in(&mut contents, &**self.handle.store()?.keyspace()))?;
            Ok(definitions.hide_in(self.handle.commit(contents)?).deleted > 0)
        })
    }

    /// The typed tables of Rust programs that have rows in this namespace: each name with its key type, such as
    /// "str,u64".
    fn tables(&self, py: Python<'_>) -> PyResult<BTreeMap<String, String>> {
        let tables = py.detach(|| wait(self.handle.store()?.tables()))?;
        Ok(tables.into_iter().map(|table| (table.name, table.key_type)).collect())
    }

    /// Deletes all rows of a typed table, and returns their number.
    #[pyo3(signature = (name, /))]
    fn drop_table(&self, py: Python<'_>, name: &str) -> PyResult<u64> {
        self.handle.explain(py.detach(|| {
            let store = self.handle.store()?;
            self.handle.wait_for_own_lock([store.keyspace().name()])?;
            wait(store.drop_table(name))
        }))
    }

    /// Takes a verified backup into the directory or the bucket `to`, while others write. Later backups there are
    /// incremental. `keep` then removes all but that many backups, and `keep_for` those whose successor is older than
    /// that. `progress` is called with the bytes done and the total. `pentad.restore` creates a store from a backup.
    ///
    /// `encryption_key_file` encrypts the backups. Without it, the backups of an encrypted store get its key.
    ///
    /// `hard_links` links the finished files instead of copying them, if `to` is on the file system of the store and
    /// is not encrypted. That takes no space, but damage to the store then hits the backup too.
    #[pyo3(signature = (to, *, keep=None, keep_for=None, hard_links=false, progress=None, encryption_key_file=None))]
    #[expect(clippy::too_many_arguments, reason = "they are keywords in Python")]
    fn backup(
        &self,
        py: Python<'_>,
        to: PathBuf,
        keep: Option<usize>,
        keep_for: Option<Seconds>,
        hard_links: bool,
        progress: Option<Py<PyAny>>,
        encryption_key_file: Option<PathBuf>,
    ) -> PyResult<BackupInfo> {
        let options = options_of(&to, encryption_key_file.as_deref(), keep, keep_for)?.hard_links(hard_links);
        #[cfg(feature = "object")]
        let options = options.store_key(self.handle.store()?.encryption_key());
        let subject = subject_of(&self.handle)?;
        let report = run_observed(py, progress, |observer| subject.take(to.as_os_str(), &options, observer))?;
        for warning in report.warnings {
            py.import("warnings")?.call_method1("warn", (warning.to_string(),))?;
        }
        Ok(report.backup.into())
    }

    /// Starts a thread that copies the store to the directory or the bucket `to`, and then its new commits in each
    /// `interval`, by default ten seconds. `pentad.restore` then reaches every commit and time since. The backup runs
    /// until you stop it or close the store. Start it in only one process.
    #[pyo3(signature = (to, *, keep=None, keep_for=None, interval=None, encryption_key_file=None))]
    fn backup_continuously(
        &self,
        py: Python<'_>,
        to: PathBuf,
        keep: Option<usize>,
        keep_for: Option<Seconds>,
        interval: Option<Seconds>,
        encryption_key_file: Option<PathBuf>,
    ) -> PyResult<ContinuousBackup> {
        let mut options = options_of(&to, encryption_key_file.as_deref(), keep, keep_for)?;
        if let Some(interval) = interval {
            options = options.interval(interval.0);
        }
        ContinuousBackup::start(py, &self.handle, to, options)
    }

    /// Makes every commit so far durable, in a store that was opened with `durability="os"`.
    fn sync(&self, py: Python<'_>) -> PyResult<()> {
        self.handle.explain(py.detach(|| match self.handle.place()? {
            Place::Directory(store) => store.sync().map_err(of_engine),
            Place::Cluster(_) | Place::Bucket => wait(self.handle.keyspace()?.sync()),
        }))
    }

    /// For `pentad.aio`: a number that the handles of one open store share, and the name of this namespace.
    #[getter(_lock_scope)]
    fn lock_scope(&self) -> (usize, &str) {
        self.handle.lock_scope()
    }

    /// For tests: a write that waits for its own `begin_write` fails at once.
    fn _skip_own_lock_wait(&self) {
        self.handle.holders().set_idle_time_max(Duration::ZERO);
    }

    /// When this directory was last restored from a backup; None if it never was.
    fn restored_at(&self, py: Python<'_>) -> PyResult<Option<SystemTime>> {
        py.detach(|| self.handle.store()?.restored_at().map_err(of_keyspace))
    }

    /// Whether the backend has a "history" for `at` and makes "estimates", and its "key_bytes_max".
    fn capabilities<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let capabilities = py.detach(|| self.handle.store().map(|store| store.capabilities()))?;
        let named = PyDict::new(py);
        named.set_item("history", capabilities.history)?;
        named.set_item("estimates", capabilities.estimates)?;
        named.set_item("key_bytes_max", capabilities.key_bytes_max)?;
        Ok(named)
    }

    /// The oldest commit that is retained for watches; None if there is none.
    fn oldest_batch(&self, py: Python<'_>) -> PyResult<Option<u64>> {
        py.detach(|| wait(self.handle.store()?.oldest_batch()))
    }

    /// Drops the retained commits before the commit `before`, or all of them, and returns their number. The entries
    /// stay, but `watch` and `at` no longer reach those commits.
    #[pyo3(signature = (before=None))]
    fn prune(&self, py: Python<'_>, before: Option<u64>) -> PyResult<u64> {
        self.handle.explain(py.detach(|| wait(self.handle.store()?.prune(before.unwrap_or(u64::MAX)))))
    }

    /// Frees the disk space of deleted and overwritten entries. The store also does this automatically. Retained
    /// commits stay, so call `prune` first to free everything. Only a directory reports `progress`. If a continuous
    /// backup still keeps pruned commits, the call warns through the logger `pentad`.
    #[pyo3(signature = (*, progress=None))]
    fn compact(&self, py: Python<'_>, progress: Option<Py<PyAny>>) -> PyResult<()> {
        let Place::Directory(store) = self.handle.place()? else {
            let store = self.handle.store()?.to_blocking();
            return self.handle.explain(py.detach(|| wait_on_thread(move || store.compact())));
        };
        let report =
            self.handle.explain(run_long(py, progress, |on_progress| store.compact_with(on_progress)))?;
        check_no_damage(report.damaged_segments).map_err(of_keyspace)
    }

    /// Reads everything and verifies the checksums. Returns one description for each damaged region; an empty
    /// list means that the store is intact. A cluster or a bucket reports only its first damage, and no `progress`.
    #[pyo3(signature = (*, progress=None))]
    fn verify(&self, py: Python<'_>, progress: Option<Py<PyAny>>) -> PyResult<Vec<String>> {
        let Place::Directory(store) = self.handle.place()? else {
            let store = self.handle.store()?.to_blocking();
            let verify = move || match store.verify() {
                Err(error) if error.kind() == ErrorKind::Damaged => Ok(vec![error.to_string()]),
                verified => verified.map(|()| Vec::new()),
            };
            return py.detach(|| wait_on_thread(verify));
        };
        let report = run_long(py, progress, |on_progress| store.verify(on_progress))?;
        Ok(report.damage.iter().map(describe).collect())
    }

    /// For `Index`: whether the store refuses puts for lack of space.
    #[getter(_is_disk_full)]
    fn is_disk_full(&self, py: Python<'_>) -> PyResult<bool> {
        let Place::Directory(store) = self.handle.place()? else { return Ok(false) };
        Ok(py.detach(|| store.disk_space().is_full))
    }

    /// Sizes and counts of the store; sizes are in bytes. A store with a `size_max` also reports it,
    /// and the "size_bytes" that it limits. A cluster or a bucket reports only "keys", "sequence" and "disk_bytes".
    fn stats<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let Place::Directory(store) = self.handle.place()? else {
            let stats = py.detach(|| wait(self.handle.store()?.stats()))?;
            let numbers =
                [("keys", stats.keys), ("sequence", stats.sequence), ("disk_bytes", stats.stored_bytes)];
            return numbers.into_py_dict(py);
        };
        let stats = py.detach(|| store.stats());
        let numbers = PyDict::new(py);
        for (name, number) in [
            ("keys", stats.keys),
            ("sequence", stats.sequence.0),
            ("disk_bytes", stats.disk_bytes),
            ("live_bytes", stats.live_bytes),
            ("held_bytes", stats.held_bytes),
            ("dead_bytes", stats.dead_bytes),
            ("index_bytes", stats.index_bytes),
            ("segments", stats.segments),
            ("snapshots", stats.snapshots),
            ("commits", stats.commits),
            ("syncs", stats.syncs),
            ("written_bytes", stats.written_bytes),
            ("evicted_entries", stats.evicted_entries),
        ] {
            numbers.set_item(name, number)?;
        }
        if let Some(bound) = store.size_bound() {
            numbers.set_item("size_max", bound.bytes())?;
            numbers.set_item("size_bytes", py.detach(|| store.size_bytes()).map_err(of_engine)?)?;
        }
        Ok(numbers)
    }
}
