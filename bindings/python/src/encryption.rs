//! Encryption keys. Python sees only the paths of their files, so no key can reach a `repr` or a pickle.

use std::path::{Path, PathBuf};

#[cfg(feature = "object")]
use pentad_any::EncryptionKey;
use pentad_any::Options;
use pyo3::prelude::*;

#[cfg(feature = "object")]
use crate::errors::of_keyspace;

/// Adds the key in `file`, if there is one.
pub(crate) fn with_key(options: Options, file: Option<&Path>) -> PyResult<Options> {
    match file {
        None => Ok(options),
        #[cfg(feature = "object")]
        Some(file) => Ok(options.encryption_key(read(file)?)),
        #[cfg(not(feature = "object"))]
        Some(_) => Err(not_built_in()),
    }
}

/// Writes a random key to a new file that only its owner can read. If you lose it, you lose the data that it encrypts.
#[pyfunction]
#[pyo3(signature = (path, /))]
#[cfg_attr(not(feature = "object"), expect(unused_variables, reason = "the call is refused"))]
pub(crate) fn new_encryption_key(py: Python<'_>, path: PathBuf) -> PyResult<()> {
    cfg_select! {
        feature = "object" => {
            py.detach(|| EncryptionKey::create_file(path)).map(drop).map_err(|error| of_keyspace(error.into()))
        }
        _ => Err(not_built_in()),
    }
}

/// Replaces the key of the backups or the bucket at `path`. It rewrites no data, and open stores go on. If the call
/// fails, keep both files and repeat it.
#[pyfunction]
#[pyo3(signature = (path, /, *, encryption_key_file, new_key_file))]
#[cfg_attr(not(feature = "object"), expect(unused_variables, reason = "the call is refused"))]
pub(crate) fn change_encryption_key(
    py: Python<'_>,
    path: PathBuf,
    encryption_key_file: PathBuf,
    new_key_file: PathBuf,
) -> PyResult<()> {
    cfg_select! {
        feature = "object" => {
            let options = crate::backup::options::reaching(&path, Some(&encryption_key_file))?;
            let new = read(&new_key_file)?;
            py.detach(|| crate::process::interrupt::wait_on_thread(move || options.change_encryption_key(path, &new)))
        }
        _ => Err(not_built_in()),
    }
}

#[cfg(feature = "object")]
fn read(file: &Path) -> PyResult<EncryptionKey> {
    EncryptionKey::from_file(file).map_err(|error| of_keyspace(error.into()))
}

#[cfg(not(feature = "object"))]
fn not_built_in() -> PyErr {
    crate::errors::UnsupportedError::new_err(
        "the package was built without object storage, which encryption needs; add it with `pip install \
         ./bindings/python --config-settings=maturin.build-args=--features=s3` (or gcs, azure, or object)",
    )
}
