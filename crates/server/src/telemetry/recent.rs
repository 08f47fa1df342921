//! The recent activity of a server, for the status page: the rates and durations of calls, and the rate of
//! commits.
//!
//! The counters of a server only grow. A task of the HTTP listener therefore copies them into a *sample*
//! every two seconds, and `Recent` keeps the samples of the last minute. Each figure is the difference
//! between the present counters and one sample:
//!
//! - Durations use the oldest sample, so they cover up to a minute.
//! - Rates use the *baseline*, a sample that is about ten seconds old.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::calls::{CALLS, Calls};
use super::durations::Counted;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The number of samples that are kept. Their 30 intervals span a minute.
const SAMPLES: usize = 31;
/// The period for a rate: short enough to show changes, long enough to be steady.
const RATE_PERIOD: Duration = Duration::from_secs(10);

/// Regular samples of the counters.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    /// The oldest sample is at the front.
    samples: Mutex<VecDeque<Sample>>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    /// The histogram of each kind of call, in the order of `CALLS`.
    calls: [Counted; CALLS.len()],
    /// The sequence of the last commit that the server had.
    applied: u64,
}

/// The recent activity of one kind of call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallRate {
    /// The name of the kind, such as `get`.
    pub(crate) call: &'static str,
    pub(crate) per_second: f64,
    /// The durations of the last minute.
    pub(crate) durations: Counted,
}

impl Recent {
    /// Takes a sample if it is due. `applied` is the last commit that the server has.
    pub(crate) fn sample(&self, calls: &Calls, applied: u64) {
        let now = Instant::now();
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.back().is_some_and(|last| now - last.at < SAMPLE_INTERVAL) {
            return;
        }
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(Sample { at: now, calls: calls.durations(), applied });
    }

    /// The recent rate of commits per second. `applied` is the last commit that the server has.
    pub(crate) fn applied_per_second(&self, applied: u64) -> f64 {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(baseline) = baseline(&samples) else { return 0.0 };
        rate(applied.saturating_sub(baseline.applied), baseline.at.elapsed())
    }

    /// The kinds of calls that occurred in the last minute.
    pub(crate) fn calls(&self, calls: &Calls) -> Vec<CallRate> {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let (Some(oldest), Some(baseline)) = (samples.front(), baseline(&samples)) else {
            return Vec::new();
        };
        let present = calls.durations();
        let mut rates = Vec::new();
        for (kind, call) in CALLS.into_iter().enumerate() {
            let since_baseline = present[kind].since(&baseline.calls[kind]);
            let per_second = rate(since_baseline.count(), baseline.at.elapsed());
            let durations = present[kind].since(&oldest.calls[kind]);
            if durations.count() > 0 {
                rates.push(CallRate { call, per_second, durations });
            }
        }
        rates
    }
}

/// The newest sample that is at least `RATE_PERIOD` old, or else the oldest sample.
fn baseline(samples: &VecDeque<Sample>) -> Option<&Sample> {
    samples.iter().rev().find(|sample| sample.at.elapsed() >= RATE_PERIOD).or(samples.front())
}

#[expect(clippy::cast_precision_loss, reason = "people read it")]
fn rate(count: u64, time: Duration) -> f64 {
    // Without this minimum, a single call right after a sample would look like a high rate.
    count as f64 / time.as_secs_f64().max(1.0)
}
