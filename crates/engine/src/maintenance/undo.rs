//! Ends the wait of compaction for [an undo](crate::state::undo): on request, or when it would take too much space.
//!
//! An open from a checkpoint has no history, so no segment can be rewritten until the earlier deletes have
//! left the window. A job that deletes a range in every run would prolong that wait forever. So a store with
//! too much garbage gives up its checkpoint. The next open replays the log, has the history, and compacts.
//! The same ends the wait for a stopped [feed](crate::state::feed_holds).

use super::tasks::Maintenance;
use crate::error::Result;
use crate::state::undo::KEY;
use crate::write::batch::Batch;
use crate::write::executor::Executor as _;
use crate::write::job::Job;

/// This many nearly empty files outside the batch log end the wait too.
const SURPLUS_FILES_MAX: u64 = 256;

impl Maintenance {
    /// Forgets the range deletes that could be undone, because a requested compaction puts space first.
    pub(super) fn give_up_undo(&self) -> Result<()> {
        if self.state.undo_window().is_none() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.contents.delete_system(KEY);
        self.committer.run(Job::Commit(Box::new(batch))).map(drop)
    }

    /// Whether the next open must build its index from the log.
    ///
    /// Short runs that each delete a range would make compaction wait forever. An index from the log has the history,
    /// so that run can compact. It frees at least as much as the live data, which pays for the slower open.
    pub(super) fn needs_history(&self) -> bool {
        let state = &self.state;
        if !state.options.auto_compact || !state.waits_for_history() {
            return false;
        }
        let deleted_bytes = state.undo_window().map_or(0, |window| window.deleted_bytes);
        // The retention reports an unreadable frame.
        let Ok(Some(retained)) = state.retained_bytes(state.published.tail()) else { return false };
        let table = state.log.segments.held();
        let framed = table.all().filter(|segment| segment.kind.has_frames());
        let total_bytes: u64 = framed.map(|segment| segment.input_bytes()).sum();
        let tolerated = 2 * (state.live_bytes() + retained) + state.options.segment_bytes;
        let mut unretained = table.logs().to_vec();
        unretained.retain(|log| log.last_sequence() < state.batches.oldest_or_next().0);
        total_bytes.saturating_sub(deleted_bytes) > tolerated
            || self.surplus_files(&unretained) > SURPLUS_FILES_MAX
    }

    /// Removes the checkpoint if the store [needs its history](Self::needs_history), and returns whether it does. The
    /// caller must hold the compaction lock.
    pub(crate) fn forgo_checkpoint(&self) -> bool {
        let is_forgone = !self.has_pending() && self.needs_history();
        if is_forgone {
            self.remove_unusable_checkpoints();
        }
        is_forgone
    }
}
