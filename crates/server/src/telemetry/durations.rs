//! A histogram of durations, for the metrics and the status page.
//!
//! Any thread records into `Durations`. `Durations::read` copies the counters into a `Counted`, and all
//! figures are computed from such copies. The buckets have fixed upper bounds, so a percentile is the bound
//! of a bucket: a duration of 20 µs is reported as "at most 25 µs".
//!
//! Invariant: recording needs two atomic additions and no lock. A reader sees each duration in one bucket,
//! and a count that equals the sum of the buckets.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of all buckets but the last, in microseconds: from a read in memory to the longest call.
const BOUNDS_US: [u64; 19] = [
    10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];
/// The last bucket has no bound, and takes all longer durations.
const BUCKETS: usize = BOUNDS_US.len() + 1;

/// A histogram that is being recorded: the number of durations in each bucket, and their sum.
#[derive(Debug, Default)]
pub struct Durations {
    buckets: [AtomicU64; BUCKETS],
    sum_ns: AtomicU64,
}

/// A copy of the counters of a histogram at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counted {
    buckets: [u64; BUCKETS],
    sum_ns: u64,
}

impl Durations {
    /// Counts `duration` in the first bucket whose bound it does not exceed.
    pub fn record(&self, duration: Duration) {
        let us = duration.as_micros();
        let bucket = BOUNDS_US.partition_point(|bound| u128::from(*bound) < us);
        self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        let ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.sum_ns.fetch_add(ns, Ordering::Relaxed);
    }

    pub fn read(&self) -> Counted {
        Counted {
            buckets: std::array::from_fn(|bucket| self.buckets[bucket].load(Ordering::Relaxed)),
            sum_ns: self.sum_ns.load(Ordering::Relaxed),
        }
    }
}

impl Counted {
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_ns)
    }

    /// The upper bound in seconds and the count of each bucket. The last bound is infinite. The counts are
    /// not cumulative.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = BOUNDS_US.iter().map(|us| Duration::from_micros(*us).as_secs_f64());
        bounds.chain([f64::INFINITY]).zip(self.buckets).collect()
    }

    /// The number of durations above `duration`, which should be the bound of a bucket.
    pub fn longer_than(&self, duration: Duration) -> u64 {
        let first_longer = BOUNDS_US.partition_point(|bound| Duration::from_micros(*bound) <= duration);
        self.buckets[first_longer..].iter().sum()
    }

    /// The durations recorded since `earlier`.
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            buckets: std::array::from_fn(|bucket| {
                self.buckets[bucket].saturating_sub(earlier.buckets[bucket])
            }),
            sum_ns: self.sum_ns.saturating_sub(earlier.sum_ns),
        }
    }

    /// The lowest bound of a bucket that `percent` percent of the durations do not exceed. `None` if there
    /// are no durations, or if the percentile lies in the last bucket, which has no bound.
    pub fn percentile(&self, percent: u64) -> Option<Duration> {
        // The position of the percentile among the sorted durations, counted from 1.
        let rank = (self.count() * percent).div_ceil(100).max(1);
        let mut cumulative_count = 0;
        for (bound_us, count) in BOUNDS_US.into_iter().zip(self.buckets) {
            cumulative_count += count;
            if cumulative_count >= rank {
                return Some(Duration::from_micros(bound_us));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_bucket_that_it_does_not_exceed() {
        let durations = Durations::default();
        // The first bound is 10 µs and the last is 10 s. Each gets a duration on it, and one just above it.
        for us in [1, 10, 11, 10_000_000, 10_000_001] {
            durations.record(Duration::from_micros(us));
        }
        let counted = durations.read();
        let filled: Vec<_> = counted.buckets().into_iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(0.000_01, 2), (0.000_025, 1), (10.0, 1), (f64::INFINITY, 1)]);
        assert_eq!((counted.count(), counted.sum()), (5, Duration::from_micros(20_000_023)));
        assert_eq!(counted.longer_than(Duration::from_secs(1)), 2);
        assert_eq!(counted.longer_than(Duration::from_secs(10)), 1);
    }

    #[test]
    fn percentiles_are_bounds_of_what_came_meanwhile() {
        let durations = Durations::default();
        assert_eq!(durations.read().percentile(50), None);

        // This duration is part of `earlier`, so `since` leaves it out.
        durations.record(Duration::from_secs(3));
        let earlier = durations.read();

        // Of the next 100 durations, 98 fall into the bucket up to 25 µs, and two into that up to 100 ms.
        for _ in 0..98 {
            durations.record(Duration::from_micros(20));
        }
        for _ in 0..2 {
            durations.record(Duration::from_millis(90));
        }
        let since = durations.read().since(&earlier);
        assert_eq!(since.percentile(50), Some(Duration::from_micros(25)));
        assert_eq!(since.percentile(98), Some(Duration::from_micros(25)));
        assert_eq!(since.percentile(99), Some(Duration::from_millis(100)));

        durations.record(Duration::from_secs(60));
        assert_eq!(durations.read().percentile(100), None, "beyond all bounds");
    }
}
