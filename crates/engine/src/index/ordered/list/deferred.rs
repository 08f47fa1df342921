//! Defers the runs of a checkpoint until a call needs all of them, because loading a run verifies all its bytes.
//!
//! An open creates an empty list that knows only the lengths of the checkpoint's runs. Commits add new runs
//! to that list as usual. Reads of the newest version of a key use the hash index. The first scans read the deferred runs
//! *unverified*, [window by window](crate::index::ordered::cursor). Any other call loads the deferred runs, and appends
//! them to the list. So does a scan that meets damage, or that follows so many others that the load pays.
//!
//! Invariant: deferred runs are older than all runs in the list. So no merge drops a tombstone or writes a
//! history run before they are loaded.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::{CurrentSize, List, POISONED, RunList, Writer, list_of};
use crate::env::lock::{Mutex, OnceLock, RwLock};
use crate::format::space::Space;
use crate::index::ordered::run::{Bounds, Run, Sources};

/// The runs that a checkpoint holds.
pub(crate) trait Runs: Debug + Send + Sync {
    /// The number of records in each run of a space.
    fn lengths(&self, space: Space) -> Vec<usize>;

    /// Whether the scan with this number should load the runs.
    fn is_load_due(&self, space: Space, scans: u64) -> bool;

    /// The runs of a space for scans that verify what they read, newest first; `None` if they are damaged.
    fn unverified(&self, space: Space) -> Option<Vec<Run>>;

    /// The verified runs of a space, newest first. Call it once. If the runs are lost, it returns none, and
    /// the store answers no further call.
    fn load(&self, space: Space) -> Vec<Run>;
}

/// The runs of one space that are not loaded yet.
#[derive(Debug)]
pub(super) struct Deferred {
    source: Arc<dyn Runs>,
    space: Space,
    /// Set by the first scan, to `None` if the runs are damaged.
    unverified: OnceLock<Option<List>>,
    // Relaxed: the count only decides when the runs are loaded.
    scans: AtomicU64,
}

impl RunList {
    /// A list that loads the runs of a space at their first use.
    pub(crate) fn deferring(source: Arc<dyn Runs>, space: Space) -> Self {
        let deferred_lengths = source.lengths(space);
        if deferred_lengths.is_empty() {
            return Self::default();
        }
        let writer = Mutex::new(Writer { deferred_lengths, ..Writer::default() });
        Self {
            writer,
            deferred: RwLock::new(Some(Deferred {
                source,
                space,
                unverified: OnceLock::new(),
                scans: AtomicU64::new(0),
            })),
            has_deferred: AtomicBool::new(true),
            ..Self::default()
        }
    }

    #[inline]
    pub(in crate::index::ordered) fn has_deferred(&self) -> bool {
        self.has_deferred.load(Ordering::Acquire)
    }

    /// A snapshot like that of [`Self::sources`], but with the deferred runs unverified. Returns `None` if the caller
    /// should load them.
    pub(in crate::index::ordered) fn unverified_sources(&self, bounds: Bounds<'_>) -> Option<Sources> {
        // The lock keeps the deferred runs out of the list, so that the snapshot has them only once.
        let guard = self.deferred.read().expect(POISONED);
        let Deferred { source, space, unverified, scans } = guard.as_ref()?;
        if source.is_load_due(*space, scans.fetch_add(1, Ordering::Relaxed) + 1) {
            return None;
        }
        let unverified = unverified.get_or_init(|| source.unverified(*space).map(list_of)).as_ref()?;
        let (mut sources, _) = self.listed_sources(bounds);
        sources.runs = Arc::new([&sources.runs[..], unverified].concat());
        Some(sources)
    }

    /// The current runs in the list, after a flush, and whether deferred runs follow them.
    pub(crate) fn listed_current(&self) -> (List, bool) {
        let deferred = self.deferred.read().expect(POISONED);
        self.flush();
        let current = self.list.load().iter().filter(|run| !run.is_history()).cloned().collect();
        (current, deferred.is_some())
    }

    /// Loads the deferred runs, if there still are any, and appends them to the list.
    #[inline]
    pub(crate) fn load_deferred(&self) {
        if self.has_deferred() {
            self.end_deferral(|source, space| source.load(space));
        }
    }

    /// Appends the runs that `load` returns in place of the deferred runs. Only the first call has an effect.
    #[cold]
    pub(super) fn end_deferral(&self, load: fn(&dyn Runs, Space) -> Vec<Run>) {
        // This lock is held to the end, so that a second caller waits until the runs are in the list.
        let mut deferred = self.deferred.write().expect(POISONED);
        let Some(Deferred { source, space, .. }) = deferred.take() else { return };
        let runs = load(&*source, space);
        let mut writer = self.writer();
        let mut list = List::clone(&self.list.load());
        list.extend(list_of(runs));
        self.list.store(Arc::new(list));
        writer.deferred_lengths.clear();
        self.has_deferred.store(false, Ordering::Release);
    }

    /// The size of the current runs, without the history runs. It includes the deferred runs, and counts the
    /// write buffer as one more run.
    pub(crate) fn current(&self) -> CurrentSize {
        // A load and a flush both move records into the list. These locks keep such records from counting
        // twice.
        let writer = if self.has_deferred() { Some(self.writer()) } else { None };
        let backlog = self.backlog();
        let list = self.list.load();
        let deferred_lengths: &[usize] = match &writer {
            Some(writer) => &writer.deferred_lengths,
            None => &[],
        };
        let lengths = || {
            let loaded_lengths = list.iter().filter(|run| !run.is_history()).map(|run| run.len());
            let all_lengths = loaded_lengths.chain(deferred_lengths.iter().copied()).chain([backlog.len()]);
            all_lengths.filter(|length| *length > 0)
        };
        CurrentSize {
            records: lengths().sum(),
            runs: lengths().count(),
            largest: lengths().max().unwrap_or(0),
        }
    }
}
