//! `Handle`: an open keyspace and its backend.
//!
//! Invariant: a thread that is attached to the interpreter calls no method that may wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pentad_client::Client;
use pentad_keyspace::{Batch, Keyspace, Outcome};
use pentad_local_backend::Directory;
use pyo3::PyResult;

use crate::errors::{ClosedError, InputError, MissingKeyError, UnsupportedError, of_engine, of_keyspace};
use crate::process::fork::OfProcess;
use crate::process::interrupt::wait;

/// The backend of a keyspace, for backend-specific calls.
#[derive(Clone)]
pub(crate) enum Place {
    Directory(pentad_engine::Store),
    Cluster(Client),
    Bucket,
}

/// A store or one of its namespaces.
pub(crate) struct Handle {
    open: OfProcess<(Arc<dyn Keyspace>, Place)>,
    /// A store shares this with its namespaces.
    is_closed: Arc<AtomicBool>,
}

impl Handle {
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>, place: Place) -> Self {
        Self { open: OfProcess::new((keyspace, place)), is_closed: Arc::default() }
    }

    pub(crate) fn of_directory(store: pentad_engine::Store) -> Self {
        Self::new(Arc::new(Directory::new(store.clone())), Place::Directory(store))
    }

    #[inline]
    fn open(&self) -> PyResult<&(Arc<dyn Keyspace>, Place)> {
        let open = self.open.get()?;
        match open.1 {
            Place::Cluster(_) if self.is_closed() => {
                Err(ClosedError::new_err("the connection to the cluster is closed"))
            }
            Place::Bucket if self.is_closed() => Err(ClosedError::new_err("the store is closed")),
            // The engine refuses calls itself, and still reports its sequence and its stats.
            Place::Directory(_) | Place::Cluster(_) | Place::Bucket => Ok(open),
        }
    }

    pub(crate) fn keyspace(&self) -> PyResult<&Arc<dyn Keyspace>> {
        Ok(&self.open()?.0)
    }

    #[inline]
    pub(crate) fn place(&self) -> PyResult<&Place> {
        Ok(&self.open()?.1)
    }

    /// The directory, the addresses of the nodes, or the URL.
    pub(crate) fn describe(&self) -> String {
        self.open.get().map_or_else(|_| "of another process".to_owned(), |(keyspace, _)| keyspace.place())
    }

    /// The engine's store, for a call about its files.
    pub(crate) fn directory(&self) -> PyResult<&pentad_engine::Store> {
        let cause = match &self.open.get()?.1 {
            Place::Directory(store) => return Ok(store),
            Place::Cluster(_) => "the nodes of a cluster manage their own files",
            Place::Bucket => "a store in a bucket has none",
        };
        Err(UnsupportedError::new_err(format!("this operation needs the files of a local store; {cause}")))
    }

    /// Whether a commit runs to completion on the calling thread. Ctrl-C interrupts the wait for other
    /// commits.
    pub(crate) fn commits_blocking(&self) -> PyResult<bool> {
        Ok(matches!(self.place()?, Place::Directory(_)))
    }

    pub(crate) fn commit(&self, batch: Batch) -> PyResult<Outcome> {
        if self.commits_blocking()? {
            return self.keyspace()?.commit_blocking(batch).map_err(of_keyspace);
        }
        wait(self.keyspace()?.commit(batch))
    }

    /// A namespace, which is created if it does not exist.
    pub(crate) fn namespace(&self, name: &str) -> PyResult<Self> {
        let (keyspace, place) = self.open()?;
        let mut handle = match place {
            Place::Directory(store) => Self::of_directory(store.namespace(name).map_err(of_engine)?),
            Place::Cluster(_) | Place::Bucket => {
                if name.is_empty() {
                    return Err(InputError::new_err("the name of a namespace cannot be empty"));
                }
                let dropped = || MissingKeyError::new_err(format!("the namespace {name:?} was just dropped"));
                Self::new(wait(keyspace.namespace(name, true))?.ok_or_else(dropped)?, place.clone())
            }
        };
        handle.is_closed = Arc::clone(&self.is_closed);
        Ok(handle)
    }

    pub(crate) fn close(&self) -> PyResult<()> {
        let (keyspace, _) = self.open.get()?;
        // A namespace stays open as long as its store.
        if !keyspace.name().is_empty() {
            return Ok(());
        }
        self.is_closed.store(true, Ordering::Relaxed);
        keyspace.close().map_err(of_keyspace)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Whether this process has opened the store.
    pub(crate) fn is_of_this_process(&self) -> bool {
        self.open.is_here()
    }
}
