//! Decides which of the waiting jobs can share one write and one sync.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::write::batch::{Batch, Operation, Span};
use crate::write::committer::Committer;
use crate::write::job::Job;

impl Committer {
    /// How many of the first jobs can share a group; at least one.
    pub(super) fn first_group_length(&self, jobs: &[Job]) -> usize {
        if jobs.len() == 1 {
            return 1;
        }
        let mut request_ids = BTreeSet::new();
        for (at, job) in jobs.iter().enumerate() {
            let Job::Commit(batch) = job else { continue };
            // A repeated request begins a new group, so that it finds the recorded result of its first
            // attempt.
            if let Some(id) = batch.request() {
                let is_first_attempt = request_ids.insert(id);
                if !is_first_attempt {
                    return at;
                }
            }
            // A large range delete is a group of its own, because only then may it write a range tombstone.
            if self.may_delete_large_range(batch, &jobs[..at]) {
                return at.max(1);
            }
            // The queue does not know how many bytes of stream files a commit copies, so it ends its group.
            if batch.contents.summary.has_stream_file {
                return at + 1;
            }
        }
        jobs.len()
    }

    /// Whether a commit may delete a range that is large enough for a range tombstone. `earlier_jobs` precede
    /// it in its group. Costs a few searches of the index.
    fn may_delete_large_range(&self, batch: &Batch, earlier_jobs: &[Job]) -> bool {
        if !batch.contents.summary.has_ranges {
            return false;
        }
        let threshold = self.state.log.reserve.range_tombstone_keys(self.state.options.range_tombstone_keys);
        let entries = |job: &Job| job.batch().map_or(0, |batch| batch.contents.entries());
        let mut earlier_entries: Option<usize> = None;
        let mut keyspace = batch.keyspace;
        for operation in &batch.contents.operations {
            match operation {
                Operation::Enter(place) => keyspace = place.keyspace,
                Operation::DeleteRange { lower, upper } => {
                    let bound = |bound: &Bound<Span>| bound.map(|span| batch.contents.bytes(span).to_vec());
                    let (lower, upper) = keyspace.bounds((bound(lower), bound(upper)));
                    let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
                    let stored = self.state.index.count_about(keyspace.keys(), bounds);
                    let stored = usize::try_from(stored).unwrap_or(usize::MAX);
                    // Earlier jobs of the group may add keys to the range.
                    let added =
                        *earlier_entries.get_or_insert_with(|| earlier_jobs.iter().map(entries).sum());
                    if stored.saturating_add(added) >= threshold {
                        return true;
                    }
                }
                _ => {}
            }
        }
        false
    }
}
