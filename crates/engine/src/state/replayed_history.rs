//! The retained commits before the history: which of them the disk still has, and the index that reads them.
//!
//! The history in memory begins with an open from a checkpoint, and after a large delete. The log has the older
//! versions until a compaction drops them. `open/history.rs` replays it into a second, read-only state. This module
//! caches that state.
//!
//! Invariants:
//! - No compaction has dropped a version that a retained commit from `first` on sees.
//! - The cache ends with a compaction, and after a minute without use, so it keeps neither files nor memory for long.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use super::store_state::StoreState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{Lane, Task};
use crate::numbers::Sequence;

/// The cache ends at the first check that finds it unused since the previous one.
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// The part of the batch log that only a replay can read.
#[derive(Debug)]
pub(crate) struct ReplayedHistory {
    /// The first commit that a replay may read.
    first: AtomicU64,
    states: Mutex<States>,
}

#[derive(Debug, Default)]
struct States {
    cached: Option<Arc<StoreState>>,
    is_used: bool,
    has_timer: bool,
    /// Every replayed state that may still have a snapshot.
    all: Vec<Weak<StoreState>>,
}

impl ReplayedHistory {
    /// `recorded` is the beginning of the history in the catalog. An old catalog records none.
    pub(crate) fn new(recorded: Sequence, begin_at_open: Sequence) -> Self {
        let first = if recorded.0 == 0 { begin_at_open } else { recorded };
        Self { first: AtomicU64::new(first.0), states: Mutex::default() }
    }

    fn states(&self) -> MutexGuard<'_, States> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first commit that no compaction has made unreadable.
    pub(crate) fn first(&self) -> Sequence {
        Sequence(self.first.load(Ordering::Acquire))
    }

    /// Makes the commits before `first` unreadable for good. Open snapshots stay readable.
    pub(crate) fn forget_before(&self, first: Sequence) {
        self.first.fetch_max(first.0, Ordering::AcqRel);
    }

    /// Ends the cache.
    pub(crate) fn release(&self) {
        let cached = self.states().cached.take();
        drop(cached);
    }

    /// The cached state, if it includes the commit.
    pub(crate) fn cached(&self, sequence: Sequence) -> Option<Arc<StoreState>> {
        let mut states = self.states();
        let cached = states.cached.clone().filter(|state| sequence <= state.published.sequence())?;
        states.is_used = true;
        Some(cached)
    }

    /// Whether a replayed state exists. Such a state opens streams by their names, so their files must stay.
    pub(crate) fn is_open(&self) -> bool {
        self.states().all.iter().any(|state| state.strong_count() > 0)
    }

    /// Closes the replayed states together with their store.
    pub(super) fn close(&self) {
        self.release();
        let all = std::mem::take(&mut self.states().all);
        for state in all.iter().filter_map(Weak::upgrade) {
            state.close_reader();
            state.release_files();
        }
    }

    /// Ends the cache unless it was used since the last call. Returns whether it lasts.
    fn release_if_unused(&self) -> bool {
        let mut states = self.states();
        states.has_timer = std::mem::take(&mut states.is_used);
        if states.has_timer {
            return true;
        }
        let cached = states.cached.take();
        drop(states);
        drop(cached);
        false
    }
}

impl StoreState {
    /// The oldest commit that a replay can read, if it lies before the history.
    pub(crate) fn oldest_replayable(&self) -> Option<Sequence> {
        if self.options.whole_history || self.history_bytes == Some(0) {
            return None;
        }
        let oldest = self.batches.oldest(self.published.sequence())?.max(self.replayed.first());
        (oldest < self.oldest_indexed()).then_some(oldest)
    }

    /// Whether only a replay can read this commit.
    pub(crate) fn is_replayable(&self, sequence: Sequence) -> bool {
        if sequence >= self.oldest_indexed() {
            return false;
        }
        self.oldest_replayable().is_some_and(|oldest| oldest <= sequence)
            || (sequence.next() < self.pins.history_begin() && self.keeps_undo_of(sequence.next()))
    }

    /// Caches a replayed state.
    pub(crate) fn cache_replayed(self: &Arc<Self>, replayed: &Arc<Self>) {
        let mut states = self.replayed.states();
        states.all.retain(|state| state.strong_count() > 0);
        states.all.push(Arc::downgrade(replayed));
        states.cached = Some(Arc::clone(replayed));
        states.is_used = true;
        if states.has_timer || !self.environment.background {
            return;
        }
        let owner = Arc::downgrade(self);
        let timer = Task::new(Lane::Urgent, move || {
            owner.upgrade()?.replayed.release_if_unused().then_some(CHECK_PERIOD)
        });
        // Without a thread, the next compaction or the close ends the cache.
        states.has_timer = timer.reserve_threads().is_ok();
        if states.has_timer {
            timer.wake();
        }
    }
}
