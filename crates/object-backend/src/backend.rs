//! `ObjectBackend`: a store on object storage behind Pentad's five interfaces.
//!
//! `pentad-keyspace` implements the five traits over any keyspace. So the backend holds two keyspaces of its
//! store, which differ in how fresh their reads are, and each trait forwards to one of them.
//!
//! Invariant: no inherent method has the name of a trait method, because it would shadow the trait method.

use std::sync::Arc;

use pentad_keyspace::{Interfaces, Keyspace};

use crate::error::Result;
use crate::keyspace::{Bucket, Reads};
use crate::options::ObjectOptions;
use crate::store::Store;

/// A store on object storage, behind all five interfaces.
///
/// Clones share the store, also between threads. [`ObjectBackend::close`] closes it and reports errors.
/// Otherwise it closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct ObjectBackend {
    pub(crate) store: Store,
    /// Serves `ClientApi`. Before a linearizable read, a reader of the store catches up with the object
    /// store.
    pub(crate) as_requested: Interfaces,
    /// Serves the other four traits. Reads use the state that the store has, and never catch up.
    pub(crate) eventual: Interfaces,
}

impl ObjectBackend {
    pub(crate) fn new(store: Store) -> Self {
        let interfaces = |reads| Interfaces(Arc::new(Bucket::new(store.clone(), reads)));
        Self { as_requested: interfaces(Reads::AsRequested), eventual: interfaces(Reads::Eventual), store }
    }

    /// Opens the store at `url` with default options, as its only writer: `s3://bucket/prefix`,
    /// `file:///directory` or `memory:///`. Creates a missing store.
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open`].
    pub fn open(url: impl AsRef<str>) -> Result<Self> {
        Self::options().open(url)
    }

    /// Opens the store at `url` for reading, beside its writer.
    ///
    /// # Errors
    ///
    /// The errors of [`ObjectOptions::open_reader`].
    pub fn open_reader(url: impl AsRef<str>) -> Result<Self> {
        Self::options().open_reader(url)
    }

    /// Options to open a store with.
    pub fn options() -> ObjectOptions {
        ObjectOptions::new()
    }

    /// The maintenance of the store: compaction, pruning, and the build of the indexes.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The store behind the trait that all backends implement. It keeps the store open, like a clone.
    ///
    /// A bucket keeps no older states and has no estimates; its capabilities say so.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        Arc::clone(&self.as_requested.0)
    }

    /// Closes the store; see [`Store::close`].
    ///
    /// # Errors
    ///
    /// The errors of [`Store::close`].
    pub fn close(&self) -> Result<()> {
        self.store.close()
    }
}
