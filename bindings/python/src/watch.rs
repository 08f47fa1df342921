//! `Watch`: changes as they are committed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Instant, SystemTime};

use futures_util::StreamExt as _;
use pentad_keyspace::{Bytes, Commit, Error, ErrorKind, Event, Watch as Events, WatchRequest, wait_for};
use pyo3::exceptions::PyStopAsyncIteration;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyMemoryView, PyTuple, PyType};

use crate::arguments::seconds_of;
use crate::buffer::Buffer;
use crate::errors::{NotRetainedError, of_keyspace};
use crate::handle::{Handle, Place};
use crate::info::time_of;
use crate::process::fork::OfProcess;
use crate::process::interrupt::{SIGNAL_CHECK_INTERVAL, wait};
use crate::process::wakeups;

/// Changes as they are committed: an iterator that waits for the next commit.
///
/// Every commit arrives once, in order and complete. If the watch falls behind the retained commits, it raises
/// NotRetainedError once and continues after the lost commits. After any other error, every call raises it again.
#[pyclass(frozen, module = "pentad", name = "Watch")]
pub(crate) struct Watch {
    /// Locked only by threads that are not attached to the interpreter.
    events: OfProcess<Mutex<Box<dyn Events>>>,
    handle: Arc<Handle>,
    is_over: AtomicBool,
    failure: OnceLock<Error>,
    /// Wakes the asyncio task that reads the watch.
    waker: OnceLock<Waker>,
}

impl Watch {
    /// Begins a watch. This may wait.
    pub(crate) fn begin(handle: &Arc<Handle>, request: WatchRequest) -> PyResult<Self> {
        let keyspace = handle.keyspace()?;
        if request.from.is_some() && !matches!(handle.place()?, Place::Cluster(_)) {
            // A store without replicas rejects a first commit that is no longer retained. A cluster reports the
            // loss as the first event.
            wait(keyspace.watch(WatchRequest { skip_lost: false, ..request.clone() }))?;
        }
        let events = OfProcess::new(Mutex::new(wait(handle.snapshots().watch(keyspace, request))?));
        Ok(Self {
            events,
            handle: Arc::clone(handle),
            is_over: AtomicBool::new(false),
            failure: OnceLock::new(),
            waker: OnceLock::new(),
        })
    }

    fn with<T: Send>(&self, py: Python<'_>, run: impl FnOnce(&mut dyn Events) -> T + Send) -> PyResult<T> {
        // In a forked child, a thread of the parent may hold the lock forever.
        let events = self.events.get()?;
        Ok(py.detach(|| run(&mut **events.lock().unwrap_or_else(PoisonError::into_inner))))
    }

    fn is_running(&self) -> PyResult<bool> {
        match self.failure.get() {
            Some(error) => Err(of_keyspace(error.clone())),
            None => Ok(!self.is_over.load(Ordering::Relaxed) && !self.handle.is_closed()),
        }
    }

    /// Waits for the next event; `None` if the watch is over, or at `until`.
    fn wait(&self, py: Python<'_>, until: Option<Instant>) -> PyResult<Option<WatchEvent>> {
        while self.is_running()? {
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let time = left.map_or(SIGNAL_CHECK_INTERVAL, |left| left.min(SIGNAL_CHECK_INTERVAL));
            match self.with(py, |events| wait_for(events.next(), time))? {
                Some(item) => {
                    if let Some(event) = self.event(py, item)? {
                        return Ok(Some(event));
                    }
                }
                None if left.is_some_and(|left| left.is_zero()) => break,
                None => py.check_signals()?,
            }
        }
        Ok(None)
    }

    /// Converts an item of the stream; `None` for a progress report and for the end.
    fn event(
        &self,
        py: Python<'_>,
        item: Option<pentad_keyspace::Result<Event>>,
    ) -> PyResult<Option<WatchEvent>> {
        match item {
            Some(Ok(Event::Commit(commit))) => WatchEvent::of(py, commit, "delete").map(Some),
            Some(Ok(Event::Expired { key, deadline: time, sequence })) => {
                let change =
                    pentad_keyspace::Change { key, value: None, deadline: Some(time), previous: None };
                WatchEvent::of(py, Commit { sequence, time, changes: vec![change] }, "expire").map(Some)
            }
            Some(Ok(Event::Lost(next))) => Err(NotRetainedError::new_err(format!(
                "the commits before {next} are no longer retained; the watch continues there"
            ))),
            Some(Ok(Event::Progress(_))) => Ok(None),
            Some(Err(error)) if error.kind() != ErrorKind::Closed || !self.handle.is_closed() => {
                Err(of_keyspace(self.failure.get_or_init(|| error).clone()))
            }
            Some(Err(_)) | None => {
                self.close();
                Ok(None)
            }
        }
    }
}

#[pymethods]
impl Watch {
    fn __iter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<WatchEvent>> {
        self.wait(py, None)
    }

    /// Waits up to `timeout` seconds for the next commit. Returns None after a timeout.
    #[pyo3(signature = (timeout=0.0))]
    fn poll(&self, py: Python<'_>, timeout: f64) -> PyResult<Option<WatchEvent>> {
        let until = Instant::now().checked_add(seconds_of(timeout)?);
        self.wait(py, until)
    }

    /// The next event, for `pentad.aio`. After None, `_wakeups` returns `token` when another call is due.
    fn _poll_or_wake(&self, py: Python<'_>, token: u64) -> PyResult<Option<WatchEvent>> {
        let waker = self.waker.get_or_init(|| wakeups::waker(token));
        while self.is_running()? {
            let polled = self.with(py, |events| events.poll_next_unpin(&mut Context::from_waker(waker)))?;
            let Poll::Ready(item) = polled else { return Ok(None) };
            if let Some(event) = self.event(py, item)? {
                return Ok(Some(event));
            }
        }
        Err(PyStopAsyncIteration::new_err(()))
    }

    /// The commit at which a later watch continues: `db.watch(start=watch.resume_at)`.
    #[getter]
    fn resume_at(&self, py: Python<'_>) -> PyResult<Option<u64>> {
        self.with(py, |events| Some(events.resume_at()))
    }

    /// Ends the watch; an iteration in another thread ends too.
    fn close(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    fn __enter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    #[pyo3(signature = (_kind, _error, _traceback, /))]
    fn __exit__(
        &self,
        _kind: Option<Bound<'_, PyType>>,
        _error: Option<Bound<'_, PyAny>>,
        _traceback: Option<Bound<'_, PyAny>>,
    ) {
        self.close();
    }
}

/// A commit that changed watched keys, or the expiry of one.
#[pyclass(frozen, get_all, module = "pentad", name = "WatchEvent")]
pub(crate) struct WatchEvent {
    /// The number of the commit; for an expiry, of the commit before it.
    sequence: u64,
    /// The time of the commit or expiry.
    time: SystemTime,
    /// The changes of watched keys in their order: a tuple of Change.
    changes: Py<PyTuple>,
}

impl WatchEvent {
    /// `absence` is the kind of a change without a value.
    fn of(py: Python<'_>, commit: Commit, absence: &'static str) -> PyResult<Self> {
        let changes = tuple_of_changes(py, commit.changes, absence)?;
        Ok(Self { sequence: commit.sequence, time: time_of(commit.time), changes })
    }
}

/// A tuple of `Change`. `absence` is the kind of a change without a value.
pub(crate) fn tuple_of_changes(
    py: Python<'_>,
    changes: Vec<pentad_keyspace::Change>,
    absence: &'static str,
) -> PyResult<Py<PyTuple>> {
    let hold = |value: Option<Bytes>| value.map(|value| ChangedValue::new(py, value)).transpose();
    let changes = changes.into_iter().map(|change| {
        Ok(Change {
            kind: if change.value.is_some() { "put" } else { absence },
            key: PyBytes::new(py, &change.key).unbind(),
            value: hold(change.value)?,
            previous: hold(change.previous)?,
            deadline: change.deadline.map(time_of),
        })
    });
    Ok(PyTuple::new(py, changes.collect::<PyResult<Vec<_>>>()?)?.unbind())
}

#[pymethods]
impl WatchEvent {
    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("WatchEvent(sequence={}, changes={})", self.sequence, self.changes.bind(py).repr()?))
    }
}

/// A short value is copied at once, so that a kept event keeps no file. A long one may exceed the memory.
enum ChangedValue {
    Copied(Py<PyBytes>),
    InPlace(Py<Buffer>),
}

impl ChangedValue {
    const COPIED_BYTES_MAX: usize = 1 << 20;

    fn new(py: Python<'_>, value: Bytes) -> PyResult<Self> {
        if value.len() <= Self::COPIED_BYTES_MAX {
            return Ok(Self::Copied(PyBytes::new(py, &value).unbind()));
        }
        Py::new(py, Buffer::new(value)).map(Self::InPlace)
    }

    fn bytes(&self, py: Python<'_>) -> Py<PyBytes> {
        match self {
            Self::Copied(bytes) => bytes.clone_ref(py),
            Self::InPlace(buffer) => PyBytes::new(py, &buffer.get().0).unbind(),
        }
    }

    fn view<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyMemoryView>> {
        match self {
            Self::Copied(bytes) => PyMemoryView::from(bytes.bind(py).as_any()),
            Self::InPlace(buffer) => PyMemoryView::from(buffer.bind(py).as_any()),
        }
    }
}

/// A change of one key.
#[pyclass(frozen, module = "pentad", name = "Change")]
pub(crate) struct Change {
    /// "put", "delete" or "expire".
    #[pyo3(get)]
    kind: &'static str,
    /// The key.
    #[pyo3(get)]
    key: Py<PyBytes>,
    value: Option<ChangedValue>,
    previous: Option<ChangedValue>,
    /// When the value expires; None if it does not.
    #[pyo3(get)]
    deadline: Option<SystemTime>,
}

#[pymethods]
impl Change {
    /// The new value; None for a delete and an expiry. Each use copies a value of more than 1 MiB.
    #[getter]
    fn value(&self, py: Python<'_>) -> Option<Py<PyBytes>> {
        self.value.as_ref().map(|value| value.bytes(py))
    }

    /// The previous value, if the watch was opened with `previous=True` and the key existed.
    #[getter]
    fn previous(&self, py: Python<'_>) -> Option<Py<PyBytes>> {
        self.previous.as_ref().map(|value| value.bytes(py))
    }

    /// The new or the previous value as a read-only memoryview, without a copy.
    #[pyo3(signature = (*, previous=false))]
    fn view<'py>(&self, py: Python<'py>, previous: bool) -> PyResult<Option<Bound<'py, PyMemoryView>>> {
        let value = if previous { &self.previous } else { &self.value };
        value.as_ref().map(|value| value.view(py)).transpose()
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("Change({:?}, {})", self.kind, self.key.bind(py).repr()?))
    }
}
