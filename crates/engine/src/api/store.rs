//! The handle of a store.
//!
//! Invariant: the drop of the last clone closes the store and joins its threads.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::Keyspace;
use crate::maintenance::threads::Threads;
use crate::numbers::Sequence;
use crate::read::snapshot::PinnedView;
use crate::state::store_state::Core;

/// An open store, or one of its [namespaces](Store::namespace).
///
/// Clones share the store and can be used from any thread. [`Store::close`] closes it; so does dropping the
/// last clone, but that cannot report an error. Values borrow from the memory maps of the store and outlive
/// it.
#[derive(Clone)]
pub struct Store {
    pub(crate) handle: Arc<Handle>,
    /// The keyspace that the handle reads and writes.
    pub(crate) keyspace: Keyspace,
    /// Whether the handle refuses to write; see [`Store::read_only_handle`].
    pub(crate) reads_only: bool,
}

/// Closes the store when its last clone is dropped.
pub(crate) struct Handle {
    core: Arc<Core>,
    threads: Threads,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.core.process.is_current() {
            // A caller who needs the error calls `close`. If closing fails here, recovery repairs it at the next
            // open.
            drop(self.close());
        } else {
            // The files and threads belong to the parent of this process.
            std::mem::forget((Arc::clone(&self.core), std::mem::take(&mut self.threads)));
        }
    }
}

impl Handle {
    pub(super) fn close(&self) -> Result<()> {
        self.core.check_process()?;
        let result = self.core.close();
        self.threads.join();
        self.core.release_files();
        result
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("path", &self.path())
            .field("sequence", &self.sequence())
            .finish_non_exhaustive()
    }
}

impl Store {
    pub(crate) fn new(core: Core) -> Result<Self> {
        let core = Arc::new(core);
        let threads = Threads::start(&core)?;
        Ok(Self { handle: Arc::new(Handle { core, threads }), keyspace: Keyspace::OWN, reads_only: false })
    }

    /// A handle of this keyspace of the same store.
    pub(crate) fn in_keyspace(&self, keyspace: Keyspace) -> Self {
        Self { keyspace, ..self.clone() }
    }

    #[inline]
    pub(crate) fn keyspace(&self) -> Keyspace {
        self.keyspace
    }

    /// The current view of the keyspace, pinned.
    pub(crate) fn pinned(&self) -> PinnedView {
        PinnedView::now(self.core(), self.keyspace)
    }

    /// Starts the thread that wakes waiting watches, unless it runs already or the store runs without
    /// threads.
    pub(crate) fn serve_watches(&self) -> Result<()> {
        self.handle.threads.serve_watches(self.core())
    }

    #[inline]
    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }

    /// The path of the store's directory at the time of the open.
    pub fn path(&self) -> &Path {
        &self.core().dir
    }

    /// Whether the store is open for reading only, or this [handle](Store::read_only_handle) does not write.
    pub fn is_read_only(&self) -> bool {
        self.core().read_only || self.reads_only
    }

    /// Whether both handles belong to the same open store, whatever their keyspaces.
    pub fn same_store(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.handle, &other.handle)
    }

    /// The sequence of the last visible commit; 0 in an empty store.
    pub fn sequence(&self) -> Sequence {
        self.core().published.sequence()
    }

    /// The shared state of all handles, if this handle may write.
    pub(crate) fn writable(&self) -> Result<&Core> {
        if self.reads_only {
            let text = format!("this handle of {} is for reading only", self.path().display());
            return Err(Error::new(ErrorKind::ReadOnly, text));
        }
        Ok(self.core())
    }
}
