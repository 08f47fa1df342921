//! `Snapshot`: a read-only view of a store at one commit.

use std::sync::Arc;

use pentad_keyspace::At;
use pyo3::prelude::*;

use crate::handle::Handle;
use crate::reader::Reader;
use crate::source::Source;

/// A read-only view of a store at one commit. Later writes do not appear in it.
///
/// Close it, or use it in a `with` block: it keeps the versions that it shows from being freed.
#[pyclass(frozen, extends = Reader, module = "pentad", name = "Snapshot")]
pub(crate) struct Snapshot;

impl Snapshot {
    /// Holds a view.
    pub(crate) fn of(py: Python<'_>, handle: &Arc<Handle>, at: At) -> PyResult<Py<Self>> {
        Self::of_source(py, py.detach(|| Source::snapshot(Arc::clone(handle), at))?)
    }

    fn of_source(py: Python<'_>, source: Source) -> PyResult<Py<Self>> {
        let source = Arc::new(source);
        Py::new(py, PyClassInitializer::from(Reader { source }).add_subclass(Self))
    }
}

#[pymethods]
impl Snapshot {
    /// A snapshot of a namespace at the same commit, or None if it did not exist. Close it too.
    #[pyo3(signature = (name, /))]
    fn find_namespace(slf: &Bound<'_, Self>, name: &str) -> PyResult<Option<Py<Self>>> {
        let source = &slf.as_super().get().source;
        let found = slf.py().detach(|| source.namespace(name))?;
        found.map(|source| Self::of_source(slf.py(), source)).transpose()
    }

    fn __repr__(slf: PyRef<'_, Self>) -> String {
        let sequence = slf.as_super().source.sequence();
        sequence.map_or_else(|_| "<Snapshot, closed>".to_owned(), |at| format!("<Snapshot of commit {at}>"))
    }
}
