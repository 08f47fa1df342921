//! Lets a requested compaction wait for a continuous backup.
//!
//! A backup [holds](crate::state::log_holds) the last segment that it has seen, even if it has all its commits. So the
//! compaction first seals that segment, and the next round then moves the hold.
//!
//! Invariant: a requested compaction takes the commits that had left the batch log before it, or reports their segments.

use std::sync::Arc;
use std::time::Duration;

use crate::error::{ErrorKind, Result};
use crate::format::segment_header;
use crate::log::commit_search::CommitSearch;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;

const PAUSE: Duration = Duration::from_millis(20);
/// The pauses add up to half a minute. A remote backup needs two rounds, because each reports the progress of the round
/// before.
const PAUSES_MAX: u32 = 1500;

impl Maintenance {
    /// Returns the number of segments that a backup still keeps from the compaction. The caller must not hold the
    /// compaction lock, because a round may need it.
    pub(super) fn wait_for_backup(&self, limiter: &RateLimiter<'_>) -> Result<u64> {
        let state = &self.state;
        if self.count_held(state.log.segments.held().logs()) == 0 {
            return Ok(0);
        }
        let logs = self.seal_unretained()?;
        for _ in 0..PAUSES_MAX {
            if self.count_held(&logs) == 0 || !state.environment.background || !state.expects_backup_round() {
                break;
            }
            limiter.check_cancelled()?;
            state.environment.clock.sleep(PAUSE);
        }
        Ok(self.count_held(&logs))
    }

    /// Seals the active segment if possible. Returns the sealed log segments up to the last one whose commits
    /// have all left the batch log.
    fn seal_unretained(&self) -> Result<Vec<Arc<Segment>>> {
        let state = &self.state;
        let _compacting = state.exclude_compaction();
        self.release_old_versions();
        self.roll_if_compactable()?;
        let table = state.log.segments.held();
        let mut logs = table.logs().to_vec();
        let _active = logs.pop();
        logs.retain(|log| log.last_sequence() < state.batches.oldest_or_next().0);
        // Each prune and each roll writes frames of its own. They must not make the next attempt fail again.
        let search = CommitSearch::new(table);
        while let Some(last) = logs.last() {
            match search.next_from(last.id, segment_header::LENGTH) {
                Ok(Some(commit)) if commit.segment == last.id => break,
                Ok(_) => logs.pop(),
                // The compaction reports the damage.
                Err(error) if error.kind() == ErrorKind::Damaged => break,
                Err(error) => return Err(error),
            };
        }
        Ok(logs)
    }

    /// The number of `logs` from the first segment that a backup holds to the end.
    fn count_held(&self, logs: &[Arc<Segment>]) -> u64 {
        logs.iter().skip_while(|log| !self.state.is_held_for_backup(log)).count() as u64
    }
}
