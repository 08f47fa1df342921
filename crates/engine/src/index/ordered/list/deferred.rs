//! Defers the runs of a checkpoint until their first use, because loading a run verifies all its bytes.
//!
//! Invariant: deferred runs are older than all runs in the list. So no merge drops a tombstone or writes a
//! history run before they are loaded.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{CurrentSize, List, POISONED, RunList, Writer};
use crate::env::lock::Mutex;
use crate::format::space::Space;
use crate::index::ordered::Run;

/// The runs that a checkpoint holds.
pub(crate) trait Runs: Debug + Send + Sync {
    /// The number of records in each run of a space.
    fn lengths(&self, space: Space) -> Vec<usize>;

    /// The verified runs of a space, newest first. Call it once. If the runs are lost, it returns none, and the
    /// store answers no further call.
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
            has_deferred: true.into(),
            ..Self::default()
        }
    }

    /// Appends the deferred runs to the list.
    #[inline]
    pub(crate) fn load_deferred(&self) {
        if self.has_deferred.load(Ordering::Acquire) {
            self.end_deferral(|source, space| source.load(space));
        }
    }

    #[cold]
    pub(super) fn end_deferral(&self, load: fn(&dyn Runs, Space) -> Vec<Run>) {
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

    /// The size of the current runs, including the deferred ones and the buffer.
    pub(crate) fn current(&self) -> CurrentSize {
        // The locks keep a record from counting twice.
        let writer = self.has_deferred.load(Ordering::Acquire).then(|| self.writer());
        let backlog = self.backlog();
        let list = self.list.load();
        let deferred = writer.as_ref().map_or(&[][..], |writer| &writer.deferred_lengths);
        let runs = || {
            let loaded = list.iter().filter(|run| !run.is_history()).map(|run| run.len());
            loaded.chain(deferred.iter().copied()).chain([backlog.len()]).filter(|length| *length > 0)
        };
        CurrentSize { records: runs().sum(), runs: runs().count(), largest: runs().max().unwrap_or(0) }
    }
}
