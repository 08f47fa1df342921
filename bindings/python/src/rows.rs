//! `RowIterator`: the rows of one view, read a chunk at a time.
//!
//! Invariant: the rows before an error come first, and every later call raises it. Ctrl-C loses no row.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_keyspace::{Bytes, Error, Items, Result, Row, Scan};
use pentad_local_backend::keyspace_error;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyTuple};

use crate::chunk::Chunk;
use crate::errors::of_keyspace;
use crate::handle::Handle;
use crate::process::fork::OfProcess;
use crate::process::interrupt::interruptible;

/// The part of each entry that an iteration yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Keys,
    Values,
    Items,
}

impl Part {
    /// This part of a row.
    #[inline]
    pub(crate) fn of<'py>(self, py: Python<'py>, key: &[u8], value: &[u8]) -> PyResult<Bound<'py, PyAny>> {
        Ok(match self {
            Self::Keys => PyBytes::new(py, key).into_any(),
            Self::Values => PyBytes::new(py, value).into_any(),
            Self::Items => PyTuple::new(py, [PyBytes::new(py, key), PyBytes::new(py, value)])?.into_any(),
        })
    }
}

/// The remaining rows of a scan.
pub(crate) enum Rows {
    /// The mutex is never locked. A Python class has to be `Sync`. The number limits the next chunk.
    Stream(Mutex<Items<Row>>, usize),
    /// The engine lends these rows, which saves two allocations for each.
    InPlace(pentad_engine::Snapshot, Scan),
}

impl Rows {
    pub(crate) fn of_stream(rows: Items<Row>) -> Self {
        Self::Stream(Mutex::new(rows), usize::MAX)
    }

    /// The commit depends on the rows that are read ahead too, so the chunks begin with one row.
    pub(crate) fn of_transaction(rows: Items<Row>) -> Self {
        Self::Stream(Mutex::new(rows), 1)
    }

    /// Fills an empty chunk. A chunk that stays empty is the end.
    async fn fill(&mut self, chunk: &mut Chunk) -> Result<()> {
        match self {
            Self::Stream(rows, limit) => {
                let mut rows = rows.get_mut().unwrap_or_else(PoisonError::into_inner).take(*limit);
                *limit = limit.saturating_mul(2);
                while !chunk.is_full()
                    && let Some(row) = rows.try_next().await?
                {
                    chunk.push(&row.key, row.value.as_deref().unwrap_or_default());
                }
            }
            Self::InPlace(snapshot, scan) => {
                let range = snapshot.range::<&[u8]>(scan.range.as_slices());
                let visit = |key: &[u8], value: &[u8]| {
                    chunk.push(key, value);
                    if chunk.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                };
                let visited = if scan.reverse { range.visit_back(visit) } else { range.visit(visit) };
                visited.map_err(keyspace_error)?;
                if let Some(last) = chunk.last_key() {
                    scan.range.pass(Bytes::copy_from_slice(last), scan.reverse);
                }
            }
        }
        Ok(())
    }
}

/// Iterates over rows, keys or values.
#[pyclass(module = "pentad._pentad", name = "_RowIterator")]
pub(crate) struct RowIterator {
    /// `None` when the end was reached.
    rows: Option<(OfProcess<Rows>, Arc<Handle>)>,
    chunk: Chunk,
    /// The error that follows the rows of the chunk.
    failed: Option<Error>,
    part: Part,
}

impl RowIterator {
    pub(crate) fn new(rows: Rows, handle: Arc<Handle>, part: Part) -> Self {
        Self { rows: Some((OfProcess::new(rows), handle)), chunk: Chunk::default(), failed: None, part }
    }

    /// The next key and its value.
    #[inline]
    pub(crate) fn next_row(&mut self, py: Python<'_>) -> PyResult<Option<(&[u8], &[u8])>> {
        if self.chunk.is_taken() {
            self.fill(py)?;
        }
        match self.chunk.take() {
            None => self.failed.clone().map(of_keyspace).map_or(Ok(None), Err),
            row => Ok(row),
        }
    }

    /// Reads the next rows. Drops the view at the end, because it keeps old versions from being freed.
    fn fill(&mut self, py: Python<'_>) -> PyResult<()> {
        let Some((rows, handle)) = &mut self.rows else { return Ok(()) };
        // A closed connection reads no further.
        handle.place()?;
        let (left, chunk) = (rows.get_mut()?, &mut self.chunk);
        chunk.begin();
        self.failed = py.detach(|| interruptible(left.fill(chunk)))?.err();
        if self.failed.is_some() || self.chunk.is_taken() {
            self.rows = None;
        }
        Ok(())
    }
}

#[pymethods]
impl RowIterator {
    fn __iter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    fn __next__<'py>(&mut self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let part = self.part;
        let Some((key, value)) = self.next_row(py)? else { return Ok(None) };
        part.of(py, key, value).map(Some)
    }
}
