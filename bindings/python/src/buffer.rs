//! A value as a Python buffer, for memoryviews without a copy.
//!
//! Invariant: the bytes of a [`Buffer`] neither move nor change as long as it exists.

use std::ffi::c_int;

#[cfg(unix)]
use pentad_engine::env::InheritedBytes;
use pyo3::exceptions::PyBufferError;
use pyo3::ffi;
use pyo3::prelude::*;

use crate::errors::InputError;

/// Without forks, no process inherits a value.
#[cfg(not(unix))]
type InheritedBytes = pentad_keyspace::Bytes;

/// Lends the bytes of a value.
#[pyclass(frozen, module = "pentad._pentad", name = "_Buffer")]
#[derive(Debug)]
pub(crate) struct Buffer(pub(crate) InheritedBytes);

impl Buffer {
    pub(crate) fn new(bytes: impl Into<InheritedBytes>) -> Self {
        Self(bytes.into())
    }
}

#[pymethods]
impl Buffer {
    #[expect(unsafe_code, reason = "the buffer protocol hands over a pointer")]
    unsafe fn __getbuffer__(slf: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        if view.is_null() {
            return Err(PyBufferError::new_err("there is no view to fill"));
        }
        let bytes = &slf.get().0[..];
        let length =
            isize::try_from(bytes.len()).map_err(|_| InputError::new_err("the value is too long"))?;
        // SAFETY: `view` points to a buffer structure, as the protocol promises. The view holds a reference to `slf`, which
        // is frozen and owns the bytes, so they stay where they are; and it is read-only, so Python does not write to them.
        let filled = unsafe {
            ffi::PyBuffer_FillInfo(view, slf.as_ptr(), bytes.as_ptr().cast_mut().cast(), length, 1, flags)
        };
        if filled == 0 { Ok(()) } else { Err(PyErr::fetch(slf.py())) }
    }
}
