//! `Batch`: operations that are committed together.

use std::sync::Arc;

use pentad_keyspace::{Batch as Contents, Expect};
use pyo3::prelude::*;
use pyo3::types::{PySlice, PyType};

use crate::arguments::{Key, TimeToLive, Value, expect_of, expiry_of, range_of_slice};
use crate::errors::{ClosedError, InputError};
use crate::handle::Handle;
use crate::store::Store;

/// Writes that are committed together: all of them take effect, or none.
///
/// In a `with` block the batch is committed at the end, and discarded if the block raises. Operations apply in their
/// order.
#[pyclass(module = "pentad", name = "Batch")]
pub(crate) struct Batch {
    handle: Arc<Handle>,
    /// `None` after the commit.
    contents: Option<Contents>,
    sequence: Option<u64>,
}

impl Batch {
    pub(crate) fn new(handle: Arc<Handle>) -> Self {
        Self { handle, contents: Some(Contents::new()), sequence: None }
    }

    fn contents(&mut self) -> PyResult<&mut Contents> {
        self.contents.as_mut().ok_or_else(|| ClosedError::new_err("the batch was committed or discarded"))
    }
}

#[pymethods]
impl Batch {
    fn __setitem__(&mut self, key: Key, value: Value) -> PyResult<()> {
        self.put(key, value, None)
    }

    fn __delitem__(&mut self, key: &Bound<'_, PyAny>) -> PyResult<()> {
        if let Ok(slice) = key.cast::<PySlice>() {
            self.contents()?.delete_range(range_of_slice(slice)?);
            return Ok(());
        }
        self.delete(key.extract()?)
    }

    /// The number of operations.
    fn __len__(&self) -> usize {
        self.contents.as_ref().map_or(0, Contents::len)
    }

    /// Stores a value. With `ttl`, it expires that many seconds after the commit.
    #[pyo3(signature = (key, value, *, ttl=None))]
    fn put(&mut self, key: Key, value: Value, ttl: Option<TimeToLive>) -> PyResult<()> {
        value.put_into(self.contents()?, key, ttl);
        Ok(())
    }

    /// Deletes a key if it exists.
    #[pyo3(signature = (key, /))]
    fn delete(&mut self, key: Key) -> PyResult<()> {
        self.contents()?.delete(key);
        Ok(())
    }

    /// Deletes every key that begins with `prefix`.
    #[pyo3(signature = (prefix, /))]
    fn delete_prefix(&mut self, prefix: Key) -> PyResult<()> {
        self.contents()?.delete_prefix(prefix);
        Ok(())
    }

    /// Adds to the decimal number at a key; see `Store.increment`.
    #[pyo3(signature = (key, by=1, /, *, ttl=None))]
    fn increment(&mut self, key: Key, by: i64, ttl: Option<TimeToLive>) -> PyResult<()> {
        self.contents()?.increment_expiring(key, by, expiry_of(ttl));
        Ok(())
    }

    /// Makes a key expire `ttl` seconds after the commit, or never with None. The value is unchanged.
    #[pyo3(signature = (key, ttl))]
    fn expire(&mut self, key: Key, ttl: Option<TimeToLive>) -> PyResult<()> {
        self.contents()?.set_expiry(key, expiry_of(ttl));
        Ok(())
    }

    /// Moves an entry to another key. The commit fails if `old` is absent.
    #[pyo3(signature = (old, new))]
    fn rename(&mut self, old: Key, new: Key) -> PyResult<()> {
        self.contents()?.rename(old, new);
        Ok(())
    }

    /// Requires the key to have this value, or with None to be absent. Otherwise the commit raises
    /// ConditionError.
    #[pyo3(signature = (key, value))]
    fn ensure(&mut self, key: Key, value: Option<Value>) -> PyResult<()> {
        self.contents()?.ensure(key, expect_of(value));
        Ok(())
    }

    /// Requires the key to exist. Otherwise the commit raises ConditionError.
    #[pyo3(signature = (key, /))]
    fn ensure_present(&mut self, key: Key) -> PyResult<()> {
        self.contents()?.ensure(key, Expect::Present);
        Ok(())
    }

    /// Requires that the commit `sequence` wrote the key last; see `db.info(key).sequence`. Otherwise the
    /// commit raises ConditionError.
    #[pyo3(signature = (key, sequence))]
    fn ensure_unmodified(&mut self, key: Key, sequence: u64) -> PyResult<()> {
        self.contents()?.ensure(key, Expect::Unmodified(sequence));
        Ok(())
    }

    /// Directs the operations that follow to another namespace of the same store. Returns the batch.
    #[pyo3(signature = (namespace, /))]
    fn within(slf: Bound<'_, Self>, namespace: &Bound<'_, Store>) -> PyResult<Py<Self>> {
        let (mut batch, keyspace) = (slf.try_borrow_mut()?, namespace.get().handle.keyspace()?);
        if keyspace.store_id() != batch.handle.keyspace()?.store_id() {
            return Err(InputError::new_err("a batch spans the namespaces of one store, not several stores"));
        }
        batch.contents()?.in_namespace(keyspace.name());
        Ok(slf.unbind())
    }

    /// Commits the batch and returns the number of the commit; None if nothing has changed.
    fn commit(&mut self, py: Python<'_>) -> PyResult<Option<u64>> {
        self.contents()?;
        if let Some(contents) = self.contents.take() {
            self.sequence = py.detach(|| self.handle.commit(contents))?.sequence;
        }
        Ok(self.sequence)
    }

    /// The number of the commit; None before the commit, or if it changed nothing.
    #[getter]
    fn sequence(&self) -> Option<u64> {
        self.sequence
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
        if kind.is_none() && self.contents.is_some() {
            self.commit(py)?;
        }
        self.contents = None;
        Ok(())
    }
}
