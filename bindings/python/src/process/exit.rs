//! Stores that are still open when the interpreter ends.
//!
//! The module closes them, so that the next open finds the end of the log at once. Durability does not depend
//! on this.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, SystemTime};

use pyo3::prelude::*;
use pyo3::types::{PyDateTime, PyDelta};

use crate::errors;
use crate::handle::Handle;
use crate::process::{reopened, warnings};

/// The stores that this process has opened. Locked only by threads that are attached to the interpreter, and never
/// while they wait, so no fork finds it locked.
static OPEN: Mutex<Vec<Weak<Handle>>> = Mutex::new(Vec::new());

/// Prepares for calls from destructors. An exiting interpreter imports nothing, and PyO3 then panics at the first
/// use of a class.
pub(crate) fn prepare(py: Python<'_>) -> PyResult<()> {
    // An exiting interpreter reports that it is not initialised. After this call, `Python::attach` accepts that.
    Python::initialize();
    errors::import_classes(py);
    py.get_type::<PyDateTime>();
    py.get_type::<PyDelta>();
    SystemTime::UNIX_EPOCH.into_pyobject(py)?.extract::<SystemTime>()?;
    Duration::ZERO.into_pyobject(py)?.extract::<Duration>()?;
    Ok(())
}

pub(crate) fn register(store: &Arc<Handle>) {
    let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
    open.retain(|store| store.strong_count() > 0);
    open.push(Arc::downgrade(store));
}

/// Called by the interpreter before it ends.
#[pyfunction]
pub(crate) fn _close_all(py: Python<'_>) -> PyResult<()> {
    let open = std::mem::take(&mut *OPEN.lock().unwrap_or_else(PoisonError::into_inner));
    let closed = py.detach(|| {
        let mut closed = reopened::close(|_| true);
        for store in open.iter().filter_map(Weak::upgrade) {
            closed = closed.and(store.close());
        }
        closed
    });
    warnings::log_queued(py);
    closed
}
