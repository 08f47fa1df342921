//! `Scheduler`: tells SlateDB's compactor which tables to merge, and reports when no work is left.
//!
//! `Maintenance` starts a compactor with a new scheduler whenever a merge is due. The compactor calls
//! `propose` at each poll. When nothing is running or proposed, the scheduler notifies `idle`, and
//! `Maintenance` stops the compactor.
//!
//! New tables are in level 0. A merge writes a *sorted run*. The manifest lists the runs newest first, and an
//! older run has a lower id.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use slatedb::compactor::{
    CompactionScheduler, CompactionSchedulerSupplier, CompactionSpec, CompactorStateView,
    SizeTieredCompactionSchedulerSupplier, SourceId,
};
use slatedb::config::CompactorOptions;
use tokio::sync::Notify;

use super::table_clock::TableClock;

/// Fewer sorted runs are not worth a merge.
const RUNS_MIN: usize = 4;

/// The tables that a compactor merges before it is idle.
#[derive(Clone, Copy)]
pub(super) enum Merge {
    /// Tables of similar sizes, as SlateDB selects them, and then the runs of uneven sizes that it leaves
    /// behind.
    Tiered,
    /// All tables and runs, in one compaction.
    All,
}

#[derive(Clone)]
pub(super) struct Scheduler {
    merge: Merge,
    /// SlateDB's own scheduler.
    tiered: Arc<dyn CompactionScheduler + Send + Sync>,
    /// The clock with which SlateDB stamps compactions. It must not be behind a recorded compaction.
    clock: Arc<TableClock>,
    /// Whether the one compaction of [`Merge::All`] has been proposed.
    has_proposed_all: Arc<AtomicBool>,
    /// Notified when no compaction runs and none is due.
    pub(super) idle: Arc<Notify>,
}

impl Scheduler {
    pub(super) fn new(merge: Merge, options: &CompactorOptions, clock: Arc<TableClock>) -> Self {
        let tiered = SizeTieredCompactionSchedulerSupplier.compaction_scheduler(options).into();
        Self { merge, tiered, clock, has_proposed_all: Arc::default(), idle: Arc::default() }
    }

    fn propose_tiered(&self, state: &CompactorStateView, is_busy: bool) -> Vec<CompactionSpec> {
        let proposed = self.tiered.propose(state);
        if proposed.is_empty() && !is_busy { Vec::from_iter(merge_uneven_runs(state)) } else { proposed }
    }

    /// Proposes the merge of everything once, when no other compaction is running.
    fn propose_all(&self, state: &CompactorStateView, is_busy: bool) -> Vec<CompactionSpec> {
        if is_busy {
            return Vec::new();
        }
        let was_proposed = self.has_proposed_all.swap(true, Ordering::Relaxed);
        if was_proposed {
            return Vec::new();
        }
        let run_ids = state.manifest().compacted().iter().map(|run| run.id);
        let level_0 = state.manifest().l0().iter().map(|view| SourceId::SstView(view.id));
        let sources = level_0.chain(run_ids.clone().map(SourceId::SortedRun)).collect();
        let destination = run_ids.min().unwrap_or(0);
        vec![CompactionSpec::new(sources, destination)]
    }
}

impl CompactionSchedulerSupplier for Scheduler {
    fn compaction_scheduler(&self, _: &CompactorOptions) -> Box<dyn CompactionScheduler + Send + Sync> {
        Box::new(self.clone())
    }
}

impl CompactionScheduler for Scheduler {
    fn propose(&self, state: &CompactorStateView) -> Vec<CompactionSpec> {
        let mut is_busy = false;
        for job in state.compactions().into_iter().flat_map(|jobs| jobs.recent_compactions()) {
            self.clock.reach(job.id().timestamp_ms().cast_signed());
            is_busy |= job.active();
        }
        let proposed = match self.merge {
            Merge::Tiered => self.propose_tiered(state, is_busy),
            Merge::All => self.propose_all(state, is_busy),
        };
        if !is_busy && proposed.is_empty() {
            self.idle.notify_one();
        }
        proposed
    }

    fn validate(&self, state: &CompactorStateView, spec: &CompactionSpec) -> Result<(), slatedb::Error> {
        self.tiered.validate(state, spec)
    }
}

/// Merges a sorted run with all newer runs, once those together have reached its size. SlateDB merges only
/// neighbours of similar sizes, so alternating short and long runs would pile up with their garbage.
///
/// For example, of runs with the sizes 1, 8, 1, 8 and 100, newest first, this merges the first four.
fn merge_uneven_runs(state: &CompactorStateView) -> Option<CompactionSpec> {
    let runs = state.manifest().compacted();
    let mut newer_bytes = 0;
    // The number of runs to merge, from the newest run on.
    let mut count = 0;
    for (at, run) in runs.iter().enumerate() {
        if newer_bytes >= run.estimate_size() {
            count = at + 1;
        }
        newer_bytes += run.estimate_size();
    }
    if count < RUNS_MIN {
        return None;
    }
    let ids = runs.iter().take(count).map(|run| run.id);
    let destination = ids.clone().min()?;
    Some(CompactionSpec::new(ids.map(SourceId::SortedRun).collect(), destination))
}
