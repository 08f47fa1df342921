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

    /// The size that a [`SizeBound`] limits: the keys and values of the live entries in all namespaces, without
    /// compression, and 12 bytes for each entry. Waits for a running commit.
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

    /// For the command: the bytes of the live entries on the disk. `None` if only a sample can tell, because the count
    /// still includes a deleted range or a dropped namespace.
    #[doc(hidden)]
    pub fn live_disk_bytes(&self) -> Option<u64> {
        let state = self.state();
        if state.index.range_tombstones().iter().any(|range| !range.is_swept && range.bytes == 0)
            || !state.namespaces.unswept(state.published.sequence()).is_empty()
        {
            return None;
        }
        state.note_expiries();
        Some(state.live_bytes().saturating_sub(state.index.held_bytes()) + state.stream_bytes(|_| true))
    }

    /// For the command: the evictions since the open. `None` while another process leads the store, and so evicts.
    #[doc(hidden)]
    pub fn own_evictions(&self) -> Option<u64> {
        let state = self.state();
        if state.lifecycle.is_read_only() {
            return None;
        }
        Some(state.size.evicted_entries.load(Ordering::Relaxed))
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

    /// For the leader of evicting replicas: the size of the protected namespaces.
    #[doc(hidden)]
    pub fn protected_bytes(&self) -> u64 {
        self.state().protected_bytes()
    }

    /// For the leader of replicas: the entries to evict next, up to `bytes` or as many as suit one commit.
    #[doc(hidden)]
    pub fn oldest_entries(&self, bytes: u64) -> Result<Vec<OldEntry>> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let entries = store.state.oldest_entries(bytes, |_| false);
        store.state.lifecycle.check_open().map(|()| entries)
    }

    /// For `pentad-cluster-backend`: whether the keys with a lease leave `bytes` to evict.
    #[doc(hidden)]
    pub fn leases_leave(&self, bytes: u64) -> Result<bool> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let has_enough = store.state.leases_leave(bytes, |_| false);
        store.state.lifecycle.check_open().map(|()| has_enough)
    }
}
