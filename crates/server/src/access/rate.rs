//! Limits the calls per second of each token on this node.
//!
//! Authentication fetches the token's `Rate` from `Rates`, and each call then passes `Rate::take`. The method
//! is the generic cell rate algorithm, which needs one number for each token and no lock. The number is a
//! time, `paid_until_ns`. Each call moves it forward by the call's share of a second, starting from the
//! present if it lies in the past. A call is refused if it would move the time more than one second ahead.
//!
//! For example, at 10 calls per second each call adds 100 ms. An idle token can make 10 calls at once, and
//! then one call every 100 ms.
//!
//! Invariant: an idle token may make the calls of one second in a burst, and further calls only at the
//! configured rate.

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

#[derive(Debug)]
pub(crate) struct Rate {
    calls_per_second: NonZeroU32,
    started: Instant,
    /// The time until which the calls so far have used up the rate, in nanoseconds since `started`.
    paid_until_ns: AtomicU64,
}

impl Rates {
    /// Creates the table with this limit for each token. `None` means no limit.
    pub(crate) fn new(calls_per_second: Option<NonZeroU32>) -> Self {
        Self { calls_per_second, started: Instant::now(), tokens: Mutex::default() }
    }

    /// The rate of the token `id`; `None` without a limit. Entries are never removed, so call this only for
    /// tokens that the cluster knows.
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
    /// Counts a call. If the call exceeds the limit, the error is that limit in calls per second.
    pub(crate) fn take(&self) -> Result<(), NonZeroU32> {
        self.take_at(self.started.elapsed())
    }

    /// Counts a call at the time `now`, measured from `started`.
    fn take_at(&self, now: Duration) -> Result<(), NonZeroU32> {
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let share_ns = SECOND_NS / u64::from(self.calls_per_second.get());
        let latest_ns = now_ns.saturating_add(SECOND_NS);
        let advance = |paid_until_ns: u64| {
            let next_ns = paid_until_ns.max(now_ns).saturating_add(share_ns);
            (next_ns <= latest_ns).then_some(next_ns)
        };
        match self.paid_until_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, advance) {
            Ok(_) => Ok(()),
            Err(_) => Err(self.calls_per_second),
        }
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
        // Tries 100 calls at this time, and counts those that pass.
        let passed = |ms| (0..100).filter(|_| rate.take_at(at(ms)).is_ok()).count();
        assert_eq!(passed(5_000), 10, "the calls of a second");
        assert_eq!(passed(5_099), 0, "a tenth of a second has not passed");
        assert_eq!(passed(5_100), 1, "100 ms allow one call");
        assert_eq!(passed(5_350), 2, "250 ms more allow two calls");
        assert_eq!(passed(60_000), 10, "silence saves no more than a second");
        assert!(rates.of("b").unwrap().take_at(at(60_000)).is_ok(), "each token has a rate of its own");
        assert!(rates.of("a").unwrap().take_at(at(60_000)).is_err(), "on all of its connections together");
        assert!(Rates::new(None).of("a").is_none());
    }
}
