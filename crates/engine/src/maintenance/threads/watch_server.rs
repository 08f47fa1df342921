//! The watch task: it wakes the watches after commits.
//!
//! A wakeup of its thread costs a writer about a third of a put. So the task pauses between its rounds while fast commits
//! concern no watch. The next event then comes up to [`PAUSE`] later.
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
/// A pause pays only if it saves this many wakeups.
const COMMITS_PER_PAUSE_MIN: u128 = 10;

/// The state of the watch task. After its drop, commits wake the watches directly.
pub(super) struct WatchServer {
    maintenance: Arc<Maintenance>,
    is_pausing: Arc<AtomicBool>,
    pace: Pace,
}

impl WatchServer {
    pub(super) fn new(maintenance: Arc<Maintenance>, is_pausing: Arc<AtomicBool>) -> Self {
        Self { maintenance, is_pausing, pace: Pace::new(Uptime::now().awake) }
    }

    pub(super) fn serve(&mut self) -> Option<Duration> {
        let state = &self.maintenance.state;
        self.is_pausing.swap(false, Ordering::AcqRel);
        state.wakeups.wake_all();
        let is_unwatched = state.idle_watches.have_stayed_idle(state.wakeups.watches());
        if !self.pace.is_pause_due(Uptime::now().awake, state.published.sequence().0, is_unwatched) {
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
        // A read-modify-write, so that the round after the pause sees the commit of this thread.
        if !self.is_pausing.fetch_or(false, Ordering::AcqRel) {
            self.task.wake_by_ref();
        }
    }
}

/// The uptime and the sequence of the last round, and the commits since a watch had work.
struct Pace {
    time: Duration,
    sequence: u64,
    unwatched_commits: u64,
}

impl Pace {
    fn new(time: Duration) -> Self {
        Self { time, sequence: u64::MAX, unwatched_commits: 0 }
    }

    fn is_pause_due(&mut self, time: Duration, sequence: u64, is_unwatched: bool) -> bool {
        let commits = sequence.saturating_sub(self.sequence);
        let elapsed = time.saturating_sub(self.time);
        let unwatched_commits = if is_unwatched { self.unwatched_commits + commits } else { 0 };
        *self = Self { time, sequence, unwatched_commits };
        let is_fast = u128::from(commits) * PAUSE.as_nanos() > COMMITS_PER_PAUSE_MIN * elapsed.as_nanos();
        is_fast && unwatched_commits >= UNWATCHED_COMMITS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, PAUSE, Pace};

    #[test]
    fn only_many_fast_commits_without_an_event_cause_a_pause() {
        let mut time = Duration::ZERO;
        let mut sequence = 1000;
        let mut pace = Pace::new(time);
        let rounds = [
            (0, true, false),
            (200, true, false),
            (200, true, true),
            (0, true, false),
            (5, true, false),
            (50, true, true),
            (500, false, false),
            (200, true, false),
        ];
        for (commits, is_unwatched, is_due) in rounds {
            time += PAUSE;
            sequence += commits;
            assert_eq!(pace.is_pause_due(time, sequence, is_unwatched), is_due, "at {sequence}");
        }
    }
}
