//! `MergeProgress`: decides when a closing writer may interrupt its merges of tables.
//!
//! SlateDB records the finished tables of a merge every ten seconds, and a later writer continues after them.
//! Writers that stop earlier would all repeat the same part of the merge. So a closing writer polls that
//! progress, and passes it to [`MergeProgress::may_interrupt`]. It waits until each of its merges has
//! recorded another table.
//!
//! Each finished table has 32 MiB.

use std::collections::HashMap;

use slatedb::compactor::{Compaction, CompactionStatus};

/// The stored progress of an unfinished merge.
#[derive(Clone, Copy)]
struct Job {
    id: u128,
    /// The number of finished tables that the merge has recorded.
    tables: usize,
    /// The last heartbeat of the worker that runs the merge. `None` while the merge waits for a worker or for
    /// its commit.
    heartbeat_ms: Option<i64>,
}

impl From<&Compaction> for Job {
    fn from(job: &Compaction) -> Self {
        let worker = if job.status() == CompactionStatus::Running { job.worker() } else { None };
        Self {
            id: job.id().into(),
            tables: job.subcompactions().iter().map(|part| part.output_ssts().len()).sum(),
            heartbeat_ms: worker.map(|worker| worker.last_heartbeat_ms.cast_signed()),
        }
    }
}

pub(super) struct MergeProgress {
    /// When the writer was opened, in milliseconds since 1970.
    opened_ms: i64,
    /// The number of recorded tables of each merge when it was first seen.
    tables_before: HashMap<u128, usize>,
}

impl MergeProgress {
    pub(super) fn new(opened_ms: i64) -> Self {
        Self { opened_ms, tables_before: HashMap::new() }
    }

    /// Whether merges are active, and none is worth a longer wait. If no merge is active, the compactor is
    /// starting or ending, and the writer goes on waiting.
    pub(super) fn may_interrupt<'j>(&mut self, jobs: impl Iterator<Item = &'j Compaction>) -> bool {
        let mut has_active = false;
        let mut must_wait = false;
        for job in jobs.filter(|job| job.active()) {
            has_active = true;
            // The loop does not end early, because `must_wait_for` must note the tables of every merge.
            if self.must_wait_for(job.into()) {
                must_wait = true;
            }
        }
        has_active && !must_wait
    }

    /// Whether the merge is about to start or to commit, or runs in this writer and has recorded no new table
    /// yet.
    fn must_wait_for(&mut self, job: Job) -> bool {
        let tables_before = *self.tables_before.entry(job.id).or_insert(job.tables);
        let Some(heartbeat_ms) = job.heartbeat_ms else { return true };
        // The merge of a killed writer counts as running for 30 more seconds, but its heartbeat is from
        // before the open.
        let is_own = heartbeat_ms >= self.opened_ms;
        is_own && job.tables == tables_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_waits_until_its_own_merge_has_recorded_another_table() {
        let opened_ms = 100;
        let mut progress = MergeProgress::new(opened_ms);
        let resumed = Job { id: 1, tables: 2, heartbeat_ms: Some(opened_ms) };
        assert!(progress.must_wait_for(resumed));
        let advanced = Job { tables: 3, ..resumed };
        assert!(!progress.must_wait_for(advanced));
        let uncommitted = Job { heartbeat_ms: None, ..advanced };
        assert!(progress.must_wait_for(uncommitted));
        let another = Job { id: 2, ..advanced };
        assert!(progress.must_wait_for(another));
        let of_killed_writer = Job { heartbeat_ms: Some(opened_ms - 1), ..resumed };
        assert!(!progress.must_wait_for(of_killed_writer));
    }
}
