//! The delays between the runs of a task.
//!
//! Invariant: the periodic checks of all idle stores fall on the same instants, so they share their wakeups.

use std::time::Duration;

use crate::env::Uptime;
use crate::numbers::Timestamp;
use crate::state::store_state::StoreState;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// An idle store checks the wall clock and the free space this often, because no event reports their changes.
const IDLE_PERIOD: Duration = Duration::from_mins(1);

/// The delay until the next run: the shortest one that any step has asked for.
#[derive(Debug)]
pub(super) struct NextRun(Duration);

impl NextRun {
    /// The next check of an idle store.
    pub(super) fn idle() -> Self {
        Self(until_multiple_of(IDLE_PERIOD))
    }

    /// Asks for a run after at most `delay`.
    pub(super) fn within(&mut self, delay: Duration) {
        self.0 = self.0.min(delay);
    }

    pub(super) fn delay(&self) -> Duration {
        self.0
    }
}

/// The time until the machine's uptime is a multiple of `period`.
pub(super) fn until_multiple_of(period: Duration) -> Duration {
    period - Duration::from_nanos_u128(Uptime::now().awake.as_nanos() % period.as_nanos())
}

/// The time until `deadline`; `None` if only commits advance store time.
pub(super) fn until(state: &StoreState, deadline: Timestamp) -> Option<Duration> {
    let is_running = state.environment.clock.drives_store_time();
    is_running.then(|| Duration::from_nanos(deadline.0.saturating_sub(state.time.now().0)))
}
