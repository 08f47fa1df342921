//! Exponential backoff with jitter, so that clients do not retry in step.

use std::time::Duration;

const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The backoff of one call or one node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// The next pause: doubles up to the maximum, then random between half of that and all of it.
    pub(super) fn next(&mut self) -> Duration {
        let whole = PAUSE_FIRST.saturating_mul(1 << self.attempts.min(16)).min(PAUSE_MAX);
        self.attempts += 1;
        let mut random = [0];
        // Without random bytes the pause is still valid; clients may only retry in step.
        let _in_step = getrandom::fill(&mut random);
        whole / 2 + whole / 2 * u32::from(random[0]) / 256
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_up_to_a_bound() {
        let mut backoff = Backoff::default();
        let waits: Vec<_> = (0..40).map(|_| backoff.next()).collect();
        assert!(waits[0] >= PAUSE_FIRST / 2 && waits[0] <= PAUSE_FIRST);
        assert!(waits[3] >= PAUSE_FIRST * 4);
        assert!(waits.iter().all(|wait| *wait <= PAUSE_MAX) && waits[39] >= PAUSE_MAX / 2);
    }
}
