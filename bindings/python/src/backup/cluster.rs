//! A backup of a cluster, with Python's progress and exceptions.

use std::ops::ControlFlow::Continue;
use std::path::Path;

use pentad_any::cluster_backup::{self, BackupError};
use pentad_client::Client;
use pentad_engine::Options;
use pyo3::PyResult;

use crate::errors::{CancelledError, of_engine, of_keyspace};
use crate::info::BackupInfo;
use crate::process::interrupt::{Reporter, interruptible};

/// Takes a backup into the directory `to`.
pub(crate) fn take(client: &Client, to: &Path, reporter: &mut Reporter) -> PyResult<BackupInfo> {
    let options = Options::new();
    // The total may be 0, and callers divide by it.
    let mut progress = |done, total| if done > 0 { reporter.report(done, total) } else { Continue(()) };
    match interruptible(client.drive(cluster_backup::take(client, to, &options, &mut progress, &|_| {})))? {
        Ok(taken) => Ok(taken.backup.into()),
        Err(BackupError::Remote(failure)) => Err(of_keyspace(failure.into())),
        Err(BackupError::Local(error)) => Err(of_engine(error)),
        Err(BackupError::Cancelled) => Err(CancelledError::new_err("no backup was made")),
    }
}
