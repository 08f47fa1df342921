//! The size of a store, which a size bound limits: the sum of the [sizes of its live
//! entries](crate::index::entry_size).
//!
//! The index keeps that sum. `size_bytes` *measures* it: it first takes out the entries that have expired,
//! and those of dropped namespaces. `write/committer/size_bound.rs` compares each commit with the bound, and
//! refuses the commit or *evicts* the oldest entries. It measures only now and then, and counts against a
//! `Budget` in between.
//!
//! [`oldest`] finds the entries to evict, and [`protected`] names the namespaces whose entries must stay.
//! With [`space_wait`], a write into an evicting store waits for a compaction instead of failing on a full
//! disk.
//!
//! Invariant: the same entries have the same size, whatever the options and the layout of the files.
//!
//! Lock order: the log writer, the budget, the other locks of this module, the namespaces, the counts of the
//! index.

mod headers;
pub(crate) mod oldest;
pub(crate) mod protected;
pub(crate) mod space_wait;
pub(crate) mod status;
mod streams;

use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

use self::oldest::AgeOrder;
use self::streams::StreamKeys;
use super::store_state::StoreState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::options::SizeBound;

/// The bound of a store, and the state of its measurement and eviction.
#[derive(Debug, Default)]
pub(crate) struct Size {
    /// The bound from the options or the settings.
    pub(crate) bound: Option<SizeBound>,
    /// Whether commits are checked against the bound. False for a replica, which neither refuses nor evicts.
    pub(crate) is_checked: bool,
    /// The entries that were evicted since the open.
    pub(crate) evicted_entries: AtomicU64,
    /// The last measurement.
    measured_bytes: AtomicU64,
    /// The part of the last measurement that is in the protected namespaces, if the store evicts.
    measured_protected_bytes: AtomicU64,
    /// The growth of the last refused write, until a measurement finds room for it.
    refused_bytes: AtomicU64,
    budget: Mutex<Budget>,
    /// The keys whose values may be streams.
    streams: Mutex<StreamKeys>,
    /// How far the search for the oldest entries has come.
    ages: Mutex<AgeOrder>,
}

/// Lets most commits pass the bound without a measurement. Only the group leader uses it.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The bytes that commits may add before the next measurement.
    pub(crate) free_bytes: u64,
    /// The most bytes that the earlier commits of the current group add. No measurement sees them yet.
    pub(crate) pending_bytes: u64,
    /// The part of `pending_bytes` that is in the protected namespaces.
    pub(crate) pending_protected_bytes: u64,
    /// The bytes that each entry counted beyond its size at the last measurement; 0 unless overhead was
    /// counted.
    pub(crate) entry_overhead: u64,
}

impl Size {
    pub(crate) fn new(bound: Option<SizeBound>, is_checked: bool) -> Self {
        // A bound of `u64::MAX` bytes is the same as none.
        let bound = bound.filter(|bound| bound.bytes() < u64::MAX);
        Self { bound, is_checked, ..Self::default() }
    }

    pub(crate) fn budget(&self) -> MutexGuard<'_, Budget> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoreState {
    /// The bytes that [`Options::count_overhead`](crate::Options::count_overhead) adds to the size of each
    /// entry.
    pub(crate) fn entry_overhead(&self) -> u64 {
        /// The padding of an entry in a compacted segment, on average.
        const PADDING_BYTES: u64 = 4;
        PADDING_BYTES + self.index.checkpoint_bytes_per_key()
    }

    /// The number of entries that count towards the size. Those of dropped namespaces do not.
    pub(crate) fn sized_entries(&self) -> u64 {
        self.deduct_drops();
        self.index.total_len_without_dropped()
    }

    /// Takes newly dropped namespaces out of the totals of the index.
    fn deduct_drops(&self) {
        self.namespaces.deduct_drops(self.published.sequence(), |keyspace| self.index.mark_dropped(keyspace));
    }

    /// Measures the size, and records the result for the status of the bound.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.note_expiries();
        self.deduct_drops();
        let bytes = self.index.with_sizes(|sizes| sizes.total());
        if self.size.bound.is_some_and(SizeBound::evicts) {
            self.size.measured_protected_bytes.store(self.protected_bytes(), Ordering::Relaxed);
        }
        self.size.note_measurement(bytes);
        bytes
    }
}
