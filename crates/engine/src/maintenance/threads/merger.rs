//! The merger task: it merges the runs of the index.
//!
//! It merges often while there are writes, down to one run when there are none, and at once when a range asks.
//!
//! A close cancels a merge of the merger task, but waits for a merge that a compaction or a checkpoint has
//! begun.
//!
//! A store that takes more than half of the memory waits much longer for a pause in the writes before it
//! merges. The merge would rewrite its spilled runs and evict hot pages. Ranges still start it at once.
//!
//! Invariant: the task sleeps without a timer only when a longer idle time would justify no further merge.

use std::time::Duration;

use crate::env::Uptime;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::LogOffset;
use crate::state::store_state::StoreState;

/// The pause during writes, and between merges.
const BUSY: Duration = Duration::from_millis(5);
/// The least pause without writes.
const TICK: Duration = Duration::from_millis(100);
/// If the store exceeds memory, a merge rewrites its spilled runs and evicts hot
/// pages. So the writers must be idle this many times longer before a merge starts.
const DISK_FACTOR: u32 = 32;

/// The state of the merger task.
#[derive(Debug)]
pub(super) struct Merger {
    /// The end of the log at the last run.
    seen: LogOffset,
    /// The uptime at which the task first saw that end.
    seen_at: Duration,
}

impl Merger {
    pub(super) fn new(state: &StoreState) -> Self {
        Self { seen: state.published.tail(), seen_at: Uptime::now().awake }
    }

    pub(super) fn run(&mut self, maintenance: &Maintenance) -> Option<Duration> {
        let state = &maintenance.state;
        let index = &state.index;
        let has_changed = index.merge_may_be_due.take() | index.merge_requested.take();
        let now = Uptime::now().awake;
        let tail = state.published.tail();
        if tail != self.seen {
            self.seen = tail;
            self.seen_at = now;
        }
        let idle = now.saturating_sub(self.seen_at);
        let is_cheap = idle.is_zero() || state.log.segments.now().fits_in_memory();
        let counted = if is_cheap { idle } else { idle / DISK_FACTOR };
        let records = index.current_records();
        // So that the merge does not treat expired entries as live.
        state.note_expiries();
        let has_more = index.maintain_until_close(state.view(), counted);
        if index.current_records() < records {
            // A much smaller index is worth a new checkpoint.
            maintenance.compaction_may_be_due.fire();
        }
        if !index.merge_requested.arm() {
            Some(Duration::ZERO)
        } else if has_more || idle.is_zero() {
            Some(BUSY)
        } else if has_changed || !index.merge_may_be_due.arm() {
            Some(TICK)
        } else {
            (counted < index.idle_time_max()).then(|| TICK.max(idle / 4))
        }
    }
}
