//! The stores that this process has opened for inherited and unpickled handles.
//!
//! A pool unpickles a handle for each task and drops it afterwards. So handles of one origin share an open
//! store, and the store stays open after their drop.
//!
//! Invariant: only threads that are not attached to the interpreter call this module.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use pyo3::PyResult;

use crate::errors::of_keyspace;
use crate::handle::Open;
use crate::origin::Origin;
use crate::process::fork::PerProcess;

/// How many stores stay open without a handle.
const IDLE_MAX: usize = 16;

/// A store in the cache. Each handle that uses the store holds a reference.
pub(crate) struct Reopened {
    origin: Origin,
    open: OnceLock<Open>,
    opening: Mutex<()>,
}

/// The cache, with the most recently used store last.
fn cache() -> MutexGuard<'static, Vec<Arc<Reopened>>> {
    static CACHE: PerProcess<Mutex<Vec<Arc<Reopened>>>> = PerProcess::new();
    CACHE.get().lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_idle(store: &Arc<Reopened>) -> bool {
    Arc::strong_count(store) == 1
}

impl Reopened {
    /// Finds or adds the entry for `origin`.
    pub(crate) fn of(origin: &Origin) -> Arc<Self> {
        let mut cache = cache();
        let store = match cache.iter().position(|store| store.origin == *origin) {
            Some(index) => cache.remove(index),
            None => Arc::new(Self { origin: origin.clone(), open: OnceLock::new(), opening: Mutex::new(()) }),
        };
        cache.push(Arc::clone(&store));
        let excess = cache.iter().filter(|store| is_idle(store)).count().saturating_sub(IDLE_MAX);
        let evicted = Vec::from_iter(cache.extract_if(.., |store| is_idle(store)).take(excess));
        // The drop of a store may wait for the disk.
        drop(cache);
        drop(evicted);
        store
    }

    /// Opens the store once. After a failure the next call tries again.
    pub(crate) fn open(&self) -> PyResult<Open> {
        let _opening = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        let open = self.open.get().cloned().map_or_else(|| self.origin.open(), Ok)?;
        Ok(self.open.get_or_init(|| open).clone())
    }
}

/// Closes the store of `origin`, unless a handle uses it.
pub(crate) fn close_idle(origin: &Origin) -> PyResult<()> {
    close(|store| store.origin == *origin && is_idle(store))
}

/// Closes the stores that `filter` selects.
pub(crate) fn close(filter: impl FnMut(&mut Arc<Reopened>) -> bool) -> PyResult<()> {
    let stores = Vec::from_iter(cache().extract_if(.., filter));
    let results =
        stores.iter().filter_map(|store| store.open.get()).map(|open| open.store.keyspace().close());
    results.fold(Ok(()), Result::and).map_err(of_keyspace)
}
