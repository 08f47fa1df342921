//! Steps 3 and 4 of an open: decides which commits stay readable, and builds the indexes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Loader;
use super::log::SettledLog;
use crate::error::Result;
use crate::index::{Index, View};
use crate::log::commit_search::CommitSearch;
use crate::log::segment_table::SegmentTable;
use crate::numbers::{SegmentId, Sequence};
use crate::open::checkpoint::end_read_ahead_if_large;
use crate::open::ranges::RangeLoader;
use crate::open::rebuild::IndexBuilder;
use crate::state::batch_log::BatchLog;
use crate::state::log_entries::LogEntries;
use crate::state::time::StoreTime;
use crate::write::range_tombstones::LiveRangeTombstones;

/// The result of step 3.
pub(super) struct RetainedCommits {
    pub(super) time: StoreTime,
    pub(super) batches: BatchLog,
    /// The first commit of the history that the index will have. The files may have a longer one.
    pub(super) history_begin: Sequence,
}

/// The result of step 4.
pub(super) struct BuiltIndexes {
    pub(super) index: Index<LogEntries>,
    pub(super) range_tombstones: LiveRangeTombstones,
}

impl RetainedCommits {
    pub(super) fn new(
        loader: &Loader<'_>,
        log: &SettledLog,
        checkpoint_index: Option<&Index<LogEntries>>,
    ) -> Self {
        let Loader { options, policy, environment, .. } = loader;
        let time = StoreTime::new(Arc::clone(&environment.clock), log.state.time);
        let first_retained = log.state.retention_watermark.max(Sequence(1));
        let next_commit = log.state.last_sequence.next();
        let batches = batches_of(&log.segments, first_retained, next_commit);
        // The index of a checkpoint lacks the older versions, so its history is empty, and begins at the next
        // commit.
        let has_old_versions = checkpoint_index.is_none() && log.recorded_history.0 > 0 && !policy.skips();
        let keeps_history = has_old_versions && options.history_bytes != Some(0);
        let history_begin =
            if keeps_history { log.recorded_history.max(batches.oldest_or_next()) } else { next_commit };
        Self { time, batches, history_begin }
    }

    /// The history includes the versions that its first commit replaced, so views reach one commit further.
    /// If the files have all from commit 5 on and the batch log begins at 8, the history begins at 8, and the
    /// oldest view is that of commit 7.
    fn oldest_view(&self) -> Sequence {
        Sequence(self.history_begin.0 - 1)
    }
}

impl Loader<'_> {
    /// Builds the indexes from the entries in `builder`, on top of the index of the checkpoint if there is one.
    pub(super) fn build_indexes(
        &self,
        log: &SettledLog,
        retained: &RetainedCommits,
        builder: IndexBuilder,
        checkpoint_index: Option<Index<LogEntries>>,
        mut ranges: RangeLoader,
    ) -> Result<BuiltIndexes> {
        let segments = &log.segments;
        // This step reads single entries. The system's read-ahead is worth its cost only if the pages stay in
        // memory, so a large store turns it off before this step, and a small store after it.
        let fits_in_memory = end_read_ahead_if_large(segments);

        if let Some(index) = &checkpoint_index {
            ranges.restore(index, segments)?;
        }
        self.counters.replayed_bytes.store(builder.replayed_bytes, Ordering::Relaxed);
        // This view has the time that the log records. Step 6 handles the entries that have expired since.
        let now = View { sequence: log.state.last_sequence, tail: log.tail, time: log.state.time };
        let alignment = self.identity.alignment.bytes();
        let index = builder.finish(checkpoint_index, (retained.oldest_view(), now), segments, alignment);
        index.resume_after(now.sequence);
        let range_tombstones = ranges.finish(&self.dir, &index, segments, now.sequence)?;

        if fits_in_memory {
            for segment in segments.now().all() {
                segment.advise_random();
                segment.allow_preload();
            }
        }
        Ok(BuiltIndexes { index, range_tombstones })
    }
}

/// The commits from `retention_watermark` up to `next` that the log contains.
fn batches_of(segments: &SegmentTable, retention_watermark: Sequence, next: Sequence) -> BatchLog {
    if retention_watermark >= next {
        return BatchLog::new(retention_watermark, next);
    }
    let first = match CommitSearch::new(segments.held()).next_from(SegmentId(0), 0) {
        Ok(Some(commit)) => commit.header.sequence,
        Ok(None) => next,
        // If the first header is unreadable, the retention watermark applies, and reading the commit reports the
        // damage.
        Err(_) => retention_watermark,
    };
    BatchLog::new(retention_watermark.max(first), next)
}
