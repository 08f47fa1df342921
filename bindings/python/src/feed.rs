//! `Feed`: the changes of a prefix, from a position that the store keeps.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use pyo3::types::PyTuple;

use crate::arguments::seconds_of;
use crate::errors::of_keyspace;
use crate::handle::Handle;
use crate::process::fork::OfProcess;
use crate::process::interrupt::wait;
use crate::watch::tuple_of_changes;

/// A wait looks for signals this often. Each look also reads the stored position.
const SLICE: Duration = Duration::from_millis(250);

/// A consumer of a named feed: an iterator that waits for the changes after the stored position.
///
/// It returns the same changes again until you acknowledge them, and ends when the store is closed. A lost feed raises
/// NotRetainedError; call `drop_feed`, and open it again.
#[pyclass(frozen, module = "pentad", name = "Feed")]
pub(crate) struct Feed {
    /// Locked only by threads that are not attached to the interpreter.
    consumer: OfProcess<Mutex<pentad_any::Feed>>,
    handle: Arc<Handle>,
}

impl Feed {
    /// Opens a feed. This may wait.
    pub(crate) fn open(handle: &Arc<Handle>, name: &str, prefix: &[u8]) -> PyResult<Self> {
        let consumer = wait(handle.store()?.feed(name, prefix))?.into_blocking();
        Ok(Self { consumer: OfProcess::new(Mutex::new(consumer)), handle: Arc::clone(handle) })
    }

    /// Waits for the next batch; `None` once the store is closed, or at `until`.
    fn wait(&self, py: Python<'_>, until: Option<Instant>) -> PyResult<Option<FeedBatch>> {
        let consumer = self.consumer.get()?;
        while !self.handle.is_closed() {
            let left = until.map_or(SLICE, |until| until.saturating_duration_since(Instant::now()));
            let next =
                || consumer.lock().unwrap_or_else(PoisonError::into_inner).next_timeout(left.min(SLICE));
            match py.detach(next) {
                Ok(Some(batch)) => return FeedBatch::of(py, batch).map(Some),
                Ok(None) if until.is_some() && left <= SLICE => break,
                Ok(None) => py.check_signals()?,
                Err(_) if self.handle.is_closed() => break,
                Err(error) => return Err(of_keyspace(error)),
            }
        }
        Ok(None)
    }
}

#[pymethods]
impl Feed {
    fn __iter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<FeedBatch>> {
        self.wait(py, None)
    }

    /// Waits up to `timeout` seconds for the next batch. Returns None after a timeout, and once the store is closed.
    #[pyo3(signature = (timeout=0.0))]
    fn poll(&self, py: Python<'_>, timeout: f64) -> PyResult<Option<FeedBatch>> {
        self.wait(py, Instant::now().checked_add(seconds_of(timeout)?))
    }

    /// Whether the store is closed, for `pentad.aio`. Raises ForkedError in a forked child.
    #[getter]
    fn _is_over(&self) -> PyResult<bool> {
        self.consumer.get()?;
        Ok(self.handle.is_closed())
    }
}

/// The next changes of a feed. Pass it to `acknowledge` of a transaction or of the store.
#[pyclass(frozen, module = "pentad", name = "FeedBatch")]
pub(crate) struct FeedBatch {
    /// The changes in their order: a tuple of Change. A row of the first listing has no previous value.
    #[pyo3(get)]
    changes: Py<PyTuple>,
    /// The batch without its changes.
    pub(crate) receipt: pentad_any::FeedBatch,
}

impl FeedBatch {
    fn of(py: Python<'_>, mut batch: pentad_any::FeedBatch) -> PyResult<Self> {
        let changes = tuple_of_changes(py, std::mem::take(&mut batch.changes), "delete")?;
        Ok(Self { changes, receipt: batch })
    }
}

#[pymethods]
impl FeedBatch {
    /// Whether the feed begins with this batch. Delete all derived data first.
    #[getter]
    fn is_first(&self) -> bool {
        self.receipt.is_first
    }
}
