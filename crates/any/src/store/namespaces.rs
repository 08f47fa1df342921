//! Opens the namespaces of a store, and closes a store or a namespace.
//!
//! A namespace is a separate set of keys in the same store. Its handle has its own list of watches.
//!
//! Invariant: closing the handle of a namespace ends only its own watches, and affects no other open handle.

use std::sync::Arc;

use pentad_core::error::nested_namespace_text;
use pentad_keyspace::{Consistency, Error, ErrorKind, Interfaces, Keyspace, Result, wait};

use super::{AsyncStore, Store};
use crate::blocking::unblock;

impl AsyncStore {
    /// The namespace `name`, of 1 to 255 bytes; see [`Store::open_namespace`]. Creates it if it does not
    /// exist, possibly also after you have dropped the future.
    pub async fn open_namespace(&self, name: &str) -> Result<Self> {
        self.refuse_nesting(name)?;
        if name.is_empty() {
            let text = "the name of a namespace must have 1 to 255 bytes, but \"\" has 0";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let keyspace = self.keyspace().open_namespace(name).await?;
        self.forget_tables(name);
        Ok(self.with_keyspace(keyspace))
    }

    /// The namespace `name`, if it exists; see [`Store::open_namespace`]. Dropping the future has no effect.
    pub async fn open_existing_namespace(&self, name: &str) -> Result<Option<Self>> {
        self.refuse_nesting(name)?;
        let found = self.keyspace().find_namespace(name, Consistency::Linearizable).await?;
        self.forget_tables(name);
        // The empty name reaches the main keyspace, which is no namespace.
        if name.is_empty() {
            return Ok(None);
        }
        Ok(found.map(|keyspace| self.with_keyspace(keyspace)))
    }

    /// For the front ends: fails if this handle is a namespace. Names are flat, so two tenants that open `name`
    /// within their own namespaces would share its keys.
    #[doc(hidden)]
    pub fn refuse_nesting(&self, name: &str) -> Result<()> {
        match self.keyspace().name() {
            "" => Ok(()),
            outer => Err(Error::new(ErrorKind::InvalidInput, nested_namespace_text(outer, name))),
        }
    }

    /// Makes the next put to each table of the namespace `name` read its definition again. Another handle may
    /// have dropped the namespace, and with it the definitions.
    #[cfg_attr(not(feature = "tables"), expect(unused_variables, reason = "only tables have definitions"))]
    fn forget_tables(&self, name: &str) {
        #[cfg(feature = "tables")]
        self.shared.catalog.forget_puts(name);
    }

    /// A clone of this handle for `keyspace`, which belongs to the same store.
    fn with_keyspace(&self, keyspace: Arc<dyn Keyspace>) -> Self {
        Self {
            #[cfg(feature = "directory")]
            directory: super::directory(&*keyspace).cloned().map(Arc::new),
            interfaces: Interfaces(keyspace),
            own_watches: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// [`Store::close`] on another thread. Dropping the future does not stop that thread.
    pub async fn close(&self) -> Result<()> {
        if let Some(own_watches) = &self.own_watches {
            own_watches.close_alone();
            return Ok(());
        }
        let store = self.to_blocking();
        unblock(move || store.close()).await
    }
}

impl Store {
    /// The namespace `name`, of 1 to 255 bytes: a separate set of keys in the same store. Creates it if it
    /// does not exist.
    ///
    /// Namespaces do not nest, so on a namespace the call fails with [`ErrorKind::InvalidInput`]. Call it on the
    /// store, with a name such as `ada/orders`.
    ///
    /// ```
    /// let store = pentad_any::Store::in_memory()?;
    /// let archive = store.open_namespace("archive")?;
    /// archive.put("tea", "green")?;
    /// assert!(store.get("tea")?.is_none()); // each namespace has its own keys
    ///
    /// archive.close()?; // the store stays open
    /// assert_eq!(store.namespaces()?, ["archive"]);
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    pub fn open_namespace(&self, name: &str) -> Result<Self> {
        Ok(Self(wait(self.0.open_namespace(name))?))
    }

    /// The namespace `name`, if it exists; see [`Store::open_namespace`].
    pub fn open_existing_namespace(&self, name: &str) -> Result<Option<Self>> {
        Ok(wait(self.0.open_existing_namespace(name))?.map(Self))
    }

    /// Closes a directory or a bucket for all clones and namespaces, and reports errors. Without this call,
    /// the store closes with its last clone, snapshot, range or transaction.
    ///
    /// In every place, the open watches end with [`ErrorKind::Closed`]. A server keeps running, and its
    /// client can still make calls.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// let clone = store.clone();
    /// store.close()?;
    /// assert_eq!(clone.put("tea", "green").unwrap_err().kind(), pentad_any::ErrorKind::Closed);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # A namespace
    ///
    /// On a handle from [`Store::open_namespace`], the call ends only the watches of that handle and of its
    /// clones. The store stays open, and the handle can still make calls. To close the store, close the handle
    /// that opened it, or drop all of its handles.
    pub fn close(&self) -> Result<()> {
        if let Some(own_watches) = &self.0.own_watches {
            own_watches.close_alone();
            return Ok(());
        }
        self.0.shared.watches.close();
        self.keyspace().close()
    }
}
