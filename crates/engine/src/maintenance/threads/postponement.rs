//! Postpones automatic compactions that would make retained commits unreadable, as after a wrong delete.
//!
//! Invariants:
//! - A wait lasts for at most one length of the batch log, and for at most a day.
//! - It is renewed once, and after that only if the live data has halved.
//! - A system entry records it, so a restart neither ends nor extends it.

use crate::error::Result;
use crate::maintenance::compaction::GarbageLimit;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::Sequence;
use crate::options::Durability;
use crate::state::store_state::StoreState;
use crate::write::batch::Batch;
use crate::write::executor::Executor as _;
use crate::write::job::Job;

const KEY: &[u8] = b"pentad/postponement";
/// The batch log of an idle store never moves, so time ends the wait too.
const WAIT_MAX_NS: u64 = 24 * 3600 * 1_000_000_000;

/// The wait of a compaction that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wait {
    /// The wait ends when the batch log begins with this commit.
    until: Sequence,
    /// The wall clock, because the store time of an idle replica stands still.
    since_ns: u64,
    live_bytes: u64,
    is_renewed: bool,
}

impl Wait {
    fn beginning_now(state: &StoreState) -> Self {
        Self {
            until: state.pins.history_begin(),
            since_ns: state.environment.clock.wall_ns(),
            live_bytes: state.live_bytes().saturating_sub(state.index.held_bytes()),
            is_renewed: false,
        }
    }

    fn is_over(self, oldest_batch: Sequence, now_ns: u64) -> bool {
        oldest_batch >= self.until || now_ns.abs_diff(self.since_ns) >= WAIT_MAX_NS
    }

    /// This wait, or `new` in its place: a delete during a wait gets a whole wait of its own.
    fn or_renewed(self, new: Self, oldest_batch: Sequence) -> Self {
        let may_renew = !self.is_renewed || new.live_bytes < self.live_bytes / 2;
        if may_renew && new.until > self.until && self.is_over(oldest_batch, new.since_ns) {
            Self { is_renewed: true, ..new }
        } else {
            self
        }
    }

    /// `None` also for an unreadable entry. The next wait replaces it.
    fn recorded(state: &StoreState) -> Option<Self> {
        // The ordered index answers for an absent key without loading pages of the hash index.
        if state.system_keys(KEY).known.is_empty() {
            return None;
        }
        let value = state.verified_system_value(KEY).ok()??;
        let words: [[u8; 8]; 4] = value.as_chunks().0.try_into().ok()?;
        let [until, since_ns, live_bytes, renewed] = words.map(u64::from_le_bytes);
        Some(Self { until: Sequence(until), since_ns, live_bytes, is_renewed: renewed != 0 })
    }

    fn encode(self) -> Vec<u8> {
        [self.until.0, self.since_ns, self.live_bytes, self.is_renewed.into()].map(u64::to_le_bytes).concat()
    }
}

impl Maintenance {
    /// Whether a compaction is due and must wait.
    pub(super) fn postpones_compaction(&self, is_due: bool) -> bool {
        let state = &*self.state;
        let recorded = Wait::recorded(state);
        let (mut wait, mut lasts) = (recorded, false);
        if is_due && state.should_postpone_compaction() {
            let (new, oldest_batch) = (Wait::beginning_now(state), state.batches.oldest_or_next());
            // A wait that a compaction has followed is spent.
            let running = recorded.filter(|wait| state.replayed.first() < wait.until);
            let current = running.map_or(new, |wait| wait.or_renewed(new, oldest_batch));
            lasts = !current.is_over(oldest_batch, new.since_ns);
            wait = Some(current);
        } else if recorded.is_some() && !self.garbage().exceeds(GarbageLimit::Idle) {
            wait = None;
        }
        if wait != recorded {
            state.background_errors.record("postponing a compaction", self.record_wait(wait));
        }
        lasts
    }

    fn record_wait(&self, wait: Option<Wait>) -> Result<()> {
        let mut batch = Batch::new();
        batch.durability(Durability::Os);
        match wait {
            Some(wait) => batch.contents.put_system(KEY, wait.encode().into()),
            None => batch.contents.delete_system(KEY),
        }
        self.committer.run(Job::Commit(Box::new(batch))).map(drop)
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::sync::Arc;

    use super::WAIT_MAX_NS;
    use crate::env::Environment;
    use crate::env::sim::SimClock;
    use crate::{Durability, Options, Retention};

    /// Opens a store with ten long values again and again. Each run is the quarters of a day since the last one, and the
    /// number of values that it deletes. Returns whether each run postponed a compaction at its start.
    fn postponements(retained_commits: u64, runs: &[(u64, u8)]) -> Vec<bool> {
        let (dir, clock) = (tempfile::tempdir().unwrap(), SimClock::new(1_700_000_000_000_000_000));
        let environment =
            Environment { clock: Arc::new(clock.clone()), background: false, ..Environment::real() };
        let options = Options::new().environment(environment).durability(Durability::Os);
        let options = options.segment_bytes(64 << 10).checkpoint_bytes(0).auto_compact(false);
        let options = options.retention(Retention::Commits(retained_commits));
        let store = options.open(dir.path()).unwrap();
        (0..10_u8).for_each(|key| drop(store.put([key], vec![0; 1000]).unwrap()));
        store.close().unwrap();
        let run = |&(quarters, deletes): &(u64, u8)| {
            clock.advance(quarters * WAIT_MAX_NS / 4);
            let store = options.open(dir.path()).unwrap();
            let lasts = store.locked().maintenance.postpones_compaction(true);
            store.put("run", "").unwrap();
            (0..deletes).for_each(|key| _ = store.delete([key]).unwrap());
            store.close().unwrap();
            lasts
        };
        runs.iter().map(run).collect()
    }

    /// The wait was only in memory and began anew with each open, so a program that restarted daily never compacted.
    #[test]
    fn f37_restarts_neither_end_nor_extend_a_postponement() {
        assert_eq!(postponements(100, &[(2, 0); 6]), [true, true, true, true, false, false]);
        assert_eq!(postponements(3, &[(0, 0); 7]), [true, true, true, true, true, true, false]);
    }

    #[test]
    fn f37_a_large_delete_renews_a_postponement_again() {
        let runs = [(0, 0), (4, 8), (4, 0), (3, 0), (1, 0)];
        assert_eq!(postponements(100, &runs), [true, true, true, true, false]);
    }
}
