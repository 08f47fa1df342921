//! The size of a store, and its bound.

use std::sync::atomic::Ordering;

use super::store::Store;
use crate::error::Result;
use crate::options::SizeBound;
use crate::state::size::oldest::OldEntry;
use crate::state::size::status::SizeStatus;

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

    /// For the command: whether [`Store::size_bytes`] may include the entries of a deleted range. A checkpoint does
    /// not record their bytes, and only a writer sweeps them.
    #[doc(hidden)]
    pub fn size_includes_deleted(&self) -> bool {
        self.state().index.range_tombstones().iter().any(|range| !range.is_swept && range.bytes == 0)
    }

    /// For servers: the state at the last measurement; `None` without a bound. It never waits.
    #[doc(hidden)]
    pub fn size_status(&self) -> Option<SizeStatus> {
        self.state().size.status()
    }

    /// For the leader of replicas: it has refused a write that adds `bytes`.
    #[doc(hidden)]
    pub fn note_size_refusal(&self, bytes: u64) {
        self.state().size.note_refusal(bytes);
    }

    /// For the leader of replicas: it has evicted entries.
    #[doc(hidden)]
    pub fn note_eviction(&self, entries: u64) {
        self.state().size.evicted_entries.fetch_add(entries, Ordering::Relaxed);
    }

    /// For the leader of evicting replicas: whether the protected namespaces and `added` more bytes are within `limit`.
    #[doc(hidden)]
    pub fn protected_bytes_fit(&self, added: u64, limit: u64) -> Result<bool> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let fits = store.state.protected_bytes_fit(added, limit);
        store.state.lifecycle.check_open().map(|()| fits)
    }

    /// The same without a wait. It is false in doubt.
    #[doc(hidden)]
    pub fn protected_bytes_surely_fit(&self, added: u64, limit: u64) -> bool {
        self.state().size.protected.surely_fit(added, limit)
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
