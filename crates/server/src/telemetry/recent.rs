//! The last minute: rates and durations of calls, and the rate of applied entries.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::calls::{CALLS, Calls};
use super::durations::Counted;

/// The interval between samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The number of samples: a minute's worth.
const SAMPLES: usize = 31;
/// The period for a rate: short enough to show changes, long enough to be steady.
const RATE_PERIOD: Duration = Duration::from_secs(10);

/// Regular samples of the counters.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    samples: Mutex<VecDeque<Sample>>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    calls: [Counted; CALLS.len()],
    applied: u64,
}

/// The recent activity of one kind of call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallRate {
    pub(crate) call: &'static str,
    pub(crate) per_second: f64,
    /// The durations of the last minute.
    pub(crate) counted: Counted,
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

    /// The recent rate of commits per second.
    pub(crate) fn applied_per_second(&self, applied: u64) -> f64 {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        baseline(&samples)
            .map_or(0.0, |sample| rate(applied.saturating_sub(sample.applied), sample.at.elapsed()))
    }

    /// The kinds of calls that occurred in the last minute.
    pub(crate) fn calls(&self, calls: &Calls) -> Vec<CallRate> {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        let (Some(oldest), Some(baseline)) = (samples.front(), baseline(&samples)) else {
            return Vec::new();
        };
        let now = calls.durations();
        let kinds = CALLS.iter().enumerate().map(|(kind, call)| CallRate {
            call,
            per_second: rate(now[kind].since(&baseline.calls[kind]).count(), baseline.at.elapsed()),
            counted: now[kind].since(&oldest.calls[kind]),
        });
        kinds.filter(|kind| kind.counted.count() > 0).collect()
    }
}

/// The newest sample that is old enough for a rate, or else the oldest one.
fn baseline(samples: &VecDeque<Sample>) -> Option<&Sample> {
    samples.iter().rev().find(|sample| sample.at.elapsed() >= RATE_PERIOD).or(samples.front())
}

#[expect(clippy::cast_precision_loss, reason = "people read it")]
fn rate(count: u64, time: Duration) -> f64 {
    // Without this minimum, a single call right after a sample would look like a high rate.
    count as f64 / time.as_secs_f64().max(1.0)
}
