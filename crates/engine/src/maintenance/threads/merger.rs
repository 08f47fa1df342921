//! The merger task: it merges the sorted runs of the ordered index.
//!
//! Each time, the task measures how long the log has not grown, and passes this *idle time* to the index. The
//! longer it is, the larger the merges that the index makes. So the task merges often while there are writes,
//! and down to one run when there are none. A range that reads several runs requests a merge at once.
//!
//! A store that takes more than half of the memory waits much longer for a pause in the writes before it
//! merges. The merge would rewrite its spilled runs and evict hot pages. Ranges still start a merge at once.
//!
//! A close cancels a merge of the merger task, but waits for a merge that a compaction or a checkpoint has
//! begun.
//!
//! Invariant: the task sleeps without a timer only when a longer idle time would justify no further merge.

use std::time::Duration;

use crate::env::Uptime;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::LogOffset;
use crate::state::store_state::StoreState;

/// The pause during writes, and between merges.
const BUSY_PAUSE: Duration = Duration::from_millis(5);
/// The least pause without writes.
const IDLE_PAUSE_MIN: Duration = Duration::from_millis(100);
/// A store that does not fit into memory must be idle this many times longer before a merge starts.
const DISK_FACTOR: u32 = 32;

#[derive(Debug)]
pub(super) struct Merger {
    /// The end of the log at the last run.
    last_tail: LogOffset,
    /// The uptime at which the task first saw `last_tail`.
    idle_since: Duration,
}

impl Merger {
    pub(super) fn new(state: &StoreState) -> Self {
        Self { last_tail: state.published.tail(), idle_since: Uptime::now().awake }
    }

    /// Makes one round of merges. Returns the delay until the next round, or `None` to sleep until a trigger
    /// fires.
    pub(super) fn run(&mut self, maintenance: &Maintenance) -> Option<Duration> {
        let state = &maintenance.state;
        let index = &state.index;
        let may_be_due = index.merge_may_be_due.take();
        let is_requested = index.merge_requested.take();
        let has_changed = may_be_due || is_requested;
        let now = Uptime::now().awake;
        let tail = state.published.tail();
        if tail != self.last_tail {
            self.last_tail = tail;
            self.idle_since = now;
        }
        let idle = now.saturating_sub(self.idle_since);
        let is_cheap = idle.is_zero() || state.log.segments.now().fits_in_memory();
        let counted_idle = if is_cheap { idle } else { idle / DISK_FACTOR };

        let records_before = index.current_records();
        // Without this call, the merge would treat expired entries as live.
        state.note_expiries();
        let has_more = index.maintain_until_close(state.view(), counted_idle);
        if index.current_records() < records_before {
            // A much smaller index is worth a new checkpoint.
            maintenance.compaction_may_be_due.fire();
        }

        // Arming a trigger fails if the trigger has fired during this round.
        let is_requested_again = !index.merge_requested.arm();
        if is_requested_again {
            return Some(Duration::ZERO);
        }
        if has_more || idle.is_zero() {
            return Some(BUSY_PAUSE);
        }
        if has_changed {
            return Some(IDLE_PAUSE_MIN);
        }
        let may_be_due_again = !index.merge_may_be_due.arm();
        if may_be_due_again {
            return Some(IDLE_PAUSE_MIN);
        }
        // Only a longer idle time can justify another merge. The pauses grow with the idle time.
        let may_merge_later = counted_idle < index.idle_time_max();
        if may_merge_later { Some(IDLE_PAUSE_MIN.max(idle / 4)) } else { None }
    }
}
