//! `BlockScope`: the base of the context manager that `Cache.transact` returns.
//!
//! Ctrl-C can interrupt a Python function at any line, even before its first one. So an `__exit__` in Python could leave
//! its transaction running, and later writes would vanish in it. These methods run no bytecode of their own.
//!
//! Invariant: the transaction has ended when `__exit__` returns, or when `__enter__` raises.

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::types::{PyTuple, PyType};

use crate::transaction::Transaction;

/// Calls the methods `_begin()` and `_end(has_succeeded)` of its subclass, and then ends the transaction.
#[pyclass(subclass, module = "pentad._pentad", name = "_BlockScope")]
pub(crate) struct BlockScope {
    transaction: Option<Py<Transaction>>,
}

impl BlockScope {
    fn discard(&mut self, py: Python<'_>) {
        // Only the thread of a block uses its transaction, so no call has borrowed it.
        if let Some(transaction) = self.transaction.take()
            && let Ok(mut transaction) = transaction.try_borrow_mut(py)
        {
            transaction.discard();
        }
    }
}

impl Drop for BlockScope {
    fn drop(&mut self) {
        if self.transaction.is_some() {
            Python::try_attach(|py| self.discard(py));
        }
    }
}

#[pymethods]
impl BlockScope {
    /// The arguments are for the `__init__` of the subclass.
    #[new]
    #[pyo3(signature = (*_arguments))]
    fn new(_arguments: &Bound<'_, PyTuple>) -> Self {
        Self { transaction: None }
    }

    /// Begins the exclusive transaction of this scope, which also locks another namespace.
    #[pyo3(signature = (store, namespace, /))]
    fn _begin_write<'py>(
        slf: &Bound<'py, Self>,
        store: &Bound<'py, PyAny>,
        namespace: &str,
    ) -> PyResult<Bound<'py, Transaction>> {
        let transaction = store.call_method1("begin_write", (namespace,))?.cast_into::<Transaction>()?;
        slf.try_borrow_mut()?.transaction = Some(transaction.clone().unbind());
        Ok(transaction)
    }

    fn __enter__(slf: &Bound<'_, Self>) -> PyResult<()> {
        if slf.try_borrow()?.transaction.is_some() {
            return Err(PyRuntimeError::new_err(
                "this block is running; call transact() again for a nested one",
            ));
        }
        let begun = slf.call_method0("_begin");
        if begun.is_err() {
            slf.try_borrow_mut()?.discard(slf.py());
        }
        begun.map(drop)
    }

    #[pyo3(signature = (kind, _error, _traceback, /))]
    fn __exit__(
        slf: &Bound<'_, Self>,
        kind: Option<Bound<'_, PyType>>,
        _error: Option<Bound<'_, PyAny>>,
        _traceback: Option<Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        let ended = slf.call_method1("_end", (kind.is_none(),));
        slf.try_borrow_mut()?.discard(slf.py());
        ended.map(drop)
    }
}
