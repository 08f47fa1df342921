//! `Database`: implements the five traits, and dereferences to the methods of a store.
//!
//! The type `Interfaces` implements the five traits once, for any keyspace. The macro at the end of this file
//! forwards each trait method to `Database::interfaces`.
//!
//! Invariant: no inherent method has the name of a trait method, because it would shadow it.

mod beside_lock;

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use pentad_keyspace::{Interfaces, Keyspace};

use self::beside_lock::BesideLock;
use crate::store::Store;

/// A store behind the five traits, from [`Store::traits`]. Clones share it, also between threads.
///
/// It dereferences to [`Store`]. Where a trait in scope has a method of the same
/// name, such as `get`, the trait's method wins; [`Database::store`] then reaches the other one.
///
/// `copy` and `transfer` of `AsyncDataStoreWriter` work between any two databases:
///
/// ```no_run
/// use pentad_any::AsyncDataStoreWriter as _;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let (here, there) = (pentad_any::open("data.pentad")?, pentad_any::open("pentad://a:7420,b:7420")?);
/// here.transfer(b"video:1", &there).await?;
/// # Ok(())
/// # }
/// ```
///
/// # From a store
///
/// `store.traits()` is a `Database`, with the five traits, on the same keys. `Store` itself implements none,
/// so an import never changes the meaning of `store.get`.
///
/// ```
/// use pentad_any::StoreEngine;
/// let store = pentad_any::Store::in_memory()?;
/// store.traits().put_batch(&[("salt".into(), "fine".into())])?;
/// assert_eq!(store.get("salt")?.expect("it was just written"), "fine");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Database(
    Store,
    /// The traits on top of a `BesideLock`. The first call during an exclusive transaction creates them.
    OnceLock<Interfaces>,
);

impl Database {
    /// Wraps a keyspace, for example that of a `Node` in this process.
    pub fn new(keyspace: Arc<dyn Keyspace>) -> Self {
        Self::of(Store::new(keyspace))
    }

    pub(crate) fn of(store: Store) -> Self {
        Self(store, OnceLock::new())
    }

    /// This store without the traits.
    pub fn store(&self) -> &Store {
        &self.0
    }

    /// Converts the database into its store, which has none of the traits.
    pub fn into_store(self) -> Store {
        self.0
    }

    /// The implementation of the traits. It normally commits directly to the keyspace. While the store has an
    /// exclusive transaction (`begin_write`), it commits through [`BesideLock`], so that the holder of the
    /// lock does not wait for itself for ever.
    fn interfaces(&self) -> &Interfaces {
        let Self(store, beside_lock) = self;
        let inner = store.inner();
        // `holders` lists the open exclusive transactions.
        if inner.shared.holders.is_empty() {
            return &inner.interfaces;
        }
        beside_lock.get_or_init(|| Interfaces(Arc::new(BesideLock(store.to_async()))))
    }
}

impl Deref for Database {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.0
    }
}

pentad_keyspace::forward!(AsyncDataStoreReader, AsyncDataStoreWriter, StoreEngine, KvBackend, ClientApi for Database);
