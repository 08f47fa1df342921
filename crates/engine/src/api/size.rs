//! The size of a store, and its bound.

use super::store::Store;
use crate::error::Result;
use crate::options::SizeBound;
use crate::state::size::oldest::OldEntry;

/// # The size
impl Store {
    /// The bound of the options, or else the recorded one; `None` if the store has none.
    pub fn size_bound(&self) -> Option<SizeBound> {
        self.state().size.bound
    }

    /// The size that a [`SizeBound`] limits: the bytes of the live entries in all namespaces, with their headers and
    /// streams. Waits for a running commit.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    pub fn size_bytes(&self) -> Result<u64> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let bytes = store.state.size_bytes();
        store.state.lifecycle.check_open().map(|()| bytes)
    }

    /// For the leader of replicas: the entries to evict next, up to `bytes` or as many as suit one commit.
    #[doc(hidden)]
    pub fn oldest_entries(&self, bytes: u64) -> Result<Vec<OldEntry>> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let entries = store.state.oldest_entries(bytes, |_| false);
        store.state.lifecycle.check_open().map(|()| entries)
    }
}
