//! Defers the runs of a checkpoint until their first use, because loading a run verifies all its bytes.
//!
//! An open creates an empty list that knows only the lengths of the checkpoint's runs. Commits add new runs
//! to that list as usual. The first scan, or any other call that needs all runs, loads the deferred runs and
//! appends them to the list. Reads of the newest version of a key use the hash index, and do not need them.
//!
//! Invariant: deferred runs are older than all runs in the list. So no merge drops a tombstone or writes a
//! history run before they are loaded.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{CurrentSize, List, POISONED, RunList, Writer};
use crate::env::lock::Mutex;
use crate::format::space::Space;
use crate::index::ordered::Run;

/// The runs that a checkpoint holds.
pub(crate) trait Runs: Debug + Send + Sync {
    /// The number of records in each run of a space.
    fn lengths(&self, space: Space) -> Vec<usize>;

    /// The verified runs of a space, newest first. Call it once. If the runs are lost, it returns none, and
    /// the store answers no further call.
    fn load(&self, space: Space) -> Vec<Run>;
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
            deferred: Mutex::new(Some((source, space))),
            has_deferred: AtomicBool::new(true),
            ..Self::default()
        }
    }

    /// Loads the deferred runs, if there still are any, and appends them to the list.
    #[inline]
    pub(crate) fn load_deferred(&self) {
        if self.has_deferred.load(Ordering::Acquire) {
            self.end_deferral(|source, space| source.load(space));
        }
    }

    /// Appends the runs that `load` returns in place of the deferred runs. Only the first call has an effect.
    #[cold]
    pub(super) fn end_deferral(&self, load: fn(&dyn Runs, Space) -> Vec<Run>) {
        // This lock is held to the end, so that a second caller waits until the runs are in the list.
        let mut deferred = self.deferred.lock().expect(POISONED);
        let Some((source, space)) = deferred.take() else { return };
        let runs = load(&*source, space);
        let mut writer = self.writer();
        let mut list = List::clone(&self.list.load());
        list.extend(runs.into_iter().filter(|run| run.len() > 0).map(Arc::new));
        self.list.store(Arc::new(list));
        writer.deferred_lengths.clear();
        self.has_deferred.store(false, Ordering::Release);
    }

    /// The size of the current runs, without the history runs. It includes the deferred runs, and counts the
    /// write buffer as one more run.
    pub(crate) fn current(&self) -> CurrentSize {
        // A load and a flush both move records into the list. These locks keep such records from counting
        // twice.
        let has_deferred = self.has_deferred.load(Ordering::Acquire);
        let writer = if has_deferred { Some(self.writer()) } else { None };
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
