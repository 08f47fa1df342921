//! Postpones automatic compactions that would make retained commits unreadable, as after a wrong delete.
//!
//! Invariant: a compaction waits for at most two lengths of the batch log, and for at most two days.

use std::time::Duration;

use crate::env::Uptime;
use crate::numbers::Sequence;
use crate::state::store_state::StoreState;

/// The batch log of an idle store never moves, so time ends the wait too.
const WAIT_MAX: Duration = Duration::from_hours(24);

/// The wait of a compaction that is due.
#[derive(Debug, Default)]
pub(super) struct Postponement(Option<Wait>);

#[derive(Clone, Copy, Debug)]
struct Wait {
    /// The wait ends when the batch log begins with this commit.
    until: Sequence,
    since: Duration,
    is_renewed: bool,
}

impl Wait {
    fn is_over(self, oldest_batch: Sequence, now: Duration) -> bool {
        oldest_batch >= self.until || now >= self.since + WAIT_MAX
    }
}

impl Postponement {
    /// Whether the compaction must wait.
    pub(super) fn lasts(&mut self, state: &StoreState, is_due: bool) -> bool {
        if !is_due || !state.should_postpone_compaction() {
            self.0 = None;
            return false;
        }
        self.advance(state.batches.oldest_or_next(), state.pins.history_begin(), Uptime::now().awake)
    }

    fn advance(&mut self, oldest_batch: Sequence, history_begin: Sequence, now: Duration) -> bool {
        let new = Wait { until: history_begin, since: now, is_renewed: false };
        let wait = self.0.get_or_insert(new);
        // A delete during the first wait gets a whole wait of its own.
        if wait.is_over(oldest_batch, now) && !wait.is_renewed && history_begin > wait.until {
            *wait = Wait { is_renewed: true, ..new };
        }
        !wait.is_over(oldest_batch, now)
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{Duration, Postponement, Sequence, WAIT_MAX};

    #[test]
    fn f37_a_postponement_ends_with_the_batch_log_or_a_day_and_is_renewed_once() {
        let lasts = |steps: &[(u64, u64, Duration)]| {
            let mut postponement = Postponement::default();
            let step =
                |&(oldest, begin, now): &_| postponement.advance(Sequence(oldest), Sequence(begin), now);
            Vec::from_iter(steps.iter().map(step))
        };
        let zero = Duration::ZERO;
        assert_eq!(lasts(&[(1, 10, zero), (9, 10, WAIT_MAX / 2), (9, 10, WAIT_MAX)]), [true, true, false]);
        assert_eq!(lasts(&[(1, 10, zero), (10, 20, zero), (20, 30, zero)]), [true, true, false]);
    }
}
