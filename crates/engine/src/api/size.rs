//! The methods of `Store` that report its size and its size bound.
//!
//! At its size bound, a store either refuses writes, or evicts: it deletes its oldest entries, except those
//! in protected namespaces and those with a lease.
//!
//! A single store does that by itself. In a cluster the leader decides for all replicas. It uses the hidden
//! methods of this file to choose the entries, and to keep the statistics of its store up to date.

use std::sync::atomic::Ordering;

use pentad_core::reports::SizeReport;

use super::store::Store;
use crate::error::Result;
use crate::options::SizeBound;
use crate::state::size::oldest::OldEntry;

/// # The size
impl Store {
    /// The size bound that the options of this open have set, or else the bound that the store has recorded;
    /// `None` if the store has no bound.
    pub fn size_bound(&self) -> Option<SizeBound> {
        self.state().size.bound
    }

    /// The size that a [`SizeBound`] limits: the keys and values of the live entries in all namespaces,
    /// without compression, and 12 bytes for each entry. Waits for a running commit.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    pub fn size_bytes(&self) -> Result<u64> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let bytes = store.state.size_bytes();
        store.state.lifecycle.check_open()?;
        Ok(bytes)
    }

    /// For the `pentad` command: the bytes of the live entries on the disk.
    ///
    /// Returns `None` while the store's running total still includes a deleted range or a dropped namespace.
    /// The caller must then estimate the size from a sample.
    #[doc(hidden)]
    pub fn live_disk_bytes(&self) -> Option<u64> {
        let state = self.state();
        // A sweep removes the keys of a deleted range or a dropped namespace from the index. Until then, only
        // a range whose size was measured has been subtracted from the total.
        let has_unmeasured_range =
            state.index.range_tombstones().iter().any(|range| !range.is_swept && range.bytes == 0);
        if has_unmeasured_range || !state.namespaces.unswept(state.published.sequence()).is_empty() {
            return None;
        }
        state.note_expiries();
        // `live_bytes` includes the replaced, deleted and expired versions that older views still need.
        let entry_bytes = state.live_bytes().saturating_sub(state.index.held_bytes());
        Some(entry_bytes + state.stream_bytes(|_, _| true))
    }

    /// For the `pentad` command: the number of entries that this process has evicted since the open. Returns
    /// `None` if this process does not write the log itself, because only the writing process evicts.
    #[doc(hidden)]
    pub fn own_evictions(&self) -> Option<u64> {
        let state = self.state();
        if state.lifecycle.is_read_only() {
            return None;
        }
        Some(state.size.evicted_entries.load(Ordering::Relaxed))
    }

    /// For servers: how full the store was at its last measurement; `None` without a bound. The call never
    /// waits.
    #[doc(hidden)]
    pub fn size_status(&self) -> Option<SizeReport> {
        self.state().size.status()
    }

    /// For the leader of a cluster: records that the leader has refused a write that would add `bytes`.
    #[doc(hidden)]
    pub fn note_size_refusal(&self, bytes: u64) {
        self.state().size.note_refusal(bytes);
    }

    /// For the leader of a cluster: adds `entries` to the count of evicted entries.
    #[doc(hidden)]
    pub fn note_eviction(&self, entries: u64) {
        self.state().size.evicted_entries.fetch_add(entries, Ordering::Relaxed);
    }

    /// For the leader of a cluster: the size of the protected namespaces, which no eviction can free.
    #[doc(hidden)]
    pub fn protected_bytes(&self) -> u64 {
        self.state().protected_bytes()
    }

    /// For the leader of a cluster: the entries to evict next, oldest first. The list ends when it has
    /// `bytes`, or as many entries as suit one commit. Waits for a running commit.
    #[doc(hidden)]
    pub fn oldest_entries(&self, bytes: u64) -> Result<Vec<OldEntry>> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let spare_no_key = |_| false;
        let entries = store.state.oldest_entries(bytes, spare_no_key);
        store.state.lifecycle.check_open()?;
        Ok(entries)
    }

    /// For the leader of a cluster: whether `bytes` can be evicted although the keys with a lease must stay.
    /// Waits for a running commit.
    #[doc(hidden)]
    pub fn leases_leave(&self, bytes: u64) -> Result<bool> {
        let store = self.handle.current();
        let _no_commit = store.committer.writer();
        let spare_no_key = |_| false;
        let has_enough = store.state.leases_leave(bytes, spare_no_key);
        store.state.lifecycle.check_open()?;
        Ok(has_enough)
    }
}
