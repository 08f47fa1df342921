//! Makes calls at a fixed rate, and keeps the time of each.
//!
//! Invariant: no call begins before it is due. Late calls catch up without a pause, until the time is over.

use std::time::{Duration, Instant};

use crate::engines::StoreResult;

/// A sleep before every call would cost more processor time than the calls.
const SLEEP_MIN: Duration = Duration::from_millis(1);

pub(super) struct Schedule {
    duration: Duration,
    /// After the run, the time of each call that was made.
    pub(super) times: Vec<Duration>,
    /// The length of the run, with its last call.
    pub(super) elapsed: Duration,
}

impl Schedule {
    /// Writes to all its memory now, so that it does not count as the store's.
    pub(super) fn new(calls: usize, duration: Duration) -> Self {
        Self { duration, times: vec![Duration::MAX; calls], elapsed: Duration::ZERO }
    }

    /// Gives each call its number.
    pub(super) fn run(&mut self, mut call: impl FnMut(usize) -> StoreResult) -> StoreResult {
        let calls = self.times.len();
        self.times.clear();
        let start = Instant::now();
        for number in 0..calls {
            let due = self.duration.mul_f64(number as f64 / calls as f64);
            let now = start.elapsed();
            if now >= self.duration {
                break;
            }
            if now < due {
                std::thread::sleep(SLEEP_MIN.max(due - now));
            }
            let begun = Instant::now();
            call(number)?;
            self.times.push(begun.elapsed());
        }
        self.elapsed = start.elapsed().max(self.duration);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_wait_until_they_are_due_and_a_stall_lowers_the_rate() {
        let duration = Duration::from_secs(1);
        let mut schedule = Schedule::new(100, duration);
        let start = Instant::now();
        let call = |number| {
            assert!(start.elapsed() >= duration.mul_f64(number as f64 / 100.0));
            if number == 1 {
                std::thread::sleep(duration);
            }
            Ok(())
        };
        schedule.run(call).unwrap();
        assert_eq!(schedule.times.len(), 2);
        assert!(schedule.times[1] >= duration && schedule.elapsed > duration);
    }
}
