//! Lists, verifies, removes and restores backups. These functions need no open store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use pentad_any::{Address, Backups, RestorePoint};
use pentad_engine::Damage;
use pyo3::prelude::*;
use pyo3::types::{PyDateTime, PyDelta};

use super::options::reaching;
use crate::arguments::time_of_datetime;
use crate::errors::of_keyspace;
use crate::info::BackupInfo;
use crate::process::interrupt::{run_observed, wait_on_thread};

pub(crate) fn describe(damage: &Damage) -> String {
    let key = damage.key.as_ref().map(|key| format!(", the value of {}", pentad_engine::escape_key(key)));
    let key = key.unwrap_or_default();
    format!("{} at offset {}{key}: {}", damage.file.display(), damage.offset, damage.what)
}

fn backups_at(path: &Path, key_file: Option<PathBuf>) -> PyResult<Backups> {
    Ok(Backups::at(path).options(reaching(path, key_file.as_deref())?))
}

/// The backups in a directory or a bucket, oldest first.
#[pyfunction]
#[pyo3(signature = (path, /, *, encryption_key_file=None))]
pub(crate) fn backups(
    py: Python<'_>,
    path: PathBuf,
    encryption_key_file: Option<PathBuf>,
) -> PyResult<Vec<BackupInfo>> {
    let backups = backups_at(&path, encryption_key_file)?;
    let listed = py.detach(|| wait_on_thread(move || backups.list()))?;
    Ok(listed.into_iter().map(BackupInfo::from).collect())
}

/// Reads all backups, or the one with this `number`, and checks every checksum. Returns the findings for each
/// damaged backup, by its number. So the result is empty if all are sound.
#[pyfunction]
#[pyo3(signature = (path, /, *, number=None, progress=None, encryption_key_file=None))]
pub(crate) fn verify_backups(
    py: Python<'_>,
    path: PathBuf,
    number: Option<u64>,
    progress: Option<Py<PyAny>>,
    encryption_key_file: Option<PathBuf>,
) -> PyResult<BTreeMap<u64, Vec<String>>> {
    let backups = backups_at(&path, encryption_key_file)?;
    let checks = run_observed(py, progress, |observer| backups.verify_observed(number, observer))?;
    let damaged = checks.into_iter().filter(|check| !check.damage.is_empty());
    Ok(damaged.map(|check| (check.number, check.damage)).collect())
}

/// Removes the backups with these numbers, even the last one.
#[pyfunction]
#[pyo3(signature = (path, numbers, /, *, encryption_key_file=None))]
pub(crate) fn remove_backups(
    py: Python<'_>,
    path: PathBuf,
    numbers: Vec<u64>,
    encryption_key_file: Option<PathBuf>,
) -> PyResult<()> {
    let backups = backups_at(&path, encryption_key_file)?;
    py.detach(|| wait_on_thread(move || backups.remove(&numbers)))
}

/// Restores the newest of the `backups`, or the one with this `number`, to the new or empty place `to`. Returns that
/// backup. Every byte is verified. `progress` is called with the bytes done and the total.
///
/// `at` chooses a state of a continuous backup: the sequence of a commit, a `datetime` with a time zone, or a
/// `timedelta` for the state of that long ago.
#[pyfunction]
#[pyo3(signature = (backups, to, *, number=None, at=None, progress=None, encryption_key_file=None))]
pub(crate) fn restore(
    py: Python<'_>,
    backups: PathBuf,
    to: PathBuf,
    number: Option<u64>,
    at: Option<Bound<'_, PyAny>>,
    progress: Option<Py<PyAny>>,
    encryption_key_file: Option<PathBuf>,
) -> PyResult<BackupInfo> {
    let backups = backups_at(&backups, encryption_key_file)?;
    let to = Address::resolve(to).map_err(of_keyspace)?;
    let point = at.as_ref().map(point_of).transpose()?.unwrap_or_default();
    let point = number.into_iter().fold(point, RestorePoint::in_backup);
    Ok(run_observed(py, progress, |observer| backups.restore_observed(point, &to, observer))?.backup.into())
}

fn point_of(at: &Bound<'_, PyAny>) -> PyResult<RestorePoint> {
    if at.is_instance_of::<PyDelta>() {
        let time = SystemTime::now().checked_sub(at.extract()?);
        return Ok(RestorePoint::time(time.unwrap_or(SystemTime::UNIX_EPOCH)));
    }
    if !at.is_instance_of::<PyDateTime>() {
        return Ok(RestorePoint::sequence(at.extract()?));
    }
    Ok(RestorePoint::time(time_of_datetime(at, "at")?))
}
