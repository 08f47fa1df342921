//! `Range`: the rows between two keys, and the iterator over them.

use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyTuple};

use crate::arguments::Bounds;
use crate::array;
use crate::chunk::{Chunk, Rows, Selection};
use crate::keyspace::Reading;

/// The part of each entry that an iteration yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Keys,
    Values,
    Items,
}

/// The rows between two keys, in key order.
///
/// It is a description, not a copy: each iteration reads the rows as they are then, all from one moment.
#[pyclass(frozen, generic, module = "pentad", name = "Range")]
pub(crate) struct Range {
    reading: Arc<dyn Reading>,
    bounds: Bounds,
    part: Part,
}

impl Range {
    pub(crate) fn new(reading: Arc<dyn Reading>, bounds: Bounds) -> Self {
        Self { reading, bounds, part: Part::Items }
    }

    fn only(&self, part: Part) -> Self {
        Self { reading: Arc::clone(&self.reading), bounds: self.bounds.clone(), part }
    }

    fn rows(&self, py: Python<'_>, is_backward: bool) -> PyResult<RowIterator> {
        RowIterator::open(py, &*self.reading, self.bounds.clone(), self.part, is_backward)
    }
}

#[pymethods]
impl Range {
    fn __iter__(&self, py: Python<'_>) -> PyResult<RowIterator> {
        self.rows(py, false)
    }

    fn __reversed__(&self, py: Python<'_>) -> PyResult<RowIterator> {
        self.rows(py, true)
    }

    fn __len__(&self, py: Python<'_>) -> PyResult<usize> {
        let count = py.detach(|| self.reading.count(&self.bounds))?;
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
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
        let mut rows = RowIterator::open(py, &*self.reading, self.bounds.clone(), Part::Items, false)?;
        let (mut keys, mut lengths, mut values) = (Vec::new(), Vec::new(), Vec::new());
        while rows.fill(py)? {
            while let Some((key, value)) = rows.chunk.take() {
                keys.push(PyBytes::new(py, key));
                lengths.push(value.len());
                values.extend_from_slice(value);
            }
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

/// Iterates over rows, keys or values.
#[pyclass(module = "pentad._pentad", name = "_RowIterator")]
pub(crate) struct RowIterator {
    /// `None` when the end was reached.
    rows: Option<Box<dyn Rows>>,
    chunk: Chunk,
    part: Part,
}

impl RowIterator {
    pub(crate) fn open(
        py: Python<'_>,
        reading: &dyn Reading,
        bounds: Bounds,
        part: Part,
        is_backward: bool,
    ) -> PyResult<Self> {
        let selection = Selection { is_backward, keys_only: part == Part::Keys };
        Ok(Self::new(py.detach(|| reading.rows(bounds, selection))?, part))
    }

    pub(crate) fn new(rows: Box<dyn Rows>, part: Part) -> Self {
        Self { rows: Some(rows), chunk: Chunk::default(), part }
    }

    /// Reads the next rows; returns whether there are any.
    fn fill(&mut self, py: Python<'_>) -> PyResult<bool> {
        let Some(rows) = &mut self.rows else { return Ok(false) };
        let chunk = &mut self.chunk;
        chunk.begin();
        let filled = py.detach(|| rows.fill(chunk));
        if filled.is_err() || self.chunk.is_empty() {
            // Gives up the snapshot, which keeps old versions from being freed.
            self.rows = None;
        }
        filled.map(|()| !self.chunk.is_empty())
    }
}

#[pymethods]
impl RowIterator {
    fn __iter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    fn __next__<'py>(&mut self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        if self.chunk.is_taken() && !self.fill(py)? {
            return Ok(None);
        }
        let Some((key, value)) = self.chunk.take() else { return Ok(None) };
        Ok(Some(match self.part {
            Part::Keys => PyBytes::new(py, key).into_any(),
            Part::Values => PyBytes::new(py, value).into_any(),
            Part::Items => PyTuple::new(py, [PyBytes::new(py, key), PyBytes::new(py, value)])?.into_any(),
        }))
    }
}
