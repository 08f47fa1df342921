//! `LocalBackend`: a store of the engine behind Pentad's five interfaces.
//!
//! The *five interfaces* are the traits `AsyncDataStoreReader`, `AsyncDataStoreWriter`, `StoreEngine`,
//! `KvBackend` and `ClientApi`. Each is implemented in a file of its own. This file opens and closes the
//! backend, and has the helpers that those implementations share.
//!
//! Invariant: no inherent method has the name of a trait method, because the inherent method would win in
//! every call. Features beyond the traits are left to [`Store`].

use std::path::Path;
use std::sync::Arc;

use pentad_engine::{CommitFuture, Result, Store};
use pentad_keyspace::{Bytes, Keyspace};

use crate::keyspace::Directory;
use crate::options::{Limits, LocalOptions};

/// A batch copies values of up to this length, because that is faster than cloning their `Bytes`.
pub(crate) const COPIED_BYTES_MAX: usize = 512;

/// A store on this machine, behind all five interfaces.
///
/// Clones share the store and can be used from any thread. [`LocalBackend::close`] closes it; so does
/// dropping the last clone, but that cannot report an error.
#[derive(Clone, Debug)]
pub struct LocalBackend {
    pub(crate) store: Store,
    /// The limits that the interfaces check before they call the engine.
    pub(crate) limits: Limits,
}

impl LocalBackend {
    /// Opens the store in the directory `path` with default options. Creates it if it does not exist.
    ///
    /// Blocks while the store recovers.
    ///
    /// # Errors
    ///
    /// The errors of [`Options::open`](pentad_engine::Options::open).
    pub fn open(path: impl AsRef<Path>) -> Result<Self> {
        Self::options().open(path)
    }

    /// Creates a store in memory, for tests and caches. Its contents are gone when it is closed. See
    /// [`Store::in_memory`].
    ///
    /// # Errors
    ///
    /// The errors of [`Options::open_in_memory`](pentad_engine::Options::open_in_memory).
    pub fn in_memory() -> Result<Self> {
        Self::options().open_in_memory()
    }

    /// Options for opening a store.
    pub fn options() -> LocalOptions {
        LocalOptions::new()
    }

    /// Provides the five interfaces for an open store, or for one of its namespaces.
    ///
    /// The backend does not learn the limits with which `store` was opened. If they are lower than the
    /// defaults, `KvBackend` reports a key or value that exceeds them as `Storage`, with the engine's
    /// message. Open the store through [`LocalOptions`] to get `InvalidKey` and `ValueTooLarge` instead.
    pub fn from_store(store: Store) -> Self {
        Self { store, limits: Limits::default() }
    }

    /// The five interfaces for a namespace of the store, which is created if it does not exist. The namespace
    /// has its own keys. It shares everything else with the store: the sequence, the log and its retention,
    /// durability, and closing. To drop it, call [`Store::drop_namespace`] on [`LocalBackend::store`].
    ///
    /// The limits of this backend apply to the namespace too, and the limit on the number of keys counts its
    /// keys alone. With that limit, each write through `KvBackend` takes time in proportion to the number of
    /// keys; so do `len` and `is_empty`.
    ///
    /// ```
    /// use pentad_local_backend::{LocalBackend, StoreEngine};
    /// # let dir = tempfile::tempdir()?;
    /// # let backend = LocalBackend::open(dir.path())?;
    /// let orders = backend.namespace("orders")?;
    /// orders.put_batch(&[("17".into(), "tea".into())])?;
    /// assert_eq!(StoreEngine::get(&orders, b"17")?.as_deref(), Some(&b"tea"[..]));
    /// assert_eq!(StoreEngine::get(&backend, b"17")?, None);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of [`Store::namespace`].
    pub fn namespace(&self, name: &str) -> Result<Self> {
        Ok(Self { store: self.store.namespace(name)?, limits: self.limits })
    }

    /// The engine's own interface to the same keys: snapshots, ranges, conditional batches, statistics,
    /// compaction and verification.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The store as a [`Keyspace`], for code that runs on every backend.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        Arc::new(self.directory())
    }

    /// The concrete keyspace behind [`LocalBackend::keyspace`].
    pub(crate) fn directory(&self) -> Directory {
        Directory::with_limits(self.store.clone(), self.limits)
    }

    /// Finishes the running commits, syncs, and releases the lock on the directory.
    ///
    /// Every later call through any clone fails, except another `close`. Handles and `Bytes` that were read
    /// stay valid. Blocks for the disk, so do not call it from an asynchronous task.
    ///
    /// # Errors
    ///
    /// When the end of the log could not be synced. A power cut may then lose commits at
    /// [`Durability::Os`](pentad_engine::Durability::Os), but none at `Disk`.
    pub fn close(&self) -> Result<()> {
        self.store.close()
    }

    /// Lets `fill` add operations to an empty batch, and submits the batch without blocking. The batch may
    /// have at most `BATCH_OPERATIONS_MAX` operations, which is less than the engine itself allows.
    pub(crate) fn commit(&self, fill: impl FnOnce(&mut pentad_engine::Batch)) -> CommitFuture {
        self.store.submit_with(|batch| fill(batch.limit_operations()))
    }
}

/// Adds a put for each pair. The batch copies the values if all of them are short, and otherwise shares them.
pub(crate) fn put_pairs(batch: &mut pentad_engine::Batch, pairs: &[(Bytes, Bytes)]) {
    if pairs.iter().all(|(_, value)| value.len() <= COPIED_BYTES_MAX) {
        batch.put_all(pairs);
    } else {
        for (key, value) in pairs {
            // A clone of `Bytes` shares the caller's buffer, and only until the commit has finished.
            batch.put(key, value.clone());
        }
    }
}
