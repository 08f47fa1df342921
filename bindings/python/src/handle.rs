//! `Handle`: an open keyspace and its backend.
//!
//! An inherited or unpickled handle opens its store again at its first use.
//!
//! Invariant: a thread that is attached to the interpreter calls no method that may wait. The first use
//! detaches by itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use pentad_any::{AsyncStore, ContinuousBackup, Holders};
use pentad_client::Client;
use pentad_keyspace::expiries::Snapshots;
use pentad_keyspace::tables::{commit_plain, commit_plain_blocking};
use pentad_keyspace::turns::CallStyle;
use pentad_keyspace::{Batch, Keyspace, Outcome};
use pentad_local_backend::Directory;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;

use crate::errors::{
    ClosedError, ForkedError, InputError, MissingKeyError, NotSharedError, ReadOnlyError, of_engine,
    of_keyspace,
};
use crate::origin::Origin;
use crate::process::fork::PerProcess;
use crate::process::interrupt::{wait, wait_on_thread};
use crate::process::reopened::{self, Reopened};
use crate::process::wakeups;

/// The backend of a keyspace, for backend-specific calls.
#[derive(Clone)]
pub(crate) enum Place {
    Directory(pentad_engine::Store),
    Cluster(Client),
    Bucket,
}

/// A keyspace that is open in this process.
#[derive(Clone)]
pub(crate) struct Open {
    pub(crate) store: AsyncStore,
    pub(crate) place: Place,
}

impl Open {
    pub(crate) fn of_directory(store: pentad_engine::Store) -> Self {
        Self {
            store: AsyncStore::new(Arc::new(Directory::new(store.clone()))),
            place: Place::Directory(store),
        }
    }

    fn namespace(&self, name: &str, create: bool) -> PyResult<Option<Self>> {
        self.store.refuse_nesting(name).map_err(of_keyspace)?;
        Ok(match &self.place {
            Place::Directory(store) => {
                let found = if create { store.namespace(name).map(Some) } else { store.find_namespace(name) };
                found.map_err(of_engine)?.map(Self::of_directory)
            }
            _ if name.is_empty() => {
                return Err(InputError::new_err("the name of a namespace cannot be empty"));
            }
            place if create => {
                Some(Self { store: wait(self.store.open_namespace(name))?, place: place.clone() })
            }
            place => wait(self.store.open_existing_namespace(name))?
                .map(|store| Self { store, place: place.clone() }),
        })
    }
}

/// The state that a store shares with its namespaces.
#[derive(Default)]
struct Root {
    /// `None` for a store in memory.
    origin: Option<Origin>,
    is_closed: AtomicBool,
    /// True only in the process that called `pentad.open`.
    is_original: PerProcess<bool>,
    /// Keeps the store of an inherited or unpickled handle open.
    reopened: PerProcess<Mutex<Option<Arc<Reopened>>>>,
    snapshots: PerProcess<Snapshots>,
    holders: PerProcess<Arc<Holders>>,
    backups: PerProcess<Mutex<Vec<Arc<ContinuousBackup>>>>,
}

/// A store or one of its namespaces.
pub(crate) struct Handle {
    root: Arc<Root>,
    /// Empty for the main keyspace.
    name: String,
    open: PerProcess<OnceLock<Open>>,
}

impl Handle {
    /// The handle of a store that the caller has opened.
    pub(crate) fn new(open: Open, origin: Option<Origin>) -> Self {
        let root = Root {
            origin,
            is_original: PerProcess::with(true),
            reopened: PerProcess::with(Mutex::default()),
            snapshots: PerProcess::with(Snapshots::default()),
            holders: PerProcess::with(Arc::default()),
            backups: PerProcess::with(Mutex::default()),
            ..Root::default()
        };
        Self { root: Arc::new(root), name: String::new(), open: PerProcess::with(open.into()) }
    }

    pub(crate) fn unpickled(origin: Origin, name: String) -> Self {
        Self {
            root: Arc::new(Root { origin: Some(origin), ..Root::default() }),
            name,
            open: PerProcess::new(),
        }
    }

    /// The arguments of [`Handle::unpickled`].
    pub(crate) fn pickled(&self, py: Python<'_>) -> PyResult<(Py<PyAny>, String)> {
        match &self.root.origin {
            None => Err(PyTypeError::new_err("cannot pickle a store in memory; open one in a directory")),
            Some(_) if self.is_closed() => Err(ClosedError::new_err("cannot pickle a closed store")),
            Some(origin) => Ok((origin.pickled(py)?, self.name.clone())),
        }
    }

    #[inline]
    fn open(&self) -> PyResult<&Open> {
        let open = self.open.get().get();
        if !self.is_closed() {
            return open.map_or_else(|| Python::attach(|py| py.detach(|| self.reopen())), Ok);
        }
        match open {
            // The engine refuses calls itself, and still reports its sequence and its stats.
            Some(open @ Open { place: Place::Directory(_), .. }) if self.is_original() => Ok(open),
            Some(Open { place: Place::Cluster(_), .. }) => {
                Err(ClosedError::new_err("the connection to the cluster is closed"))
            }
            _ => Err(ClosedError::new_err("the store is closed")),
        }
    }

    #[cold]
    fn reopen(&self) -> PyResult<&Open> {
        let store = Reopened::of(self.root.origin.as_ref().ok_or_else(|| {
            ForkedError::new_err(
                "a store in memory belongs to the parent of this forked process; open one in a directory",
            )
        })?);
        let mut open = store.open()?;
        if !self.name.is_empty() {
            let dropped = || MissingKeyError::new_err(format!("the namespace {:?} was dropped", self.name));
            open = open.namespace(&self.name, false)?.ok_or_else(dropped)?;
        }
        self.hold(Some(store));
        Ok(self.open.get().get_or_init(|| open))
    }

    fn hold(&self, store: Option<Arc<Reopened>>) {
        *self.root.reopened.get().lock().unwrap_or_else(PoisonError::into_inner) = store;
    }

    pub(crate) fn keyspace(&self) -> PyResult<&Arc<dyn Keyspace>> {
        Ok(self.store()?.keyspace())
    }

    pub(crate) fn store(&self) -> PyResult<&AsyncStore> {
        Ok(&self.open()?.store)
    }

    pub(crate) fn holders(&self) -> &Arc<Holders> {
        self.root.holders.get()
    }

    /// Fails if a write to `namespaces` would wait for ever for an exclusive transaction of this thread.
    pub(crate) fn wait_for_own_lock<'n>(
        &self,
        namespaces: impl IntoIterator<Item = &'n str>,
    ) -> PyResult<()> {
        wait(
            self.holders()
                .wait_for_own(CallStyle::Blocking, || namespaces.into_iter().map(str::to_owned).collect()),
        )
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        self.root.snapshots.get()
    }

    #[inline]
    pub(crate) fn place(&self) -> PyResult<&Place> {
        Ok(&self.open()?.place)
    }

    /// The directory, the addresses of the nodes, or the URL.
    pub(crate) fn describe(&self) -> String {
        match (self.open.get().get(), &self.root.origin) {
            (Some(open), _) => open.store.keyspace().place(),
            (None, Some(origin)) => origin.describe(),
            (None, None) => "of another process".to_owned(),
        }
    }

    /// The engine's store, if this process has a directory open already. This never waits.
    pub(crate) fn open_directory(&self) -> Option<&pentad_engine::Store> {
        if let Place::Directory(store) = &self.open.get().get()?.place { Some(store) } else { None }
    }

    /// Whether a commit runs to completion on the calling thread. Ctrl-C interrupts the wait for other
    /// commits.
    pub(crate) fn commits_blocking(&self) -> PyResult<bool> {
        Ok(matches!(self.place()?, Place::Directory(_)))
    }

    pub(crate) fn commit(&self, batch: Batch) -> PyResult<Outcome> {
        let may_wait_for_lock = !self.holders().is_empty();
        if may_wait_for_lock {
            self.wait_for_own_lock(batch.written_keys(&self.name).namespaces().map(|(name, _)| name))?;
        }
        self.explain(match self.commits_blocking()? && !may_wait_for_lock {
            true => commit_plain_blocking(&**self.keyspace()?, batch).map_err(of_keyspace),
            false => wait(commit_plain(&**self.keyspace()?, batch)),
        })
    }

    /// Names the remedy if a write failed because only the original handle may write.
    pub(crate) fn explain<T>(&self, written: PyResult<T>) -> PyResult<T> {
        written.map_err(|error| match self.root.origin.as_ref().and_then(Origin::write_refusal) {
            Some(remedy)
                if !self.is_original() && Python::attach(|py| error.is_instance_of::<ReadOnlyError>(py)) =>
            {
                NotSharedError::new_err(format!(
                    "this inherited or unpickled handle only reads, because {} belongs to the parent handle; \
                     {remedy}",
                    self.describe()
                ))
            }
            _ => error,
        })
    }

    /// A namespace, or `None` if it is missing and `create` is not set.
    pub(crate) fn namespace(&self, name: &str, create: bool) -> PyResult<Option<Self>> {
        let open = self.explain(self.open()?.namespace(name, create))?;
        Ok(open.map(|open| Self {
            root: Arc::clone(&self.root),
            name: name.to_owned(),
            open: PerProcess::with(open.into()),
        }))
    }

    /// The continuous backups that this process runs for the store.
    pub(crate) fn backups(&self) -> MutexGuard<'_, Vec<Arc<ContinuousBackup>>> {
        self.root.backups.get().lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn close(&self) -> PyResult<()> {
        // A namespace stays open as long as its store.
        if !self.name.is_empty() {
            return Ok(());
        }
        self.root.is_closed.store(true, Ordering::Relaxed);
        wakeups::waker(wakeups::ALL).wake();
        let backups = std::mem::take(&mut *self.backups());
        let mut stopped = Ok(());
        for backup in backups {
            let stop = move || {
                backup.stop().map_err(|error| error.context("the last round of the backup has failed"))
            };
            stopped = stopped.and(wait_on_thread(stop));
        }
        self.hold(None);
        let closed = self.root.origin.as_ref().map_or(Ok(()), reopened::close_idle).and(stopped);
        match self.open.get().get() {
            Some(open) if self.is_original() => {
                open.store.keyspace().close().map_err(of_keyspace).and(closed)
            }
            _ => closed,
        }
    }

    /// A number that the handles of one open store share, and the name of this namespace.
    pub(crate) fn lock_scope(&self) -> (usize, &str) {
        (Arc::as_ptr(&self.root).addr(), &self.name)
    }

    /// The name of the namespace; empty for the main keyspace.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn is_main(&self) -> bool {
        self.name.is_empty()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.root.is_closed.load(Ordering::Relaxed)
    }

    /// Whether the handle is neither inherited nor unpickled.
    fn is_original(&self) -> bool {
        *self.root.is_original.get()
    }
}
