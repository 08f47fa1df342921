//! Passes the warnings of the store to Python's logger `pentad`.
//!
//! A thread that warns may hold a lock of a store, so it must not run a handler of Python. It queues the warning, and a
//! thread of its own logs it. The exit logs the warnings that are still queued.

use std::sync::mpsc::{self, Receiver};
use std::sync::{Mutex, PoisonError};

use pyo3::prelude::*;

/// Locked only by threads that are attached to the interpreter, and never while they wait, so no fork finds it locked.
static QUEUED: Mutex<Option<Receiver<String>>> = Mutex::new(None);

/// Takes the warnings of this process from now on.
pub(crate) fn forward_to_logging() {
    let (queue, queued) = mpsc::channel();
    *QUEUED.lock().unwrap_or_else(PoisonError::into_inner) = Some(queued);
    pentad_any::on_warning(move |text| {
        // The receiver lives as long as the process.
        drop(queue.send(text.to_owned()));
        // Without a thread, the warning waits for the next one, or for the exit.
        let thread = std::thread::Builder::new().name("pentad-warning".to_owned());
        drop(thread.spawn(|| Python::try_attach(log_queued)));
    });
}

pub(crate) fn log_queued(py: Python<'_>) {
    while let Some(text) = next_queued() {
        if let Err(error) = log(py, &text) {
            error.write_unraisable(py, None);
        }
    }
}

fn next_queued() -> Option<String> {
    QUEUED.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.try_recv().ok()
}

fn log(py: Python<'_>, text: &str) -> PyResult<()> {
    let logger = py.import("logging")?.call_method1("getLogger", ("pentad",))?;
    logger.call_method1("warning", ("%s", text))?;
    Ok(())
}
