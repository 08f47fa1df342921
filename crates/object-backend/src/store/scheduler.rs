//! `Scheduler`: selects the compactions of one run of the compactor, and reports the end of the run.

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

/// The tables that a run merges.
#[derive(Clone, Copy)]
pub(super) enum Merge {
    /// Tables of similar sizes, as SlateDB selects them, and then the runs that it leaves behind.
    Tiered,
    All,
}

#[derive(Clone)]
pub(super) struct Scheduler {
    merge: Merge,
    tiered: Arc<dyn CompactionScheduler + Send + Sync>,
    clock: Arc<TableClock>,
    has_proposed_all: Arc<AtomicBool>,
    /// Notified when no compaction runs and none is due.
    pub(super) idle: Arc<Notify>,
}

impl Scheduler {
    pub(super) fn new(merge: Merge, options: &CompactorOptions, clock: Arc<TableClock>) -> Self {
        let tiered = SizeTieredCompactionSchedulerSupplier.compaction_scheduler(options).into();
        Self { merge, tiered, clock, has_proposed_all: Arc::default(), idle: Arc::default() }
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
            Merge::Tiered => match self.tiered.propose(state) {
                none if none.is_empty() && !is_busy => Vec::from_iter(merge_uneven_runs(state)),
                proposed => proposed,
            },
            Merge::All if is_busy => Vec::new(),
            Merge::All if self.has_proposed_all.swap(true, Ordering::Relaxed) => Vec::new(),
            Merge::All => {
                let runs = state.manifest().compacted().iter().map(|run| run.id);
                let tables = state.manifest().l0().iter().map(|view| SourceId::SstView(view.id));
                let sources = tables.chain(runs.clone().map(SourceId::SortedRun)).collect();
                vec![CompactionSpec::new(sources, runs.min().unwrap_or(0))]
            }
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

/// Merges a sorted run with all newer ones once they have reached its size. SlateDB merges only neighbours of similar
/// sizes, so alternating short and long runs would pile up with their garbage.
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
    let oldest = ids.clone().min()?;
    Some(CompactionSpec::new(ids.map(SourceId::SortedRun).collect(), oldest))
}
