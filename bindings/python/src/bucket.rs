//! Opens a store in a bucket. The endpoint and the credentials come from the environment.

use std::sync::Arc;

use pentad_keyspace::Keyspace;
use pyo3::PyResult;

use crate::open::Settings;

/// Becomes the only writer of the store at `url`, or one of its readers.
#[cfg(feature = "object")]
pub(crate) fn open(url: String, settings: &Settings) -> PyResult<Arc<dyn Keyspace>> {
    use pentad_object_backend::{ObjectOptions, Retention};

    let machine = std::env::var_os("PENTAD_MACHINE_CREDENTIALS").is_some_and(|value| value == "1");
    let mut options = ObjectOptions::new().machine_credentials(machine).create(settings.create);
    if let Some(commits) = settings.keep_commits {
        options = options.retention(Retention::Commits(commits));
    }
    if let Some(deadline) = settings.deadline {
        options = options.patience(crate::arguments::seconds_of(deadline)?);
    }
    let read_only = settings.read_only;
    crate::process::interrupt::wait_on_thread(move || {
        let backend = if read_only { options.open_reader(url) } else { options.open(url) };
        Ok(backend?.keyspace())
    })
}

/// Refuses every bucket. The message omits the URL, because it may contain a secret.
#[cfg(not(feature = "object"))]
pub(crate) fn open(_: String, _: &Settings) -> PyResult<Arc<dyn Keyspace>> {
    Err(crate::errors::UnsupportedError::new_err(
        "this address is a URL, and the package was built without object storage; add it with `pip install \
         ./bindings/python --config-settings=maturin.build-args=--features=s3` (or gcs, azure, or object \
         for file:// alone). A directory with such a name needs ./ in front",
    ))
}
