//! `Origin`: the data with which another process opens the same store.
//!
//! Invariants: a pickle contains no token and no key. An origin creates no store, and takes none from its writer.

use std::path::{self, PathBuf};

use pentad_keyspace::Address;
use pyo3::IntoPyObjectExt as _;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;

use crate::errors::MismatchError;
use crate::handle::{Open, Place};
use crate::open::Settings;

/// The address, the keywords and the identity of an open store. Its paths are absolute.
#[derive(Clone, PartialEq, FromPyObject, IntoPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Origin {
    address: Location,
    settings: Settings,
    identity: Vec<u8>,
}

/// An `Address` that converts to and from Python. A `str` also converts to a path, so `Bucket` comes first.
#[derive(Clone, PartialEq, FromPyObject, IntoPyObject)]
enum Location {
    Bucket(String),
    Cluster(Vec<String>),
    Directory(PathBuf),
}

impl Origin {
    /// The origin of a store that was just opened; `None` for a bucket in memory.
    pub(crate) fn of(address: Address, settings: Settings, open: &Open) -> PyResult<Option<Self>> {
        let address = match address {
            Address::Bucket(url) if url.starts_with("memory:") => return Ok(None),
            Address::Bucket(url) => Location::Bucket(url),
            Address::Cluster(nodes) => Location::Cluster(nodes),
            Address::Directory(path) => {
                Location::Directory(path.canonicalize().or_else(|_| path::absolute(path))?)
            }
        };
        let settings = Settings {
            create: false,
            take_over: false,
            // The store remembers its retention and its size bound.
            keep_commits: None,
            size_max: None,
            evict: false,
            original_size_max: settings.size_max.filter(|bytes| *bytes > 0),
            certs: settings.certs.map(path::absolute).transpose()?,
            token_file: settings.token_file.map(path::absolute).transpose()?,
            encryption_key_file: settings.encryption_key_file.map(path::absolute).transpose()?,
            ..settings
        };
        Ok(Some(Self { address, settings, identity: identity(open) }))
    }

    /// Opens the store again. This may wait.
    pub(crate) fn open(&self) -> PyResult<Open> {
        let read_only = self.settings.read_only || self.write_refusal().is_some();
        let open = Settings { read_only, ..self.settings.clone() }.open(&match self.address.clone() {
            Location::Bucket(url) => Address::Bucket(url),
            Location::Cluster(nodes) => Address::Cluster(nodes),
            Location::Directory(path) => Address::Directory(path),
        })?;
        if identity(&open) != self.identity {
            return Err(MismatchError::new_err(format!(
                "the store at {} was replaced after this handle was opened; open the new one with pentad.open",
                self.describe()
            )));
        }
        Ok(open)
    }

    /// The reason why only the original handle writes, if it is an exclusive writer.
    pub(crate) fn write_refusal(&self) -> Option<&'static str> {
        match self.address {
            _ if self.settings.read_only || self.settings.shared => None,
            Location::Cluster(_) => None,
            Location::Bucket(_) => Some("a bucket has one writer, and `shared=True` is only for a directory"),
            Location::Directory(_) => Some("open it with `shared=True` to write from several processes"),
        }
    }

    /// The directory, the addresses of the nodes, or the URL.
    pub(crate) fn describe(&self) -> String {
        match &self.address {
            Location::Bucket(url) => url.clone(),
            Location::Cluster(nodes) => nodes.join(","),
            Location::Directory(path) => path.display().to_string(),
        }
    }

    /// The origin as a `dict` for a pickle.
    pub(crate) fn pickled(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        if self.settings.token.is_some() {
            return Err(PyTypeError::new_err(
                "cannot pickle a store that was opened with `token=`, because the pickle would contain the \
                 token; use `token_file=` or PENTAD_TOKEN",
            ));
        }
        self.clone().into_py_any(py)
    }
}

/// Bytes that are equal in all processes that have this store open.
fn identity(open: &Open) -> Vec<u8> {
    let Place::Directory(store) = &open.place else { return open.store.keyspace().store_id() };
    // A copy of a directory has the same incarnation.
    #[cfg(unix)]
    if let Ok(directory) = store.path().metadata() {
        let inode = std::os::unix::fs::MetadataExt::ino(&directory);
        return [&store.incarnation()[..], &inode.to_le_bytes()].concat();
    }
    store.incarnation().into()
}
