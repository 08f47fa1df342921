//! `ContinuousBackup`: a running backup, as Python sees it.
//!
//! Invariant: the store holds its backups, so they go on if the program drops their objects.

use std::path::PathBuf;
use std::sync::Arc;

use pentad_any::{BackupOptions, BackupStatus};
use pyo3::exceptions::PyBaseException;
use pyo3::prelude::*;
use pyo3::types::PyTuple;

use super::options::subject_of;
use crate::errors::{ClosedError, of_keyspace};
use crate::handle::Handle;
use crate::process::exit;
use crate::process::fork::OfProcess;
use crate::process::interrupt::wait_on_thread;

/// A running backup, from `Store.backup_continuously`. It ends with `stop`, with its `with` block, or with its store.
#[pyclass(frozen, module = "pentad", name = "ContinuousBackup")]
pub(crate) struct ContinuousBackup {
    backup: OfProcess<Arc<pentad_any::ContinuousBackup>>,
    handle: Arc<Handle>,
}

impl ContinuousBackup {
    pub(crate) fn start(
        py: Python<'_>,
        handle: &Arc<Handle>,
        to: PathBuf,
        options: BackupOptions,
    ) -> PyResult<Self> {
        if handle.is_closed() {
            return Err(ClosedError::new_err("the store is closed"));
        }
        let subject = subject_of(handle)?;
        let backup =
            Arc::new(py.detach(|| wait_on_thread(move || subject.follow(to.as_os_str(), &options)))?);
        handle.backups().push(Arc::clone(&backup));
        // The client of a cluster now has something to finish, too.
        exit::register(handle);
        Ok(Self { backup: OfProcess::new(backup), handle: Arc::clone(handle) })
    }

    fn status(&self) -> PyResult<BackupStatus> {
        Ok(self.backup.get()?.status())
    }
}

#[pymethods]
impl ContinuousBackup {
    /// The last commit in the backup; `None` until the first round has ended.
    #[getter]
    fn sequence(&self) -> PyResult<Option<u64>> {
        Ok(self.status()?.sequence)
    }

    /// The backup has every commit that is older than this many seconds.
    #[getter]
    fn lag(&self) -> PyResult<f64> {
        Ok(self.status()?.lag.as_secs_f64())
    }

    /// The exception of the last round; `None` if that round has succeeded.
    #[getter]
    fn last_error(&self, py: Python<'_>) -> PyResult<Option<Py<PyBaseException>>> {
        Ok(self.status()?.last_error.map(|error| of_keyspace(error).into_value(py)))
    }

    /// The last problem that did not fail a round, such as damage in an older backup.
    #[getter]
    fn last_warning(&self) -> PyResult<Option<String>> {
        Ok(self.status()?.last_warning.map(String::from))
    }

    /// The number of errors and warnings so far.
    #[getter]
    fn failures(&self) -> PyResult<u64> {
        Ok(self.status()?.failures)
    }

    /// How often a round could not continue its backup, and began a new one.
    #[getter]
    fn gaps(&self) -> PyResult<u64> {
        Ok(self.status()?.gaps)
    }

    /// Runs a round now. When it returns, the backup has every earlier commit.
    fn flush(&self, py: Python<'_>) -> PyResult<()> {
        let backup = Arc::clone(self.backup.get()?);
        py.detach(|| wait_on_thread(move || backup.flush()))
    }

    /// Runs a last round, and ends the backup even if that round raises.
    fn stop(&self, py: Python<'_>) -> PyResult<()> {
        let backup = Arc::clone(self.backup.get()?);
        self.handle.backups().retain(|other| !Arc::ptr_eq(other, &backup));
        py.detach(|| wait_on_thread(move || backup.stop()))
    }

    fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, py: Python<'_>, _exception: &Bound<'_, PyTuple>) -> PyResult<()> {
        self.stop(py)
    }
}
