//! The methods of `Store` that create, find and drop namespaces.
//!
//! The store gives each namespace a number, and records the name and the number in a registration. A handle
//! of a namespace is a [`Store`] that reads and writes the keyspace with that number.

use pentad_core::error::nested_namespace_text;

use super::store::Store;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::keyspace::Keyspace;
use crate::processes::request::Command;
use crate::write::batch::{Batch, StoreKeyspace};

/// The longest name, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// # Namespaces
impl Store {
    /// A handle of the namespace `name`, which is created if it does not exist. The handle belongs to the
    /// same store but has its own keys: puts and batches, reads, ranges, pages, counts, snapshots,
    /// transactions, watches and the batch log apply to these keys only. Everything else is common to the
    /// whole store: the sequence, the log and its retention, durability, compaction, verification and
    /// closing.
    ///
    /// [`Batch::in_namespace`] puts changes to several namespaces into one commit. A namespace costs a few
    /// hundred bytes, so there can be very many. Creating a namespace takes a commit without a sequence,
    /// which is as durable as any other.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let orders = store.namespace("orders")?;
    /// orders.put("17", "tea")?;
    /// assert_eq!((orders.get("17")?.as_deref(), store.get("17")?), (Some(&b"tea"[..]), None));
    /// let mut batch = pentad_engine::Batch::new();
    /// batch.delete("17").in_namespace(&store).put("done", "17");
    /// assert_eq!(orders.commit(batch)?.deleted, 1);
    /// assert_eq!(store.namespaces(), ["orders"]);
    /// assert!(store.drop_namespace("orders")?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] for an empty name, or one of more than 255 bytes. Also on the handle of a
    /// namespace, because namespaces do not nest; [`Store::own_keyspace`] leads back to the store.
    /// [`ErrorKind::LimitExceeded`] after 2^32 namespaces. As [`Store::commit`] if the namespace has to be
    /// created. [`ErrorKind::Damaged`] if it is unknown and the registration of some namespace is damaged:
    /// that could be the requested one, and its number must not be assigned again.
    pub fn namespace(&self, name: &str) -> Result<Self> {
        check_name(name)?;
        self.refuse_nesting(name)?;
        // Another caller may drop the namespace right after its creation, so the lookup can fail again.
        loop {
            if let Some(found) = self.find_namespace(name)? {
                return Ok(found);
            }
            self.writable()?.command(&Command::CreateNamespace(name.to_owned()))?;
        }
    }

    fn refuse_nesting(&self, name: &str) -> Result<()> {
        if self.keyspace().is_own() {
            return Ok(());
        }
        let outer = self.namespace_name().unwrap_or_default();
        Err(Error::new(ErrorKind::InvalidInput, nested_namespace_text(&outer, name)))
    }

    /// A handle of the namespace `name`, if it exists.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`]. [`ErrorKind::Damaged`] if the name is unknown and the registration of some
    /// namespace is damaged.
    pub fn find_namespace(&self, name: &str) -> Result<Option<Self>> {
        self.state().lifecycle.check_open()?;
        Ok(self.state().namespaces.find(name)?.map(|keyspace| self.in_keyspace(keyspace)))
    }

    /// The names of all namespaces, sorted. Names whose registration is damaged are missing;
    /// [`Stats::namespaces_fault`](crate::Stats::namespaces_fault) reports this.
    pub fn namespaces(&self) -> Vec<String> {
        self.state().namespaces.names()
    }

    /// The name of this handle's namespace; `None` for the store's own keyspace, and after the namespace was
    /// dropped.
    pub fn namespace_name(&self) -> Option<String> {
        self.state().namespaces.name_of(self.keyspace())
    }

    /// A handle of the store's own keyspace.
    #[must_use]
    pub fn own_keyspace(&self) -> Self {
        self.in_keyspace(Keyspace::OWN)
    }

    /// Identifies this handle's keyspace together with its store, so that a commit can refuse the namespace
    /// of another store.
    pub(crate) fn place(&self) -> StoreKeyspace {
        StoreKeyspace { incarnation: self.state().log.identity.incarnation, keyspace: self.keyspace() }
    }

    /// Whether both handles belong to the same open store and the same keyspace.
    pub fn same_keyspace(&self, other: &Self) -> bool {
        self.same_store(other) && self.keyspace() == other.keyspace()
    }

    /// Drops a namespace with all its keys, in one commit of constant cost, and returns whether it existed.
    /// Existing handles of the namespace then find nothing, and their writes and watches fail. Older views
    /// still see its keys. Compaction frees the space. A new namespace with the same name starts empty, and
    /// needs a new handle.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`]. [`ErrorKind::InvalidInput`] on the handle of a namespace.
    pub fn drop_namespace(&self, name: &str) -> Result<bool> {
        self.refuse_nesting(name)?;
        let mut batch = Batch::new();
        batch.drop_namespace(name);
        Ok(self.commit(batch)?.deleted > 0)
    }
}

/// Refuses a name that is empty or too long.
fn check_name(name: &str) -> Result<()> {
    if !name.is_empty() && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "the name of a namespace must have 1 to {NAME_BYTES_MAX} bytes, but {} has {}",
        escape_key(name.as_bytes()),
        name.len()
    );
    Err(Error::new(ErrorKind::InvalidInput, text))
}

impl Batch {
    /// Applies the following operations and conditions to the keyspace of `handle`: a
    /// [namespace](crate::Store::namespace) or the store's own keyspace. Operations before the first call
    /// belong to the keyspace of the handle that commits the batch.
    ///
    /// The commit fails with [`ErrorKind::InvalidInput`] if `handle` belongs
    /// to another store, and with [`ErrorKind::KeyNotFound`] if the namespace
    /// was dropped.
    pub fn in_namespace(&mut self, handle: &Store) -> &mut Self {
        self.contents.enter(handle.place());
        self
    }
}
