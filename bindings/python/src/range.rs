//! `Range`: the rows between two keys.

use std::ops::RangeBounds as _;
use std::sync::Arc;

use pentad_keyspace::draft::End;
use pentad_keyspace::{KeyRange, Scan, Values};
use pyo3::exceptions::{PyKeyError, PyTypeError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyTuple};

use crate::arguments::Key;
use crate::array;
use crate::process::interrupt::wait;
use crate::rows::{Part, RowIterator};
use crate::source::Source;

/// The rows between two keys, in key order.
///
/// A range is lazy: each iteration reads the current rows from one snapshot.
#[pyclass(frozen, generic, mapping, module = "pentad", name = "Range")]
pub(crate) struct Range {
    source: Arc<Source>,
    range: KeyRange,
    part: Part,
}

impl Range {
    pub(crate) fn new(source: &Arc<Source>, range: KeyRange, part: Part) -> Self {
        Self { source: Arc::clone(source), range, part }
    }

    fn only(&self, part: Part) -> Self {
        Self::new(&self.source, self.range.clone(), part)
    }

    fn scan(&self, reverse: bool) -> Scan {
        let values = if self.part == Part::Keys { Values::None } else { Values::All };
        Scan { reverse, values, ..Scan::new(self.range.clone()) }
    }

    pub(crate) fn rows(&self, py: Python<'_>, end: End) -> PyResult<RowIterator> {
        let rows = py.detach(|| self.source.rows(self.scan(end == End::Back)))?;
        Ok(RowIterator::new(rows, Arc::clone(&self.source.handle), self.part))
    }
}

#[pymethods]
impl Range {
    fn __iter__(&self, py: Python<'_>) -> PyResult<RowIterator> {
        self.rows(py, End::Front)
    }

    fn __reversed__(&self, py: Python<'_>) -> PyResult<RowIterator> {
        self.rows(py, End::Back)
    }

    /// `dict` takes every object with `keys` for a mapping, and looks each key up.
    fn __getitem__<'py>(&self, key: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
        if self.part != Part::Items {
            return Err(PyTypeError::new_err("a range of only keys or only values has no lookup"));
        }
        let py = key.py();
        let wanted: Key = key.extract()?;
        if self.range.contains::<[u8]>(wanted.as_ref())
            && let Some(value) = py.detach(|| self.source.get(wanted.as_ref()))?
        {
            return Ok(PyBytes::new(py, &value));
        }
        Err(PyKeyError::new_err(key.clone().unbind()))
    }

    fn __len__(&self, py: Python<'_>) -> PyResult<usize> {
        let count = py.detach(|| self.source.count(self.range.clone()))?;
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
    }

    /// The approximate number of keys, and their bytes on the disk. The cost does not depend on the size of the range.
    fn estimate(&self, py: Python<'_>) -> PyResult<(u64, u64)> {
        let estimate =
            py.detach(|| wait(self.source.plain_view(&self.range)?.estimate(self.range.clone())))?;
        Ok((estimate.keys, estimate.bytes))
    }

    /// A list of at most `limit` rows, and the token for the next page; None on the last one. A token works in any
    /// process, for the same range and direction.
    #[pyo3(signature = (limit, token=None, *, reverse=false))]
    fn page<'py>(
        &self,
        py: Python<'py>,
        limit: usize,
        token: Option<&[u8]>,
        reverse: bool,
    ) -> PyResult<Bound<'py, PyTuple>> {
        let scan = Scan { limit, ..self.scan(reverse) };
        let page =
            py.detach(|| wait(pentad_keyspace::page(&*self.source.plain_view(&self.range)?, scan, token)))?;
        let rows =
            page.rows.iter().map(|row| self.part.of(py, &row.key, row.value.as_deref().unwrap_or_default()));
        (rows.collect::<PyResult<Vec<_>>>()?, page.next.as_deref()).into_pyobject(py)
    }

    /// Only the keys. Values are not read.
    fn keys(&self) -> Self {
        self.only(Part::Keys)
    }

    /// Only the values.
    fn values(&self) -> Self {
        self.only(Part::Values)
    }

    /// The keys, and their values as one NumPy array.
    ///
    /// Each value has the bytes of an array of `dtype` and `shape`. The array has the shape `(number of keys, *shape)`.
    #[pyo3(signature = (dtype, shape=None))]
    fn to_array<'py>(
        &self,
        py: Python<'py>,
        dtype: &Bound<'py, PyAny>,
        shape: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyTuple>> {
        let form = array::Form::new(dtype, shape)?;
        let mut rows = self.only(Part::Items).rows(py, End::Front)?;
        let (mut keys, mut lengths, mut values) = (Vec::new(), Vec::new(), Vec::new());
        while let Some((key, value)) = rows.next_row(py)? {
            keys.push(PyBytes::new(py, key));
            lengths.push(value.len());
            values.extend_from_slice(value);
        }
        let mut start = 0;
        let pieces = keys.iter().zip(lengths).map(|(key, length)| {
            start += length;
            (key.as_bytes(), Some(&values[start - length..start]))
        });
        let array = form.array_of(pieces)?;
        (keys, array).into_pyobject(py)
    }
}
