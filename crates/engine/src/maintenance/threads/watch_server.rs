//! The watch task: it wakes the watches after commits.
//!
//! A commit wakes only this task, through a [`WatchWaker`]. The task then runs one round, in which it wakes
//! all waiting watches. So the cost of a commit does not depend on the number of watches.
//!
//! Waking the task's thread still costs a writer about a third of a put. So while commits come fast and
//! concern no watch, the task *pauses* after each round: it ignores wakeups, and runs again on a timer. The
//! next event then reaches its watch up to [`PAUSE`] later.
//!
//! Invariant: a round follows each pause, so an ignored wakeup loses no event.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};
use std::time::Duration;

use crate::env::Uptime;
use crate::maintenance::tasks::Maintenance;

const PAUSE: Duration = Duration::from_millis(1);
/// The pauses begin after this many commits in a row that concern no watch.
const UNWATCHED_COMMITS_MIN: u64 = 256;
/// A pause is worth its delay only if more than this many commits come in its time.
const COMMITS_PER_PAUSE_MIN: u128 = 2;

/// The state of the watch task. After its drop, commits wake the watches directly.
pub(super) struct WatchServer {
    maintenance: Arc<Maintenance>,
    /// Shared with the [`WatchWaker`], which ignores wakeups while this is set.
    is_pausing: Arc<AtomicBool>,
    commit_rate: CommitRate,
}

impl WatchServer {
    pub(super) fn new(maintenance: Arc<Maintenance>, is_pausing: Arc<AtomicBool>) -> Self {
        Self { maintenance, is_pausing, commit_rate: CommitRate::new(Uptime::now().awake) }
    }

    /// Runs one round. Returns the length of the pause that follows, or `None` to sleep until the next
    /// wakeup.
    pub(super) fn serve(&mut self) -> Option<Duration> {
        let state = &self.maintenance.state;
        // A swap and not a store, so that this round sees the commits whose wakeups were ignored.
        self.is_pausing.swap(false, Ordering::AcqRel);
        state.wakeups.wake_all();
        let is_unwatched = state.idle_watches.have_stayed_idle(state.wakeups.watches());
        let now = Uptime::now().awake;
        let is_pause_due = self.commit_rate.is_pause_due(now, state.published.sequence().0, is_unwatched);
        if !is_pause_due {
            return None;
        }
        self.is_pausing.swap(true, Ordering::AcqRel);
        Some(PAUSE)
    }
}

impl Drop for WatchServer {
    fn drop(&mut self) {
        self.maintenance.state.wakeups.stop();
    }
}

/// Wakes the watch task, unless it pauses.
pub(super) struct WatchWaker {
    pub(super) task: Waker,
    pub(super) is_pausing: Arc<AtomicBool>,
}

impl Wake for WatchWaker {
    fn wake(self: Arc<Self>) {
        // This only reads the flag. It is a read-modify-write, so that the round after the pause sees the
        // commit of this thread.
        let is_pausing = self.is_pausing.fetch_or(false, Ordering::AcqRel);
        if !is_pausing {
            self.task.wake_by_ref();
        }
    }
}

/// Measures the commits between two rounds, to decide on a pause.
struct CommitRate {
    /// The uptime at the last round.
    time: Duration,
    /// The newest sequence at the last round. It starts at `u64::MAX`, so the first round counts no commits.
    sequence: u64,
    /// The number of commits since a commit last concerned a watch.
    unwatched_commits: u64,
}

impl CommitRate {
    fn new(time: Duration) -> Self {
        Self { time, sequence: u64::MAX, unwatched_commits: 0 }
    }

    /// Records a round, and returns whether a pause should follow it. `is_unwatched` says that no commit
    /// since the last round has concerned a watch.
    fn is_pause_due(&mut self, time: Duration, sequence: u64, is_unwatched: bool) -> bool {
        let commits = sequence.saturating_sub(self.sequence);
        let elapsed = time.saturating_sub(self.time);
        let unwatched_commits = if is_unwatched { self.unwatched_commits + commits } else { 0 };
        *self = Self { time, sequence, unwatched_commits };
        // This is `commits / elapsed > COMMITS_PER_PAUSE_MIN / PAUSE`, without a division.
        let is_fast = u128::from(commits) * PAUSE.as_nanos() > COMMITS_PER_PAUSE_MIN * elapsed.as_nanos();
        is_fast && unwatched_commits >= UNWATCHED_COMMITS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::{CommitRate, Duration, PAUSE};

    #[test]
    fn only_many_fast_commits_without_an_event_cause_a_pause() {
        let mut time = Duration::ZERO;
        let mut sequence = 1000;
        let mut commit_rate = CommitRate::new(time);
        // The rounds are one pause apart. Each has: its new commits, whether they concern no watch, and
        // whether a pause is due.
        let rounds = [
            (0, true, false),
            (200, true, false), // Fewer than 256 unwatched commits so far.
            (200, true, true),
            (0, true, false), // Too slow.
            (2, true, false), // Too slow.
            (50, true, true),
            (500, false, false), // A watch had an event, which resets the count.
            (200, true, false),
        ];
        for (commits, is_unwatched, is_due) in rounds {
            time += PAUSE;
            sequence += commits;
            assert_eq!(commit_rate.is_pause_due(time, sequence, is_unwatched), is_due, "at {sequence}");
        }
    }
}
