//! The size of a store: the bytes of its live entries, without older versions and system entries.
//!
//! The segments count the bytes that any reader can reach, and the index counts the older versions among them. A
//! measurement takes their difference, so commits keep no count of their own. It subtracts the system entries and
//! the dropped namespaces that are still in the index, and adds the live [`streams`]. [`oldest`] finds the entries to
//! evict, and [`protected`] counts those that must stay.
//!
//! Invariant: the size depends on the layout of the files, so two replicas may measure different ones.
//!
//! Lock order: the log writer, the budget, the other locks of this module, the locks of the index.

mod heads;
pub(crate) mod oldest;
pub(crate) mod protected;
pub(crate) mod status;
mod streams;

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::PoisonError;
use std::sync::atomic::AtomicU64;

use self::oldest::AgeOrder;
use self::protected::ProtectedBytes;
use self::streams::StreamKeys;
use super::store_state::StoreState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::index::{Direction, View};
use crate::options::SizeBound;

/// The bound of a store, and the state of its measurement and eviction.
#[derive(Debug, Default)]
pub(crate) struct Size {
    /// The bound from the options or the settings.
    pub(crate) bound: Option<SizeBound>,
    /// False for a replica, which neither refuses nor evicts.
    pub(crate) is_checked: bool,
    pub(crate) evicted_entries: AtomicU64,
    pub(crate) protected: ProtectedBytes,
    /// The last measurement.
    measured_bytes: AtomicU64,
    /// The growth of the last refused write, until a measurement finds room for it.
    refused_bytes: AtomicU64,
    budget: Mutex<Budget>,
    scans: Mutex<Scans>,
    streams: Mutex<StreamKeys>,
    ages: Mutex<AgeOrder>,
}

/// Spares most commits a measurement. Only the group leader uses it.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The bytes that commits may add before the next measurement.
    pub(crate) free_bytes: u64,
    /// The most bytes that the earlier commits of the current group add. No measurement sees them yet.
    pub(crate) pending_bytes: u64,
}

/// The results of scans. They hold until a compaction changes the sizes of entries.
#[derive(Debug, Default)]
struct Scans {
    compactions: u64,
    /// The bytes of the system entries, minus their growth since the open.
    system_base: Option<i64>,
    dropped: BTreeMap<Keyspace, u64>,
}

impl Size {
    pub(crate) fn new(bound: Option<SizeBound>, is_checked: bool) -> Self {
        let bound = bound.filter(|bound| bound.bytes() < u64::MAX);
        Self { bound, is_checked, ..Self::default() }
    }

    pub(crate) fn budget(&self) -> MutexGuard<'_, Budget> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoreState {
    /// Measures the size. No commit may run meanwhile. Takes time in proportion to the segments and the streams, and
    /// after a compaction to the system entries.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.note_expiries();
        let view = self.view();
        let hidden = self.system_and_dropped_bytes(view);
        // In this order, a collection of garbage in between makes the result too low, and evicts nothing.
        let held = self.index.held_bytes();
        let live = self.live_bytes();
        let bytes = live.saturating_sub(held).saturating_sub(hidden) + self.stream_bytes(|_| true);
        self.size.note_measurement(bytes);
        bytes
    }

    fn system_and_dropped_bytes(&self, view: View) -> u64 {
        let mut scans = self.size.scans.lock().unwrap_or_else(PoisonError::into_inner);
        let [.., compactions] = self.counters.read();
        if scans.compactions != compactions {
            *scans = Scans { compactions, ..Scans::default() };
        }
        let growth = self.index.system_growth();
        let base = *scans.system_base.get_or_insert_with(|| self.scan_system().cast_signed() - growth);
        let mut bytes = u64::try_from(base + growth).unwrap_or(0);
        for keyspace in self.namespaces.unswept(view.sequence) {
            bytes += *scans.dropped.entry(keyspace).or_insert_with(|| self.scan_dropped(keyspace, view));
        }
        bytes
    }

    fn scan_system(&self) -> u64 {
        let mut bytes = 0;
        self.index.each_system((Bound::Unbounded, Bound::Unbounded), |key| {
            let version = key.ok().and_then(|key| self.index.get_system(key, Space::System.hash(key)));
            bytes += version.map_or(0, |version| version.bytes);
        });
        bytes
    }

    fn scan_dropped(&self, keyspace: Keyspace, view: View) -> u64 {
        let mut bytes = 0;
        self.each_entry_size(keyspace, view, |entry_bytes| bytes += entry_bytes);
        bytes
    }

    /// The runs keep the records of a swept namespace, so the hash index decides which of its entries still count.
    fn each_entry_size(&self, keyspace: Keyspace, view: View, mut visit: impl FnMut(u64)) {
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        let exists = self.namespaces.exists(keyspace);
        self.index.scan(keyspace.keys(), bounds, view, Direction::Forward, |address, entry| {
            if exists || self.index.is_newest(entry.space, entry.key, entry.hash(), address) {
                visit(entry.bytes);
            }
            ControlFlow::Continue(())
        });
        self.index.scan_hash_only(keyspace, view, |version| visit(version.bytes));
    }
}
