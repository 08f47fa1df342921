//! Limits the calls per second of each token on this node.
//!
//! Invariant: an idle token may make the calls of one second in a burst, and further calls only at the
//! configured rate. This is the generic cell rate algorithm: one number for each token, changed without a
//! lock.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const SECOND_NS: u64 = 1_000_000_000;

/// The rates of all tokens that have called since the node was started.
#[derive(Debug)]
pub(crate) struct Rates {
    calls_per_second: Option<NonZeroU32>,
    started: Instant,
    tokens: Mutex<HashMap<String, Arc<Rate>>>,
}

/// The rate of one token.
#[derive(Debug)]
pub(crate) struct Rate {
    calls_per_second: NonZeroU32,
    started: Instant,
    /// When all calls so far would have come at the configured rate, in nanoseconds since `started`.
    paid_until_ns: AtomicU64,
}

impl Rates {
    /// Rates with this limit for each token, or none.
    pub(crate) fn new(calls_per_second: Option<NonZeroU32>) -> Self {
        Self { calls_per_second, started: Instant::now(), tokens: Mutex::default() }
    }

    /// The rate of the token `id`; `None` without a limit. Only for tokens that the cluster knows, so that
    /// their number is bounded.
    pub(crate) fn of(&self, id: &str) -> Option<Arc<Rate>> {
        let calls_per_second = self.calls_per_second?;
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(rate) = tokens.get(id) {
            return Some(Arc::clone(rate));
        }
        let rate =
            Arc::new(Rate { calls_per_second, started: self.started, paid_until_ns: AtomicU64::new(0) });
        tokens.insert(id.to_owned(), Arc::clone(&rate));
        Some(rate)
    }
}

impl Rate {
    /// Counts a call. Returns the limit if the call exceeds it.
    pub(crate) fn take(&self) -> Result<(), NonZeroU32> {
        self.take_at(self.started.elapsed())
    }

    fn take_at(&self, now: Duration) -> Result<(), NonZeroU32> {
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let share_ns = SECOND_NS / u64::from(self.calls_per_second.get());
        let taken = self.paid_until_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |paid_until_ns| {
            let next_ns = paid_until_ns.max(now_ns).saturating_add(share_ns);
            (next_ns <= now_ns.saturating_add(SECOND_NS)).then_some(next_ns)
        });
        taken.map(|_| ()).map_err(|_| self.calls_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f24_a_token_gets_a_burst_of_one_second_and_then_its_rate() {
        let rates = Rates::new(NonZeroU32::new(10));
        let rate = rates.of("a").unwrap();
        let at = |ms| Duration::from_millis(ms);
        let passed = |ms| (0..100).filter(|_| rate.take_at(at(ms)).is_ok()).count();
        assert_eq!(passed(5_000), 10, "the calls of a second");
        assert_eq!(passed(5_099), 0, "a tenth of a second has not passed");
        assert_eq!(passed(5_100), 1);
        assert_eq!(passed(5_350), 2);
        assert_eq!(passed(60_000), 10, "silence saves no more than a second");
        assert!(rates.of("b").unwrap().take_at(at(60_000)).is_ok(), "each token has a rate of its own");
        assert!(rates.of("a").unwrap().take_at(at(60_000)).is_err(), "on all of its connections together");
        assert!(Rates::new(None).of("a").is_none());
    }
}
