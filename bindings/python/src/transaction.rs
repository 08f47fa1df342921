//! `Transaction`: reads and writes that take effect as if no other commit had come between them.

use std::sync::Arc;
use std::time::SystemTime;

use pentad_any::Holding;
use pentad_keyspace::draft::End;
use pentad_keyspace::{KeyRange, Lookup, Row, Scan, Transaction as Running};
use pyo3::exceptions::PyKeyError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList, PySlice, PyType};

use crate::arguments::{Key, TimeToLive, Value, durability_of, expiry_of, range_of, range_of_slice};
use crate::errors::{ClosedError, ConflictError, of_keyspace};
use crate::feed::FeedBatch;
use crate::handle::Handle;
use crate::process::fork::OfProcess;
use crate::process::interrupt::wait;
use crate::rows::{Part, RowIterator, Rows};
use crate::source::are_short;

type Pair<'py> = (Bound<'py, PyBytes>, Bound<'py, PyBytes>);

/// Reads and writes that take effect together, and only if no other commit has changed an entry that was read.
///
/// In a `with` block the transaction is committed at the end, and discarded if the block raises. After a
/// conflict the commit raises ConflictError: run the block again, or use `Store.transact`, which retries.
#[pyclass(module = "pentad", name = "Transaction")]
pub(crate) struct Transaction {
    /// `None` after the commit.
    running: Option<OfProcess<Running>>,
    /// `Some` while an exclusive transaction runs.
    holding: Option<OfProcess<Holding>>,
    handle: Arc<Handle>,
}

impl Transaction {
    pub(crate) fn begin(
        py: Python<'_>,
        handle: &Arc<Handle>,
        prepare: fn(Running) -> Running,
    ) -> PyResult<Self> {
        let running = prepare(py.detach(|| wait(Running::begin(Arc::clone(handle.keyspace()?))))?);
        Ok(Self::new(running, handle))
    }

    fn new(running: Running, handle: &Arc<Handle>) -> Self {
        Self { running: Some(OfProcess::new(running)), holding: None, handle: Arc::clone(handle) }
    }

    /// Waits for the lock on the namespace of `handle` and on the `others`.
    pub(crate) fn begin_exclusive(handle: &Arc<Handle>, others: &[String]) -> PyResult<Self> {
        let keyspace = handle.keyspace()?;
        let others = Vec::from_iter(others.iter().map(String::as_str));
        let locked = others.iter().copied().chain([keyspace.name()]);
        handle.wait_for_own_lock(locked.clone())?;
        let running = handle.explain(wait(Running::begin_exclusive(Arc::clone(keyspace), &others)))?;
        let locked = locked.map(str::to_owned).collect();
        let holding = running.lease().map(|lease| Holding::new(handle.holders(), lease, locked));
        Ok(Self { holding: holding.map(OfProcess::new), ..Self::new(running, handle) })
    }

    /// Commits, or else returns the next attempt after a conflict.
    pub(crate) fn commit_or_again(&mut self, py: Python<'_>) -> PyResult<Option<Self>> {
        let mut running = self.running.take().ok_or_else(ended)?;
        match commit(py, &self.handle, running.get_mut()?) {
            Err(error) if error.is_instance_of::<ConflictError>(py) => {
                let again = py.detach(|| wait(running.into_inner()?.again()))?;
                Ok(Some(Self::new(again, &self.handle)))
            }
            committed => committed.map(|_| None),
        }
    }

    pub(crate) fn running(&mut self) -> PyResult<&mut Running> {
        let running = self.running.as_mut().ok_or_else(ended)?;
        // A closed connection reads no further.
        self.handle.place()?;
        running.get_mut()
    }

    fn read<'py>(&mut self, py: Python<'py>, key: &Key) -> PyResult<Option<Bound<'py, PyBytes>>> {
        let running = self.running()?;
        Ok(py.detach(|| wait(running.get(key)))?.map(|value| PyBytes::new(py, &value)))
    }

    fn rows(&mut self, py: Python<'_>, range: KeyRange, reverse: bool) -> PyResult<RowIterator> {
        let running = self.running()?;
        let rows = py.detach(|| Rows::of_transaction(running.scan(Scan { reverse, ..Scan::new(range) })));
        Ok(RowIterator::new(rows, Arc::clone(&self.handle), Part::Items))
    }

    fn end_row<'py>(
        &mut self,
        py: Python<'py>,
        prefix: Option<Key>,
        end: End,
    ) -> PyResult<Option<Pair<'py>>> {
        let scan =
            Scan { reverse: end == End::Back, ..Scan::new(prefix.map_or(KeyRange::ALL, KeyRange::prefix)) };
        let running = self.running()?;
        let row = py.detach(|| wait(running.first(scan)))?.map(Row::into_pair);
        Ok(row.map(|(key, value)| (PyBytes::new(py, &key), PyBytes::new(py, &value))))
    }

    fn pop<'py>(&mut self, py: Python<'py>, prefix: Option<Key>, end: End) -> PyResult<Option<Pair<'py>>> {
        let prefix = prefix.as_ref().map_or(&[][..], AsRef::as_ref);
        let running = self.running()?;
        let row = py.detach(|| wait(running.pop_of_prefix(prefix, end)))?.map(Row::into_pair);
        Ok(row.map(|(key, value)| (PyBytes::new(py, &key), PyBytes::new(py, &value))))
    }
}

fn commit(py: Python<'_>, handle: &Handle, running: &mut Running) -> PyResult<Option<u64>> {
    let outcome = py.detach(|| {
        let may_wait_for_lock = running.lease().is_none() && !handle.holders().is_empty();
        if may_wait_for_lock {
            handle.wait_for_own_lock(running.written_namespaces())?;
        }
        match handle.commits_blocking()? && !may_wait_for_lock {
            true => running.commit_blocking().map_err(of_keyspace),
            false => wait(running.commit()),
        }
    });
    Ok(handle.explain(outcome)?.sequence)
}

fn ended() -> PyErr {
    ClosedError::new_err("the transaction was committed or discarded")
}

#[pymethods]
impl Transaction {
    /// Stores the position of a feed after `batch` together with the writes. Raises ConditionError if another consumer
    /// was faster.
    #[pyo3(signature = (batch, /))]
    fn acknowledge(&mut self, py: Python<'_>, batch: &FeedBatch) -> PyResult<()> {
        let running = self.running()?;
        py.detach(|| wait(batch.receipt.acknowledge_in(running)))
    }

    fn __getitem__<'py>(&mut self, key: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let py = key.py();
        if let Ok(slice) = key.cast::<PySlice>() {
            return Ok(Bound::new(py, self.rows(py, range_of_slice(slice)?, false)?)?.into_any());
        }
        let value = self.read(py, &key.extract()?)?;
        value.map(Bound::into_any).ok_or_else(|| PyKeyError::new_err(key.clone().unbind()))
    }

    fn __contains__(&mut self, key: &Bound<'_, PyAny>) -> PyResult<bool> {
        let Ok(wanted) = key.extract::<Key>() else { return Ok(false) };
        let running = self.running()?;
        Ok(key.py().detach(|| wait(running.info(&wanted)))?.is_some())
    }

    fn __setitem__(&mut self, key: Key, value: Value) -> PyResult<()> {
        self.put(key, value, None)
    }

    fn __delitem__(&mut self, key: &Bound<'_, PyAny>) -> PyResult<()> {
        let wanted: Key = key.extract()?;
        if self.read(key.py(), &wanted)?.is_none() {
            return Err(PyKeyError::new_err(key.clone().unbind()));
        }
        self.delete(wanted)
    }

    /// Whether `pentad.aio` may read these values on the thread of the loop.
    #[pyo3(signature = (keys, /))]
    fn _is_quick(&mut self, py: Python<'_>, keys: Vec<Key>) -> PyResult<bool> {
        // The thread of the last call counts as the holder of a lock.
        if self.handle.open_directory().is_none() || self.holding.is_some() {
            return Ok(false);
        }
        let view = self.running()?.view();
        Ok(py.detach(|| {
            are_short(&keys, |key| Ok(wait(view.info(Lookup::Key(key)))?.map(|info| info.length)))
        }))
    }

    /// The value of a key, or `default` if the key is absent.
    #[pyo3(signature = (key, default=None, /))]
    fn get<'py>(
        &mut self,
        py: Python<'py>,
        key: Key,
        default: Option<Bound<'py, PyAny>>,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        Ok(self.read(py, &key)?.map(Bound::into_any).or(default))
    }

    /// Stores a value. With `ttl`, it expires that many seconds after the commit.
    #[pyo3(signature = (key, value, *, ttl=None))]
    fn put(&mut self, key: Key, value: Value, ttl: Option<TimeToLive>) -> PyResult<()> {
        self.running()?.put(key, value.shared(), expiry_of(ttl));
        Ok(())
    }

    /// Stores the rest of a binary file, like `Store.put_file`. Its value can be read only after the commit.
    /// `Store.transact` may run again, so open or rewind the file in each run.
    #[pyo3(signature = (key, file, /, *, ttl=None))]
    fn put_file(&mut self, key: Key, file: &Bound<'_, PyAny>, ttl: Option<TimeToLive>) -> PyResult<()> {
        self.running()?;
        let staged = self.handle.explain(crate::stream::upload(&self.handle, file))?;
        self.running()?.put_content(key, staged, expiry_of(ttl));
        Ok(())
    }

    /// Makes a key expire `ttl` seconds after the commit, or never with None, if the key exists.
    fn expire(&mut self, key: Key, ttl: Option<TimeToLive>) -> PyResult<()> {
        self.running()?.set_expiry(key, expiry_of(ttl));
        Ok(())
    }

    /// When a key expires; None if it never does, or is absent. The commit depends on the key.
    #[pyo3(signature = (key, /))]
    fn deadline(&mut self, py: Python<'_>, key: Key) -> PyResult<Option<SystemTime>> {
        let running = self.running()?;
        py.detach(|| wait(running.expires_at(key)))
    }

    /// The number of keys from `start` (inclusive) to `stop` (exclusive). The commit depends on the whole range.
    #[pyo3(signature = (start=None, stop=None))]
    fn count(&mut self, py: Python<'_>, start: Option<Key>, stop: Option<Key>) -> PyResult<u64> {
        let range = range_of(start, stop);
        let running = self.running()?;
        py.detach(move || wait(running.count(range)))
    }

    /// For `Cache`: whether the transaction was neither committed nor discarded.
    #[getter(_is_running)]
    fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// For `pentad.aio`: the namespaces that the commit would change.
    fn _written_namespaces(&mut self) -> PyResult<Vec<String>> {
        let Some(running) = &mut self.running else { return Ok(Vec::new()) };
        Ok(running.get_mut()?.written_namespaces().map(str::to_owned).collect())
    }

    /// The number of the last commit that the transaction sees.
    #[getter]
    fn sequence(&mut self) -> PyResult<u64> {
        Ok(self.running()?.view().sequence())
    }

    /// Adds to the decimal number at a key and returns the sum. See `Store.increment`.
    #[pyo3(signature = (key, by=1, /, *, ttl=None))]
    fn increment(&mut self, py: Python<'_>, key: Key, by: i64, ttl: Option<TimeToLive>) -> PyResult<i64> {
        let running = self.running()?;
        py.detach(|| wait(running.increment(key, by, expiry_of(ttl))))
    }

    /// Deletes a key if it exists. The commit does not depend on whether it does.
    #[pyo3(signature = (key, /))]
    fn delete(&mut self, key: Key) -> PyResult<()> {
        self.running()?.delete(key);
        Ok(())
    }

    /// The rows with keys from `start` (inclusive) to `stop` (exclusive), including the writes of this
    /// transaction. The commit depends on the whole range; in `Store.transact`, on up to twice the rows taken.
    #[pyo3(signature = (start=None, stop=None, *, reverse=false))]
    fn range(
        &mut self,
        py: Python<'_>,
        start: Option<Key>,
        stop: Option<Key>,
        reverse: bool,
    ) -> PyResult<RowIterator> {
        self.rows(py, range_of(start, stop), reverse)
    }

    /// The rows whose keys begin with `prefix`; see `range`.
    #[pyo3(signature = (prefix, /, *, reverse=false))]
    fn prefix(&mut self, py: Python<'_>, prefix: Key, reverse: bool) -> PyResult<RowIterator> {
        self.rows(py, KeyRange::prefix(prefix), reverse)
    }

    /// The first row whose key begins with `prefix`, or None. The commit depends only on the keys up to that row.
    #[pyo3(signature = (prefix=None, /))]
    fn first<'py>(&mut self, py: Python<'py>, prefix: Option<Key>) -> PyResult<Option<Pair<'py>>> {
        self.end_row(py, prefix, End::Front)
    }

    /// Like `first`, from the other end.
    #[pyo3(signature = (prefix=None, /))]
    fn last<'py>(&mut self, py: Python<'py>, prefix: Option<Key>) -> PyResult<Option<Pair<'py>>> {
        self.end_row(py, prefix, End::Back)
    }

    /// Like `first`, and deletes the row.
    #[pyo3(signature = (prefix=None, /))]
    fn pop_first<'py>(&mut self, py: Python<'py>, prefix: Option<Key>) -> PyResult<Option<Pair<'py>>> {
        self.pop(py, prefix, End::Front)
    }

    /// Like `last`, and deletes the row.
    #[pyo3(signature = (prefix=None, /))]
    fn pop_last<'py>(&mut self, py: Python<'py>, prefix: Option<Key>) -> PyResult<Option<Pair<'py>>> {
        self.pop(py, prefix, End::Back)
    }

    /// The values of many keys in the given order, with None for absent keys.
    #[pyo3(signature = (keys, /))]
    fn get_many<'py>(&mut self, py: Python<'py>, keys: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyList>> {
        let keys = keys.try_iter()?.map(|key| key?.extract()).collect::<PyResult<Vec<Key>>>()?;
        let running = self.running()?;
        let values = py.detach(|| wait(running.get_many(&keys)))?;
        PyList::new(py, values.into_iter().map(|value| value.map(|value| PyBytes::new(py, &value))))
    }

    /// Deletes the keys from `start` (inclusive) to `stop` (exclusive). The commit does not depend on them.
    fn delete_range(&mut self, start: Option<Key>, stop: Option<Key>) -> PyResult<()> {
        self.running()?.delete_range(range_of(start, stop));
        Ok(())
    }

    /// Deletes the keys that begin with `prefix`; see `delete_range`.
    #[pyo3(signature = (prefix, /))]
    fn delete_prefix(&mut self, prefix: Key) -> PyResult<()> {
        self.running()?.delete_range(KeyRange::prefix(prefix));
        Ok(())
    }

    /// Applies the following calls to an existing namespace. The empty name means the main keyspace.
    #[pyo3(signature = (name, /))]
    fn in_namespace(&mut self, py: Python<'_>, name: &str) -> PyResult<()> {
        let running = self.running()?;
        py.detach(|| wait(running.in_namespace(name)).map(drop))
    }

    /// Commits the transaction and returns the number of the commit; None if nothing was written.
    /// `durability` overrides that of the store; see `pentad.open`.
    #[pyo3(signature = (*, durability=None))]
    fn commit(&mut self, py: Python<'_>, durability: Option<&str>) -> PyResult<Option<u64>> {
        if let Some(name) = durability {
            self.running()?.durability(durability_of(name)?);
        }
        let _holding = self.holding.take();
        commit(py, &self.handle, self.running.take().ok_or_else(ended)?.get_mut()?)
    }

    /// Discards the writes.
    pub(crate) fn discard(&mut self) {
        self.running = None;
        self.holding = None;
    }

    fn __enter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    #[pyo3(signature = (kind, _error, _traceback, /))]
    fn __exit__(
        &mut self,
        py: Python<'_>,
        kind: Option<Bound<'_, PyType>>,
        _error: Option<Bound<'_, PyAny>>,
        _traceback: Option<Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        if kind.is_none() && self.running.is_some() {
            return self.commit(py, None).map(drop);
        }
        self.discard();
        Ok(())
    }
}
