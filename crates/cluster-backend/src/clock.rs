//! The clocks of this machine. No other file of this crate reads them, except to measure pauses.
//!
//! A `Reading` has the wall clock and two monotonic clocks. The *running* clock continues while the machine
//! is suspended. The *awake* clock stops then, as the clock for timers and leases does. So after a
//! suspension, a leader's lease looks valid although it may have expired long ago. Before a lease read, the
//! leader therefore asks its `SuspensionDetector`.
//!
//! Invariant: `running_ns - awake_ns` is the total time spent suspended, so it grows only with a suspension.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_engine::env::Uptime;

/// The readings of all clocks at one moment, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// Time since 1970-01-01 UTC by the wall clock, which may jump.
    pub(crate) wall_ns: u64,
    /// Time since an arbitrary start, including suspension.
    pub(crate) running_ns: u64,
    /// Time since an arbitrary start, without suspension if the system has such a clock.
    pub(crate) awake_ns: u64,
}

impl Reading {
    /// Reads the clocks.
    pub(crate) fn now() -> Self {
        #[cfg(test)]
        if let Some(process) = crate::simulation::process() {
            return process.clock.read();
        }
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let Uptime { total, awake } = Uptime::now();
        let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self { wall_ns: nanoseconds(wall), running_ns: nanoseconds(total), awake_ns: nanoseconds(awake) }
    }

    /// The total time that the machine has been suspended.
    fn suspended_ns(self) -> u64 {
        self.running_ns.saturating_sub(self.awake_ns)
    }
}

/// The clocks are read one after the other, so their difference varies a little. Only a growth of more than
/// these 10 ms counts as a suspension.
const TOLERANCE_NS: u64 = 10_000_000;

/// Detects that the machine was suspended.
#[derive(Debug)]
pub(crate) struct SuspensionDetector {
    suspensions: Mutex<Suspensions>,
}

#[derive(Clone, Copy, Debug)]
struct Suspensions {
    /// The total time of suspension when the last suspension was detected, or when the detector was made.
    slept_ns: u64,
    /// When the last suspension was detected, by the awake clock.
    woke_ns: Option<u64>,
}

impl SuspensionDetector {
    /// Detects suspensions after `now`.
    pub(crate) fn new(now: Reading) -> Self {
        let slept_ns = now.suspended_ns();
        Self { suspensions: Mutex::new(Suspensions { slept_ns, woke_ns: None }) }
    }

    /// Checks for a new suspension, and returns the time since the last one was detected; `None` if there was
    /// none. A duration that the awake clock has measured across that moment is too short.
    pub(crate) fn woke_ago(&self, now: Reading) -> Option<Duration> {
        let mut suspensions = self.suspensions.lock().unwrap_or_else(PoisonError::into_inner);
        let slept_ns = now.suspended_ns();
        if slept_ns > suspensions.slept_ns.saturating_add(TOLERANCE_NS) {
            *suspensions = Suspensions { slept_ns, woke_ns: Some(now.awake_ns) };
        }
        let woke_ns = suspensions.woke_ns?;
        Some(Duration::from_nanos(now.awake_ns.saturating_sub(woke_ns)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// The reading of a machine that has been awake and suspended for these times in total.
    fn at(awake_ns: u64, slept_ns: u64) -> Reading {
        Reading { awake_ns, running_ns: awake_ns + slept_ns, wall_ns: 0 }
    }

    /// Regression: after a suspension of a minute a leader took its lease for valid, while another leader
    /// accepted writes.
    #[test]
    fn f21_a_suspension_is_detected_at_the_next_check() {
        let detector = SuspensionDetector::new(at(100 * SECOND, 7 * SECOND));
        assert_eq!(detector.woke_ago(at(200 * SECOND, 7 * SECOND)), None, "it slept before, and never since");

        // The machine sleeps for 60 more seconds. The time since then counts from the check that notices it.
        let woken = at(201 * SECOND, 67 * SECOND);
        assert_eq!(detector.woke_ago(woken), Some(Duration::ZERO));
        assert_eq!(detector.woke_ago(at(203 * SECOND, 67 * SECOND)), Some(Duration::from_secs(2)));
    }

    #[test]
    fn the_clocks_of_the_machine_go_on() {
        let first = Reading::now();
        let second = Reading::now();
        assert!(first.running_ns > 0 && first.awake_ns > 0 && first.wall_ns > 0);
        assert!(second.running_ns >= first.running_ns && second.awake_ns >= first.awake_ns);
        assert_eq!(SuspensionDetector::new(first).woke_ago(second), None);
    }
}
