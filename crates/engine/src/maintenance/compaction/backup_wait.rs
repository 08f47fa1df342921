//! Lets a requested compaction wait for a continuous backup.
//!
//! A continuous backup [holds](crate::state::log_holds) the last log segment that it has seen, even if it has
//! copied all commits there. No compaction may take that segment or a later one. So before a requested
//! compaction begins, it does this:
//!
//! 1. It seals the active segment, so that the backup can move its hold to a new segment.
//! 2. It lists the log segments that it wants to take. These have no commit in the batch log.
//! 3. It waits up to half a minute, until a round has moved the hold past these segments.
//!
//! Invariant: a requested compaction takes the commits that had left the batch log before it, or reports
//! their segments.

use std::sync::Arc;
use std::time::Duration;

use crate::error::{ErrorKind, Result};
use crate::format::segment_header;
use crate::log::commit_search::CommitSearch;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;

/// The time between two checks of the hold.
const PAUSE: Duration = Duration::from_millis(20);
/// The pauses add up to half a minute. A remote backup needs two rounds, because each round reports the
/// progress of the round before.
const PAUSES_MAX: u32 = 1500;

impl Maintenance {
    /// Waits for a backup to release the log, and returns the number of segments that it still keeps from the
    /// compaction. The caller must not hold the compaction lock, because a round of the backup may need it.
    pub(super) fn wait_for_backup(&self, limiter: &RateLimiter<'_>) -> Result<u64> {
        let state = &self.state;
        if self.count_held(state.log.segments.held().logs()) == 0 {
            return Ok(0);
        }
        let logs = self.seal_unretained()?;
        for _ in 0..PAUSES_MAX {
            if self.count_held(&logs) == 0 {
                break;
            }
            // Only a store with background threads waits, and only if the next round is likely within
            // seconds.
            let is_wait_useful = state.environment.background && state.expects_backup_round();
            if !is_wait_useful {
                break;
            }
            limiter.check_cancelled()?;
            state.environment.clock.sleep(PAUSE);
        }
        Ok(self.count_held(&logs))
    }

    /// Seals the active segment if it has no retained commit. Returns the log segments to wait for: the
    /// sealed ones without a retained commit, up to the last one that has any commit.
    fn seal_unretained(&self) -> Result<Vec<Arc<Segment>>> {
        let state = &self.state;
        let _compacting = state.exclude_compaction();
        self.release_old_versions();
        self.roll_if_compactable()?;
        let table = state.log.segments.held();
        let mut logs = table.logs().to_vec();
        let _active = logs.pop();
        logs.retain(|log| log.last_sequence() < state.batches.oldest_or_next().0);

        // Drop the segments at the end that have no commit. Each prune of the batch log and each roll writes
        // frames of its own, so a repeated compaction would otherwise find a held segment every time.
        let search = CommitSearch::new(table);
        while let Some(last) = logs.last() {
            let has_commit = match search.next_from(last.id, segment_header::LENGTH) {
                Ok(next_commit) => next_commit.is_some_and(|commit| commit.segment == last.id),
                // The compaction reports the damage.
                Err(error) if error.kind() == ErrorKind::Damaged => break,
                Err(error) => return Err(error),
            };
            if has_commit {
                break;
            }
            logs.pop();
        }
        Ok(logs)
    }

    /// The number of `logs` from the first segment that a backup holds to the end.
    fn count_held(&self, logs: &[Arc<Segment>]) -> u64 {
        logs.iter().skip_while(|log| !self.state.is_held_for_backup(log)).count() as u64
    }
}
