//! Copies a value of any length between a store and a file object of Python.

use futures_util::TryStreamExt as _;
use pentad_keyspace::{Lookup, Staged};
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;

use crate::arguments::Value;
use crate::errors::of_keyspace;
use crate::handle::Handle;
use crate::process::fork::OfProcess;
use crate::process::interrupt::wait;
use crate::source::Source;

const PIECE_BYTES: usize = 1 << 20;

/// Stages the rest of `file` for a commit.
pub(crate) fn upload(handle: &Handle, file: &Bound<'_, PyAny>) -> PyResult<Staged> {
    let py = file.py();
    let mut upload = OfProcess::new(py.detach(|| handle.keyspace()?.upload().map_err(of_keyspace))?);
    loop {
        py.check_signals()?;
        let piece: Value = file.call_method1("read", (PIECE_BYTES,))?.extract()?;
        if piece.as_ref().is_empty() {
            return py.detach(|| upload.into_inner()?.finish().map_err(of_keyspace));
        }
        py.detach(|| upload.get_mut()?.write(piece.as_ref()).map_err(of_keyspace))?;
    }
}

/// Writes the value of `key` to `file`, and returns whether the key exists.
pub(crate) fn download(source: &Source, key: &[u8], file: &Bound<'_, PyAny>) -> PyResult<bool> {
    let py = file.py();
    let Some(pieces) = py.detach(|| wait(source.view()?.pieces(Lookup::Key(key))))? else { return Ok(false) };
    let mut pieces = OfProcess::new(pieces);
    while let Some(piece) = py.detach(|| wait(pieces.get_mut()?.try_next()))? {
        let length = piece.len();
        // The file may fork, and a child has no map of the piece.
        let piece = OfProcess::new(piece);
        for start in (0..length).step_by(PIECE_BYTES) {
            let mapped = &piece.get()?[start..length.min(start + PIECE_BYTES)];
            write_all(file, &py.detach(|| mapped.to_vec()))?;
        }
    }
    Ok(true)
}

/// An unbuffered file may take only a part. Many other writers take everything and return None.
fn write_all(file: &Bound<'_, PyAny>, mut bytes: &[u8]) -> PyResult<()> {
    let is_raw = file.is_instance(&file.py().import("io")?.getattr("RawIOBase")?)?;
    while !bytes.is_empty() {
        file.py().check_signals()?;
        match file.call_method1("write", (bytes,))?.extract::<Option<usize>>()? {
            None if !is_raw => break,
            None | Some(0) => return Err(PyOSError::new_err("the file takes no more bytes")),
            Some(written) => bytes = bytes.get(written..).unwrap_or_default(),
        }
    }
    Ok(())
}
