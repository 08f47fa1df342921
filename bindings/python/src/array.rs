//! Values as NumPy arrays. NumPy is imported at the first use, and needed for nothing else.

use pentad_keyspace::limits::BATCH_BYTES_MAX;
use pyo3::exceptions::{PyKeyError, PyValueError};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyByteArray, PyBytes, PyTuple};

use crate::arguments::check_length;

/// The type and shape of the array in each value.
#[derive(Debug)]
pub(crate) struct Form<'py> {
    numpy: Bound<'py, PyAny>,
    dtype: Bound<'py, PyAny>,
    shape: Vec<usize>,
    /// Bytes of each value.
    size: usize,
}

impl<'py> Form<'py> {
    /// `shape` is a number, a tuple of numbers, or missing for single items.
    pub(crate) fn new(dtype: &Bound<'py, PyAny>, shape: Option<&Bound<'py, PyAny>>) -> PyResult<Self> {
        let numpy = dtype.py().import("numpy")?.into_any();
        let dtype = numpy.call_method1("dtype", (dtype,))?;
        if dtype.getattr("hasobject")?.is_truthy()? {
            return Err(PyValueError::new_err("a value cannot be read as an array of Python objects"));
        }
        let shape = match shape {
            None => Vec::new(),
            Some(shape) => match shape.extract::<usize>() {
                Ok(length) => vec![length],
                Err(_) => shape.extract()?,
            },
        };
        let item: usize = dtype.getattr("itemsize")?.extract()?;
        let size = shape.iter().try_fold(item, |size, &length| size.checked_mul(length));
        let size = size.ok_or_else(|| PyValueError::new_err("the shape is too large for a value"))?;
        Ok(Self { numpy, dtype, shape, size })
    }

    /// The bytes of an array filled with `number`.
    pub(crate) fn filled_with(&self, number: &Bound<'py, PyAny>) -> PyResult<Vec<u8>> {
        let shape = PyTuple::new(self.numpy.py(), &self.shape)?;
        let array = self.numpy.call_method1("full", (shape, number, &self.dtype))?;
        array.call_method0("tobytes")?.extract()
    }

    /// One array of all values. Each value must exist and have the right length. The keys appear in error
    /// messages.
    pub(crate) fn array_of<'a>(
        &self,
        values: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = self.numpy.py();
        let mut pieces = Vec::new();
        for (key, value) in values {
            let Some(value) = value else {
                return Err(PyKeyError::new_err(PyBytes::new(py, key).unbind()));
            };
            if value.len() != self.size {
                let (key, length, size) = (pentad_keyspace::escape_key(key), value.len(), self.size);
                let text =
                    format!("the value of {key} has {length} bytes, but this dtype and shape need {size}");
                return Err(PyValueError::new_err(text));
            }
            pieces.push(value);
        }
        let mut shape = vec![pieces.len()];
        shape.extend(&self.shape);
        let shape = PyTuple::new(py, shape)?;
        if pieces.len() * self.size == 0 {
            return self.numpy.call_method1("empty", (shape, &self.dtype));
        }
        let bytes = PyByteArray::new_with(py, pieces.len() * self.size, |bytes| {
            for (to, from) in bytes.chunks_exact_mut(self.size).zip(&pieces) {
                to.copy_from_slice(from);
            }
            Ok(())
        })?;
        let flat = self.numpy.call_method1("frombuffer", (bytes, &self.dtype))?;
        flat.call_method1("reshape", (shape,))
    }
}

/// The concatenated bytes of an array's rows, and the length of one row.
pub(crate) fn rows_of(array: &Bound<'_, PyAny>, rows: usize) -> PyResult<(PyBackedBytes, usize)> {
    let array = array.py().import("numpy")?.call_method1("asarray", (array,))?;
    if array.getattr("dtype")?.getattr("hasobject")?.is_truthy()? {
        return Err(PyValueError::new_err("an array of Python objects cannot be stored as bytes"));
    }
    let shape: Vec<usize> = array.getattr("shape")?.extract()?;
    if shape.first() != Some(&rows) {
        let text = format!("there are {rows} keys, but the array has the shape {shape:?}");
        return Err(PyValueError::new_err(text));
    }
    check_length("the array", array.getattr("nbytes")?.extract()?, BATCH_BYTES_MAX)?;
    let bytes: PyBackedBytes = array.call_method0("tobytes")?.extract().map_err(PyErr::from)?;
    let size = bytes.len().checked_div(rows).unwrap_or(0);
    Ok((bytes, size))
}
