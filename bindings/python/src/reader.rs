//! `Reader`: the reads that stores and snapshots have in common.

use std::sync::Arc;

use pentad_keyspace::KeyRange;
use pentad_keyspace::draft::End;
use pyo3::exceptions::PyKeyError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList, PyMemoryView, PySlice, PyType};

use crate::arguments::{Key, range_of, range_of_slice};
use crate::buffer::Buffer;
use crate::encoding::_decode;
use crate::info::EntryInfo;
use crate::process::fork::OfProcess;
use crate::range::Range;
use crate::rows::{Part, RowIterator};
use crate::source::Source;
use crate::{array, stream};

/// The reads that stores and snapshots have in common: a mapping in the order of its keys, ranges, prefixes, and many
/// values at once.
///
/// Keys are str or bytes. A str counts as its UTF-8 bytes, and keys always come back as bytes.
#[pyclass(frozen, subclass, weakref, module = "pentad", name = "Reader")]
pub(crate) struct Reader {
    pub(crate) source: Arc<Source>,
}

#[pymethods]
impl Reader {
    fn __getitem__<'py>(&self, key: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        let py = key.py();
        if let Ok(slice) = key.cast::<PySlice>() {
            let range = Range::new(&self.source, range_of_slice(slice)?, Part::Items);
            return Ok(Bound::new(py, range)?.into_any());
        }
        let wanted: Key = key.extract()?;
        match py.detach(|| self.source.get(wanted.as_ref()))? {
            Some(value) => Ok(PyBytes::new(py, value.as_ref()).into_any()),
            None => Err(PyKeyError::new_err(key.clone().unbind())),
        }
    }

    fn __contains__(&self, key: &Bound<'_, PyAny>) -> PyResult<bool> {
        // As in a dict, an object of another type is never a key.
        let Ok(wanted) = key.extract::<Key>() else { return Ok(false) };
        key.py().detach(|| self.source.contains(wanted.as_ref()))
    }

    fn __eq__<'py>(slf: &Bound<'py, Self>, other: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
        slf.py().import("pentad._views")?.call_method1("equal", (slf, other))
    }

    /// A set compares hashes first, so it keeps two handles apart even if their entries are equal.
    fn __hash__(slf: &Bound<'_, Self>) -> usize {
        slf.as_ptr().addr().rotate_right(4)
    }

    fn __len__(&self, py: Python<'_>) -> PyResult<usize> {
        let length = py.detach(|| self.source.length())?;
        Ok(usize::try_from(length).unwrap_or(usize::MAX))
    }

    fn __iter__(&self, py: Python<'_>) -> PyResult<RowIterator> {
        Range::new(&self.source, KeyRange::ALL, Part::Keys).rows(py, End::Front)
    }

    fn __reversed__(&self, py: Python<'_>) -> PyResult<RowIterator> {
        Range::new(&self.source, KeyRange::ALL, Part::Keys).rows(py, End::Back)
    }

    /// Whether `pentad.aio` may read these values on the thread of the loop.
    #[pyo3(signature = (keys, /))]
    fn _is_quick(&self, py: Python<'_>, keys: Vec<Key>) -> bool {
        py.detach(|| self.source.is_quick(&keys))
    }

    /// The value of a key, or `default` if the key is absent.
    #[pyo3(signature = (key, default=None, /))]
    fn get<'py>(
        &self,
        py: Python<'py>,
        key: Key,
        default: Option<Bound<'py, PyAny>>,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        let value = py.detach(|| self.source.get(key.as_ref()))?;
        Ok(value.map(|value| PyBytes::new(py, value.as_ref()).into_any()).or(default))
    }

    /// For `Cache`: like `get`, but decodes the value straight from the file, which saves a copy.
    #[pyo3(signature = (key, default, loads, rebuild=None, /))]
    fn _get_decoded<'py>(
        &self,
        py: Python<'py>,
        key: &[u8],
        default: Bound<'py, PyAny>,
        loads: Option<&Bound<'py, PyAny>>,
        rebuild: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let Some(value) = py.detach(|| self.source.get(key))? else { return Ok(default) };
        // A codec may fork, and a child has no map of the value.
        let value = OfProcess::new(value);
        _decode(py, value.get()?, loads, rebuild)
    }

    /// The value of a key as a read-only memoryview, or None if the key is absent.
    ///
    /// Nothing is copied: the view shows the file of the store. It stays valid, with the same bytes, after the key was
    /// overwritten and after the store was closed.
    #[pyo3(signature = (key, /))]
    fn view<'py>(&self, py: Python<'py>, key: Key) -> PyResult<Option<Bound<'py, PyMemoryView>>> {
        let Some(value) = py.detach(|| self.source.get(key.as_ref()))? else { return Ok(None) };
        PyMemoryView::from(Bound::new(py, Buffer::new(value))?.as_any()).map(Some)
    }

    /// Writes the value of a key to a binary file, in bounded memory. Returns whether the key exists.
    #[pyo3(signature = (key, file, /))]
    fn get_file(&self, key: Key, file: &Bound<'_, PyAny>) -> PyResult<bool> {
        stream::download(&self.source, key.as_ref(), file)
    }

    /// The values of many keys in the given order, with None for absent keys. All come from one snapshot.
    #[pyo3(signature = (keys, /))]
    fn get_many<'py>(&self, py: Python<'py>, keys: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyList>> {
        let keys = keys.try_iter()?.map(|key| key?.extract()).collect::<PyResult<Vec<Key>>>()?;
        let values = py.detach(|| self.source.get_many(&keys))?;
        PyList::new(py, values.into_iter().map(|value| value.map(|value| PyBytes::new(py, value.as_ref()))))
    }

    /// The values of many keys as one NumPy array, all from one snapshot.
    ///
    /// Each value has the bytes of an array of `dtype` and `shape`. The result has the shape `(len(keys),
    /// *shape)`. An absent key raises KeyError, unless `missing` gives a fill value.
    #[pyo3(signature = (keys, dtype, shape=None, *, missing=None))]
    fn get_array<'py>(
        &self,
        py: Python<'py>,
        keys: &Bound<'py, PyAny>,
        dtype: &Bound<'py, PyAny>,
        shape: Option<&Bound<'py, PyAny>>,
        missing: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let keys = keys.try_iter()?.map(|key| key?.extract()).collect::<PyResult<Vec<Key>>>()?;
        let values = py.detach(|| self.source.get_many(&keys))?;
        let form = array::Form::new(dtype, shape)?;
        let filling = missing.map(|missing| form.filled_with(missing)).transpose()?;
        form.array_of(keys.iter().zip(&values).map(|(key, value)| {
            let value = value.as_deref().or(filling.as_deref());
            (key.as_ref(), value)
        }))
    }

    /// The rows with keys from `start` (inclusive) to `stop` (exclusive), in key order: an iterable of (key,
    /// value).
    ///
    /// `db["a":"b"]` is the same as `db.range("a", "b")`. Each iteration sees one snapshot of the store.
    #[pyo3(signature = (start=None, stop=None))]
    fn range(&self, start: Option<Key>, stop: Option<Key>) -> Range {
        Range::new(&self.source, range_of(start, stop), Part::Items)
    }

    /// The rows whose keys begin with `prefix`, in key order: an iterable of (key, value).
    #[pyo3(signature = (prefix, /))]
    fn prefix(&self, prefix: Key) -> Range {
        Range::new(&self.source, KeyRange::prefix(prefix), Part::Items)
    }

    /// A view of the keys in their order, like `dict.keys`.
    fn keys<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        view_of(slf, "Keys")
    }

    /// A view of the values in the order of their keys, like `dict.values`.
    fn values<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        view_of(slf, "Values")
    }

    /// A view of the entries in key order, like `dict.items`.
    fn items<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        view_of(slf, "Items")
    }

    /// Size, version and deadline of an entry, or None if the key is absent. The value is not read.
    #[pyo3(signature = (key, /))]
    fn info(&self, py: Python<'_>, key: Key) -> PyResult<Option<EntryInfo>> {
        Ok(py.detach(|| self.source.info(key.as_ref()))?.map(EntryInfo::from))
    }

    /// The number of the last commit that is visible here.
    #[getter]
    fn sequence(&self, py: Python<'_>) -> PyResult<u64> {
        py.detach(|| self.source.sequence())
    }

    /// Whether the store or snapshot is closed.
    #[getter]
    fn closed(&self, py: Python<'_>) -> bool {
        py.detach(|| self.source.is_closed())
    }

    /// Closes the store or snapshot. Closing it again does nothing.
    fn close(&self, py: Python<'_>) -> PyResult<()> {
        py.detach(|| self.source.close())
    }

    fn __enter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    #[pyo3(signature = (_kind, _error, _traceback, /))]
    fn __exit__(
        &self,
        py: Python<'_>,
        _kind: Option<Bound<'_, PyType>>,
        _error: Option<Bound<'_, PyAny>>,
        _traceback: Option<Bound<'_, PyAny>>,
    ) -> PyResult<()> {
        self.close(py)
    }
}

fn view_of<'py>(reader: &Bound<'py, Reader>, name: &str) -> PyResult<Bound<'py, PyAny>> {
    reader.py().import("pentad._views")?.getattr(name)?.call1((reader,))
}
