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
        let source = Arc::new(py.detach(|| Source::snapshot(Arc::clone(handle), at))?);
        Py::new(py, PyClassInitializer::from(Reader { source }).add_subclass(Self))
    }
}

#[pymethods]
impl Snapshot {
    fn __repr__(slf: PyRef<'_, Self>) -> String {
        let sequence = slf.as_super().source.sequence();
        sequence.map_or_else(|_| "<Snapshot, closed>".to_owned(), |at| format!("<Snapshot of commit {at}>"))
    }
}
