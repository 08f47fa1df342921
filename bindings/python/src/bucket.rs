//! The options for a store in a bucket. The endpoint and the credentials come from the environment.

use pentad_any::Options;
use pyo3::PyResult;

use crate::open::Settings;

/// The options that the keywords ask for.
#[cfg(feature = "object")]
pub(crate) fn options(settings: &Settings) -> PyResult<Options> {
    use pentad_any::bucket::Retention;

    let lock_timeout = crate::arguments::seconds_of(settings.lock_timeout)?;
    let mut options =
        of_environment().create(settings.create).lock_timeout(lock_timeout).take_over(settings.take_over);
    if let Some(commits) = settings.keep_commits {
        options = options.retention(Retention::Commits(commits));
    }
    if let Some(deadline) = settings.deadline {
        options = options.patience(crate::arguments::seconds_of(deadline)?);
    }
    crate::encryption::with_key(Options::new().bucket(options), settings.encryption_key_file.as_deref())
}

/// The options for backups in a bucket, or of one.
#[cfg(feature = "object")]
pub(crate) fn for_backups() -> PyResult<Options> {
    Ok(Options::new().bucket(of_environment()))
}

#[cfg(feature = "object")]
fn of_environment() -> pentad_any::ObjectOptions {
    let machine = std::env::var_os("PENTAD_MACHINE_CREDENTIALS").is_some_and(|value| value == "1");
    pentad_any::ObjectOptions::new().machine_credentials(machine)
}

#[cfg(not(feature = "object"))]
pub(crate) fn options(_: &Settings) -> PyResult<Options> {
    for_backups()
}

/// Refuses every bucket. The message omits the URL, because it may contain a secret.
#[cfg(not(feature = "object"))]
pub(crate) fn for_backups() -> PyResult<Options> {
    Err(crate::errors::UnsupportedError::new_err(
        "this address is a URL, and the package was built without object storage; add it with `pip install \
         ./bindings/python --config-settings=maturin.build-args=--features=s3` (or gcs, azure, or object \
         for file:// alone). A directory with such a name needs ./ in front",
    ))
}
