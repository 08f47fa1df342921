//! Tracks the retained commits that only a replay of the log can read, and caches the result of that replay.
//!
//! The history can be shorter than the range of retained commits: after an open from a checkpoint, and after
//! a large delete. The log still has the older versions until a compaction drops them. To read them,
//! `open/history.rs` replays the log into a second, read-only `StoreState`, the *replayed state*. This
//! module caches that state for later reads.
//!
//! Four lower bounds decide how a commit is read:
//!
//! | bound | meaning | example |
//! | --- | --- | --- |
//! | `batches.oldest` | The first retained commit. The retention moves it. | 2 |
//! | `replayed.first` | No replay reads an earlier commit, because its versions may be gone. | 4 |
//! | `oldest_indexed` | The oldest commit that needs no replay. | 6 |
//! | `pins.history_begin` | The first commit of the history. | 7 |
//!
//! A replay serves the commits from the greater of the first two bounds up to, but without, `oldest_indexed`:
//! 4 and 5 in the example. The last two bounds differ there because the index also serves the base.
//!
//! An *undo* reaches one commit further back. While a range delete can be undone (`undo.rs`), the state just
//! before that delete is readable too. So if commit 4 is such a delete, a replay also serves commit 3. The same
//! holds for the commit after a sorted load (`retention/load.rs`).
//!
//! Invariants:
//! - No compaction has dropped a version that a retained commit from `ReplayedHistory::first` on sees.
//! - The cached state is released by a compaction, and after a minute without use, so it keeps neither files
//!   nor memory for long.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use super::store_state::StoreState;
use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{Lane, Task};
use crate::numbers::Sequence;

/// A timer runs with this period, and releases the cached state if nobody has used it since the previous run.
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// The limit on how far back a replay may read, and the states that replays have built.
#[derive(Debug)]
pub(crate) struct ReplayedHistory {
    /// The first commit that a replay may read. A compaction raises it before it drops versions. So does
    /// `history.rs`, when it is asked to end or shorten the history, or applies a limit that the user set.
    first: AtomicU64,
    states: Mutex<States>,
}

#[derive(Debug, Default)]
struct States {
    cached: Option<Arc<StoreState>>,
    /// Whether the cached state was used since the timer last ran.
    is_used: bool,
    /// Whether the timer is running.
    has_timer: bool,
    /// Every replayed state that may still be alive. A snapshot keeps its state alive after the cache has
    /// released it.
    all: Vec<Weak<StoreState>>,
}

impl ReplayedHistory {
    /// `recorded` is the beginning of the history in the catalog. An old catalog has 0 there; replays then
    /// reach back only to `begin_at_open`, the beginning of the history when the store was opened.
    pub(crate) fn new(recorded: Sequence, begin_at_open: Sequence) -> Self {
        let first = if recorded.0 == 0 { begin_at_open } else { recorded };
        Self { first: AtomicU64::new(first.0), states: Mutex::default() }
    }

    fn states(&self) -> MutexGuard<'_, States> {
        self.states.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first commit that a replay may read, provided that the commit is still retained.
    pub(crate) fn first(&self) -> Sequence {
        Sequence(self.first.load(Ordering::Acquire))
    }

    /// Makes the commits before `first` unreadable for good. Open snapshots stay readable.
    pub(crate) fn forget_before(&self, first: Sequence) {
        self.first.fetch_max(first.0, Ordering::AcqRel);
    }

    /// Empties the cache.
    pub(crate) fn release(&self) {
        // The state is dropped outside the lock.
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

    /// One run of the timer: empties the cache unless it was used since the last run. Returns whether the
    /// timer must run again.
    fn release_if_unused(&self) -> bool {
        let mut states = self.states();
        let was_used = std::mem::take(&mut states.is_used);
        states.has_timer = was_used;
        if was_used {
            return true;
        }
        let cached = states.cached.take();
        drop(states);
        drop(cached);
        false
    }
}

impl StoreState {
    /// The oldest commit that only a replay can read; `None` if there is no such commit. Ignores an undo.
    pub(crate) fn oldest_replayable(&self) -> Option<Sequence> {
        // With `whole_history`, the open has indexed the whole log, so a replay would add nothing. With a
        // limit of 0 bytes, the user has asked the store to keep no old versions.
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
        if self.oldest_replayable().is_some_and(|oldest| oldest <= sequence) {
            return true;
        }
        // If the next commit lies in the history, the index has the state before it, and `PinnedView::at` needs no replay.
        let next = sequence.next();
        next < self.pins.history_begin() && self.keeps_state_before(next)
    }

    /// Caches a replayed state, and starts the timer that releases it.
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
            // The task returns the delay until its next run, or `None` to stop.
            let state = owner.upgrade()?;
            let runs_again = state.replayed.release_if_unused();
            runs_again.then_some(CHECK_PERIOD)
        });
        // If the timer gets no thread, the next compaction or the close empties the cache.
        states.has_timer = timer.reserve_threads().is_ok();
        if states.has_timer {
            timer.wake();
        }
    }
}
