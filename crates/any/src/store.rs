//! `Store` and `AsyncStore`: the handles of a store in any place (a directory, a cluster or a bucket).
//!
//! An `AsyncStore` wraps a `Keyspace`, the trait that each place implements. A `Store` wraps an `AsyncStore`,
//! and blocks on its futures. This file has the two types and their conversions. The child modules add the
//! reads, the writes, the namespaces and the maintenance.
//!
//! `Database` implements the five traits.
//!
//! Invariant: neither handle implements one of the five traits, so no import changes the meaning of a call.

mod maintenance;
mod namespaces;
mod reads;
mod writes;

use std::sync::Arc;

use pentad_core::turns::CallStyle;
use pentad_keyspace::expiries::Snapshots;
use pentad_keyspace::{Capabilities, Interfaces, Keyspace};

pub use self::maintenance::Stats;
#[cfg(all(feature = "cluster", feature = "directory"))]
pub(crate) use self::maintenance::address_of;
use crate::Database;
use crate::backup::Origin;
use crate::transaction::Holders;
use crate::watch::OpenWatches;

/// A store in any place, or one of its namespaces. Its methods block, and its reads are linearizable. Clones
/// share the store, also between threads. [`AsyncStore`] has the same methods for asynchronous code.
///
/// ```
/// let store = pentad_any::Store::in_memory()?; // or `Store::open("data.pentad")`
/// store.put("user:1", "Ada")?;
/// assert_eq!(store.get("user:1")?.as_deref(), Some(&b"Ada"[..]));
/// # Ok::<(), pentad_any::Error>(())
/// ```
///
/// Ranges, prefixes, counts and range deletes leave out the rows of typed tables; see `docs/guide/tables.md`.
///
/// # Errors
///
/// Every method returns the errors of its backend. A write that fails has changed nothing, unless
/// [`Error::is_outcome_unknown`](crate::Error::is_outcome_unknown) says otherwise.
#[derive(Clone, Debug)]
pub struct Store(pub(crate) AsyncStore);

/// [`Store`] for asynchronous code. Its futures are `Send`, and need no particular runtime.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path().join("data.pentad");
/// let store = pentad_any::AsyncStore::open(&path).await?;
/// store.put("user:1", "Ada").await?;
/// assert!(store.contains_key("user:1").await?);
/// store.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// No call waits for a sync or for the network on your thread. A directory and an embedded node read from a
/// memory map on your thread, so a read may wait for a page of the disk. If other processes write the
/// directory, a read first catches up with them.
///
/// Dropping the last handle of a directory or a bucket closes it, and that blocks. Snapshots, ranges and
/// transactions count as handles, so await [`AsyncStore::close`] first.
///
/// # Cancellation
///
/// | you drop | effect |
/// | --- | --- |
/// | a read | none |
/// | the `next` of a range, a cursor or a watch | none; the next call gets the item |
/// | a write or a commit | It may still take effect, even after your next write, but never in part. |
/// | `transact` | Nothing is written, unless its commit has already begun. |
/// | a writer, or its value before the commit | The value is discarded. |
/// | `open` | The store opens and closes. The next open of the same address waits for that. |
/// | `backup`, `restore`, `compact`, `verify`, `close` | The work goes on to its end. |
///
/// # Expiries in a watch
///
/// To continue a snapshot with a watch, take both from the same store or its clones, and keep the snapshot
/// until the watch has begun. The watch then copies the deadlines of its keys into memory, and also reports
/// keys that expired in between. Those events come after the missed commits. Ignore an expiry of a key that
/// you have not listed.
///
/// Without a snapshot, a watch misses the keys that expire before it begins or while it reconnects, because
/// expiries are not in the log.
///
/// # Time on your thread
///
/// Streams yield to other tasks now and then. Single reads do not, and these take longer:
///
/// - `count` and `page` visit their rows.
/// - A watch from an old commit reads the log up to its next event.
/// - If other processes (`docs/guide/processes.md`) write the directory, a read first catches up with them.
///   After a compaction or a takeover, that can take as long as an open.
///
/// # A namespace that is dropped and created again
///
/// | object | behaviour |
/// | --- | --- |
/// | an older snapshot or range | Keeps the old keys. In a cluster it fails if its node is lost. |
/// | `at` an older commit, in the new namespace | Fails. |
/// | an open watch | Reports the commits before the drop, and fails. It can miss a drop while it moves between the servers of a bucket. |
/// | a new watch from an older commit | Fails, and names the commit of the drop. A bucket keeps no names of dropped namespaces, and reports only the new one. |
/// | an old handle of a cluster | Follows the name to the new namespace. |
/// | an old handle of a directory or a bucket | Fails. The engine's `Store` and `LocalBackend` find nothing, and refuse writes. |
#[derive(Clone, Debug)]
pub struct AsyncStore {
    /// The keyspace, in a wrapper that implements the five traits for a `Database`.
    pub(crate) interfaces: Interfaces,
    /// The keyspace of `interfaces` as its concrete type, if it is a directory. This shortens gets and puts.
    #[cfg(feature = "directory")]
    pub(crate) directory: Option<Arc<pentad_local_backend::Directory>>,
    /// How the store was opened. Backups, `compact` and `verify` depend on that.
    pub(crate) origin: Origin,
    pub(crate) shared: Arc<Shared>,
    /// Set in a handle from `open_namespace`: the watches of that handle and its clones, which its `close`
    /// ends. `None` if `close` closes the whole store.
    own_watches: Option<Arc<OpenWatches>>,
    /// `Blocking` if a [`Store`] wraps this handle. Its commits then run on the calling thread, which saves two
    /// wakeups.
    pub(crate) call_style: CallStyle,
}

/// The state of all clones and namespaces of a handle. It does not keep the store open.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The open snapshots, so that a new watch can find the snapshot that it continues.
    pub(crate) snapshots: Snapshots,
    /// The open exclusive transactions, so that a write does not wait for ever for its caller's own lock.
    pub(crate) holders: Arc<Holders>,
    /// All open watches, which end when the store closes.
    watches: OpenWatches,
    /// The cached checks of the key types of tables.
    #[cfg(feature = "tables")]
    pub(crate) catalog: Arc<crate::table::Catalog>,
    /// The state of the increments of rows.
    #[cfg(feature = "tables")]
    pub(crate) counters: crate::table::Counters,
    /// The longest key, if this crate has opened a directory or a bucket, whose options set that limit.
    #[cfg(feature = "tables")]
    pub(crate) key_bytes_max: Option<usize>,
}

/// The directory behind `keyspace`, if it is one. Hot paths call the directory directly, because a call
/// through the trait allocates its future.
#[cfg(feature = "directory")]
#[inline]
pub(crate) fn directory(keyspace: &dyn Keyspace) -> Option<&pentad_local_backend::Directory> {
    keyspace.implementation()?.downcast_ref()
}

impl AsyncStore {
    /// Wraps a keyspace, for example that of a `Node` in this process.
    pub fn new(keyspace: Arc<dyn Keyspace>) -> Self {
        Self {
            #[cfg(feature = "directory")]
            directory: directory(&*keyspace).cloned().map(Arc::new),
            interfaces: Interfaces(keyspace),
            origin: Origin::Keyspace,
            shared: Arc::default(),
            own_watches: None,
            call_style: CallStyle::Async,
        }
    }

    /// Wraps a directory or a bucket that was opened for this handle.
    #[cfg(any(feature = "directory", feature = "object"))]
    pub(crate) fn opened(keyspace: Arc<dyn Keyspace>, writers: crate::watch::Writers) -> Self {
        let shared = Shared {
            watches: OpenWatches::new(writers),
            #[cfg(feature = "tables")]
            key_bytes_max: Some(keyspace.capabilities().key_bytes_max),
            ..Shared::default()
        };
        Self { shared: Arc::new(shared), ..Self::new(keyspace) }
    }

    /// This store with methods that block.
    pub fn to_blocking(&self) -> Store {
        Store(Self { call_style: CallStyle::Blocking, ..self.clone() })
    }

    /// This store behind the five traits.
    pub fn traits(&self) -> Database {
        Database::of(self.to_blocking())
    }

    /// The trait below this handle, which every place implements.
    #[inline]
    pub fn keyspace(&self) -> &Arc<dyn Keyspace> {
        &self.interfaces.0
    }

    /// The limits of the backend.
    pub fn capabilities(&self) -> Capabilities {
        self.keyspace().capabilities()
    }
}

impl Store {
    /// The asynchronous form, which the methods from `with_blocking!` call.
    #[inline]
    pub(crate) fn inner(&self) -> &AsyncStore {
        &self.0
    }

    /// Wraps a keyspace, for example that of a `Node` in this process.
    pub fn new(keyspace: Arc<dyn Keyspace>) -> Self {
        AsyncStore::new(keyspace).to_blocking()
    }

    /// This store for asynchronous code.
    pub fn to_async(&self) -> AsyncStore {
        AsyncStore { call_style: CallStyle::Async, ..self.0.clone() }
    }

    /// This store behind the five traits.
    pub fn traits(&self) -> Database {
        self.0.traits()
    }

    /// The trait below this handle, which every place implements.
    pub fn keyspace(&self) -> &Arc<dyn Keyspace> {
        self.0.keyspace()
    }

    /// The limits of the backend.
    pub fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }
}
