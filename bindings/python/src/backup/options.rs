//! Converts the arguments of a backup for `pentad-any`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pentad_any::{Address, BackupOptions, BackupSubject, Options};
use pyo3::prelude::*;
use pyo3::types::PyDelta;

use crate::arguments::seconds_of;
use crate::errors::{InputError, of_keyspace};
use crate::handle::{Handle, Place};

/// A number of seconds, or a `timedelta`.
pub(crate) struct Seconds(pub(crate) Duration);

impl FromPyObject<'_, '_> for Seconds {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if object.is_instance_of::<PyDelta>() { object.extract() } else { seconds_of(object.extract()?) }
            .map(Self)
    }
}

pub(crate) fn subject_of(handle: &Handle) -> PyResult<BackupSubject> {
    Ok(match handle.place()? {
        Place::Directory(_) => BackupSubject::Keyspace(Arc::clone(handle.keyspace()?)),
        Place::Cluster(client) => BackupSubject::Cluster(client.clone().into()),
        Place::Bucket => BackupSubject::Bucket(handle.keyspace()?.place()),
    })
}

/// The options that reach `address`. A package without buckets refuses only a URL or a key.
pub(crate) fn reaching(address: &Path, key_file: Option<&Path>) -> PyResult<Options> {
    let is_url = matches!(Address::resolve(address).map_err(of_keyspace)?, Address::Bucket(_));
    let options =
        if is_url || cfg!(feature = "object") { crate::bucket::for_backups()? } else { Options::new() };
    crate::encryption::with_key(options, key_file)
}

pub(crate) fn options_of(
    to: &Path,
    key_file: Option<&Path>,
    keep: Option<usize>,
    keep_for: Option<Seconds>,
) -> PyResult<BackupOptions> {
    let options = BackupOptions::new().target(reaching(to, key_file)?);
    match (keep, keep_for) {
        (Some(_), Some(_)) => Err(InputError::new_err("give either `keep` or `keep_for`")),
        (Some(count), None) => Ok(options.keep(count)),
        (None, Some(age)) => Ok(options.keep_for(age.0)),
        (None, None) => Ok(options),
    }
}
