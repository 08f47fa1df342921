//! Ctrl-C during long calls.
//!
//! The interpreter runs signal handlers only on its main thread, and only while that thread is attached. A
//! long call therefore attaches periodically, and stops when a handler raises.

use std::ops::ControlFlow;
use std::pin::pin;
use std::time::{Duration, Instant};

use pentad_engine::Progress;
use pentad_keyspace::files::Observer;
use pentad_keyspace::{Error, on_thread, wait_for};
use pyo3::prelude::*;

use crate::errors::of_keyspace;

/// How often a long call checks for signals.
pub(crate) const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the signal handlers that are due, for a thread that is not attached.
pub(crate) fn check_signals() -> PyResult<()> {
    // An exiting interpreter runs no handlers.
    Python::try_attach(|py| py.check_signals()).unwrap_or(Ok(()))
}

/// Whether Ctrl-C waits for this thread. This runs no handler, because a handler could use the waiting store.
#[expect(unsafe_code, reason = "PyO3 can only run the handlers")]
pub(crate) fn is_interrupted() -> bool {
    let is_pending = |_: Python<'_>| {
        // SAFETY: the call requires an attached thread. It clears the signal.
        let is_pending = unsafe { pyo3::ffi::PyOS_InterruptOccurred() } != 0;
        if is_pending {
            // SAFETY: the call has no requirements. It sets the signal again.
            unsafe { pyo3::ffi::PyErr_SetInterrupt() };
        }
        is_pending
    };
    // SAFETY: the call has no requirements. It returns null on the threads of the engine.
    let is_python_thread = !unsafe { pyo3::ffi::PyGILState_GetThisThreadState() }.is_null();
    is_python_thread && Python::try_attach(is_pending) == Some(true)
}

/// Runs a future to its end on a thread that is not attached. Drops the future if a signal handler raises.
#[inline]
pub(crate) fn interruptible<F: Future>(future: F) -> PyResult<F::Output> {
    let mut future = pin!(future);
    loop {
        match wait_for(&mut future, SIGNAL_CHECK_INTERVAL) {
            Some(output) => return Ok(output),
            None => check_signals()?,
        }
    }
}

/// Like [`interruptible`], for a call that can fail.
#[inline]
pub(crate) fn wait<T, E: Into<Error>>(call: impl Future<Output = Result<T, E>>) -> PyResult<T> {
    interruptible(call)?.map_err(|error| of_keyspace(error.into()))
}

/// Like [`wait`], for a blocking call. After a signal the call continues, and its result is dropped.
pub(crate) fn wait_on_thread<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> PyResult<T> {
    wait(async { on_thread("pentad-open", |_| call())?.await? })
}

/// A progress callback that calls a Python function and checks for signals.
#[derive(Debug)]
pub(crate) struct Reporter {
    function: Option<Py<PyAny>>,
    last: Option<Instant>,
    raised: Option<PyErr>,
}

impl Reporter {
    /// Calls `function` with the bytes done and the total.
    pub(crate) fn new(function: Option<Py<PyAny>>) -> Self {
        Self { function, last: None, raised: None }
    }

    /// Reports progress, at a limited rate. Breaks if the function or a signal handler raised.
    pub(crate) fn report(&mut self, done_bytes: u64, total_bytes: u64) -> ControlFlow<()> {
        let is_due =
            self.last.is_none_or(|last| last.elapsed() >= SIGNAL_CHECK_INTERVAL) || done_bytes == total_bytes;
        if !is_due {
            return ControlFlow::Continue(());
        }
        self.last = Some(Instant::now());
        let called = Python::attach(|py| {
            py.check_signals()?;
            match &self.function {
                Some(function) if total_bytes > 0 => function.call1(py, (done_bytes, total_bytes)).map(drop),
                // Callers divide by the total.
                _ => Ok(()),
            }
        });
        match called {
            Ok(()) => ControlFlow::Continue(()),
            Err(raised) => {
                self.raised = Some(raised);
                ControlFlow::Break(())
            }
        }
    }

    /// The exception that stopped the work, if there is one.
    pub(crate) fn raised(&mut self) -> Option<PyErr> {
        self.raised.take()
    }
}

/// Runs a long operation of the engine without the interpreter. `function` gets its progress.
pub(crate) fn run_long<T: Send>(
    py: Python<'_>,
    function: Option<Py<PyAny>>,
    run: impl FnOnce(&mut dyn FnMut(Progress) -> ControlFlow<()>) -> pentad_engine::Result<T> + Send,
) -> PyResult<T> {
    run_observed(py, function, |observer| {
        run(&mut |progress| observer(progress.done_bytes, progress.total_bytes))
            .map_err(pentad_local_backend::keyspace_error)
    })
}

/// The same for an operation of `pentad-any`.
pub(crate) fn run_observed<T: Send>(
    py: Python<'_>,
    function: Option<Py<PyAny>>,
    run: impl FnOnce(Observer<'_>) -> Result<T, Error> + Send,
) -> PyResult<T> {
    let mut reporter = Reporter::new(function);
    let result = py.detach(|| run(&mut |done, total| reporter.report(done, total)));
    match reporter.raised() {
        Some(raised) => Err(raised),
        None => result.map_err(of_keyspace),
    }
}
