//! Lists and restores backups. These functions need no open store.

use std::path::PathBuf;

use pentad_engine::{Backups, Damage};
use pyo3::prelude::*;

use crate::errors::of_engine;
use crate::info::BackupInfo;
use crate::process::interrupt::run_long;

/// Describes one finding of damage.
pub(crate) fn describe(damage: &Damage) -> String {
    let key = damage.key.as_ref().map(|key| format!(", the value of {}", pentad_engine::escape_key(key)));
    let key = key.unwrap_or_default();
    format!("{} at offset {}{key}: {}", damage.file.display(), damage.offset, damage.what)
}

/// The backups in a directory, oldest first.
#[pyfunction]
#[pyo3(signature = (path, /))]
pub(crate) fn backups(py: Python<'_>, path: PathBuf) -> PyResult<Vec<BackupInfo>> {
    let listed = py.detach(|| Backups::open(path)?.list()).map_err(of_engine)?;
    Ok(listed.into_iter().map(BackupInfo::from).collect())
}

/// Restores the newest backup in the directory `backups`, or the one with this `number`, to the new path
/// `to`. Every byte is verified. `progress` is called with the bytes done and the total.
#[pyfunction]
#[pyo3(signature = (backups, to, *, number=None, progress=None))]
pub(crate) fn restore(
    py: Python<'_>,
    backups: PathBuf,
    to: PathBuf,
    number: Option<u64>,
    progress: Option<Py<PyAny>>,
) -> PyResult<BackupInfo> {
    let report =
        run_long(py, progress, |on_progress| Backups::open(backups)?.restore(number, to, on_progress))?;
    Ok(report.backup.into())
}
