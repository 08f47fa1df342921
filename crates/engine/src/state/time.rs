//! Store time, the clock by which entries expire.
//!
//! Invariant: store time never runs backwards, and is never before a recorded time.
//!
//! **Within one open**, [`StoreTime`] is the monotonic clock plus an amount that only grows. A reading raises
//! that amount if the wall clock is ahead, and so does a commit with a later time. So store time follows the
//! wall clock forwards, and continues with the monotonic clock while the wall clock is behind. On a
//! [`StoppedClock`](crate::env::StoppedClock), only commits with a time of their own advance it.
//!
//! **Across opens**, [`ClockOffset`] keeps times to live running. Suppose that one commit was made while the
//! wall clock was ten years ahead. After the correction of the clock, every open would resume at the recorded
//! time, and the time between two opens would not count. So the store records that it is ten years ahead, and
//! the next open continues at the wall clock plus that *offset*.
//!
//! It may also be the wall clock that is wrong, as on a machine that starts in 1970. The store then measures
//! an offset of fifty years, and adding it to the corrected clock would expire all entries. So an offset ends
//! when the wall clock has advanced by half of it, as that correction does. If the wall clock is still behind
//! then, a new offset begins at the recorded store time.
//!
//! Replicas must agree on their offset, so they never measure one. They use only a *permanent* offset, which
//! the store has recorded before it became a replica.

use std::sync::{Arc, PoisonError};

use super::store_state::StoreState;
use crate::env::sync::atomic::{AtomicU64, Ordering};
use crate::env::{Clock, Trigger};
use crate::numbers::Timestamp;

/// A step of the wall clock counts as a jump from this size on. A smaller step hardly delays a timer, and may
/// be noise between two readings.
const JUMP_NS_MIN: u64 = 10_000_000;

/// The most by which a coarse reading of the clock is assumed to lag: a hundred times the longest tick of the
/// kernel.
const COARSE_ERROR_NS_MAX: u64 = 1_000_000_000;

/// The clock of a store.
#[derive(Debug)]
pub(crate) struct StoreTime {
    clock: Arc<dyn Clock>,
    /// Store time minus monotonic time. It only grows. On a stopped clock the monotonic time counts as 0, so
    /// this is store time itself.
    // Relaxed: it protects no other memory. A commit raises it before `Published` releases that commit.
    ahead_of_monotonic_ns: AtomicU64,
    /// Fires when a reading notices a jump of the wall clock, because timers do not follow it.
    pub(crate) jumped: Trigger,
}

impl StoreTime {
    /// Begins at `recorded`, or at the wall clock if that is later.
    pub(crate) fn new(clock: Arc<dyn Clock>, recorded: Timestamp) -> Self {
        let time = Self { clock, ahead_of_monotonic_ns: AtomicU64::new(0), jumped: Trigger::default() };
        time.raise(recorded);
        time
    }

    /// Ensures that all later readings are at least `time`, the time of a commit.
    pub(crate) fn raise(&self, time: Timestamp) {
        let ahead_ns = time.0.saturating_sub(self.monotonic_ns());
        if ahead_ns > self.ahead_of_monotonic_ns.load(Ordering::Relaxed) {
            self.ahead_of_monotonic_ns.fetch_max(ahead_ns, Ordering::Relaxed);
        }
    }

    /// The monotonic clock, or 0 on a stopped clock.
    fn monotonic_ns(&self) -> u64 {
        if self.clock.drives_store_time() { self.clock.monotonic_ns() } else { 0 }
    }

    /// A time that tells correctly whether `deadline` has passed. For a distant deadline it is a coarse
    /// reading, which is cheaper than the precise store time.
    #[inline]
    pub(crate) fn now_for(&self, deadline: Timestamp) -> Timestamp {
        let is_distant = |now: &Timestamp| now.0.saturating_add(COARSE_ERROR_NS_MAX) < deadline.0;
        self.coarse().filter(is_distant).unwrap_or_else(|| self.now())
    }

    /// A reading that may lag by a tick of the kernel, if the clock has such a cheaper one.
    #[inline]
    pub(crate) fn coarse(&self) -> Option<Timestamp> {
        let (wall, monotonic) = self.clock.coarse_ns()?;
        let ahead_ns = self.ahead_of_monotonic_ns.load(Ordering::Relaxed);
        Some(Timestamp(wall.max(monotonic.saturating_add(ahead_ns))))
    }

    /// The current store time. If the wall clock is ahead, this reading also advances store time for good.
    pub(crate) fn now(&self) -> Timestamp {
        let clock = &*self.clock;
        if !clock.drives_store_time() {
            return Timestamp(self.ahead_of_monotonic_ns.load(Ordering::Relaxed));
        }
        // The wall clock is read first, so a pause of this thread cannot look like a jump forwards.
        let wall = clock.wall_ns();
        let monotonic = clock.monotonic_ns();
        let wall_ahead_ns = wall.saturating_sub(monotonic);
        let mut ahead_ns = self.ahead_of_monotonic_ns.load(Ordering::Relaxed);
        if wall_ahead_ns > ahead_ns {
            // The wall clock has passed store time, so store time catches up.
            let replaced_ns = self.ahead_of_monotonic_ns.fetch_max(wall_ahead_ns, Ordering::Relaxed);
            if wall_ahead_ns - ahead_ns >= JUMP_NS_MIN {
                self.jumped.fire();
            }
            // Another thread may have raised the amount even further meanwhile.
            ahead_ns = replaced_ns.max(wall_ahead_ns);
        }
        Timestamp(monotonic.saturating_add(ahead_ns))
    }
}

/// If the wall clock is behind store time by less than this, the store uses no offset. So a small correction
/// of the clock writes no setting.
const OFFSET_NS_MIN: u64 = 10_000_000_000;
/// A new measurement replaces an offset only if they differ by more than this. So a deadline that is
/// converted to store time and back stays exactly the same.
const TOLERANCE_NS: u64 = 1_000_000_000;

/// How far store time is ahead of the wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClockOffset {
    pub(crate) ns: u64,
    /// The wall clock when the offset began; `u64::MAX` for a permanent offset.
    pub(crate) since_ns: u64,
}

impl ClockOffset {
    pub(crate) fn is_permanent(self) -> bool {
        self.since_ns == u64::MAX
    }

    /// Measures how far `store_time` is ahead of the wall clock. Returns this offset if it is still right
    /// within the tolerance, no offset if the distance is small, and otherwise an offset that begins now.
    fn measured(self, store_time: Timestamp, wall_ns: u64) -> Self {
        let measured_ns = store_time.0.saturating_sub(wall_ns);
        if measured_ns.abs_diff(self.ns) <= TOLERANCE_NS {
            self
        } else if measured_ns < OFFSET_NS_MIN {
            Self::default()
        } else {
            Self { ns: measured_ns, since_ns: wall_ns }
        }
    }

    /// Whether there is an offset, and the wall clock has not yet advanced by half of it.
    fn applies_at(self, wall_ns: u64) -> bool {
        self.ns > 0 && wall_ns < self.since_ns.saturating_add(self.ns / 2)
    }
}

impl StoreState {
    /// Continues with the offset of an earlier open, unless it has ended.
    pub(crate) fn resume_clock_offset(&mut self, recorded: ClockOffset) {
        if recorded.applies_at(self.environment.clock.wall_ns()) {
            self.clock_offset = recorded.into();
        }
        self.follow_wall_clock();
    }

    /// Advances store time to the wall clock plus the offset, unless the offset has ended. Then measures the
    /// offset again, stores it, and returns it.
    ///
    /// On a stopped clock, as in a replica, this changes nothing, and returns an offset only if it is
    /// permanent.
    pub(crate) fn follow_wall_clock(&self) -> ClockOffset {
        let clock = &self.environment.clock;
        let mut offset = self.clock_offset.lock().unwrap_or_else(PoisonError::into_inner);
        if !clock.drives_store_time() {
            return if offset.is_permanent() { *offset } else { ClockOffset::default() };
        }
        let wall_ns = clock.wall_ns();
        if offset.applies_at(wall_ns) {
            self.time.raise(Timestamp(wall_ns.saturating_add(offset.ns)));
        }
        // The wall clock is read last, so a pause of this thread cannot look like a clock that is behind.
        *offset = offset.measured(self.time.now(), clock.wall_ns());
        *offset
    }

    /// Prepares the store to become a replica: measures the offset as an open with a running clock would, and
    /// makes it permanent.
    pub(crate) fn make_clock_offset_permanent(&self) {
        let mut offset = self.clock_offset.lock().unwrap_or_else(PoisonError::into_inner);
        let store_time = self.time.now();
        let wall_ns = self.environment.clock.wall_ns();
        // On a stopped clock, store time is still that of the last commit. A running clock would have
        // advanced it to the wall clock plus the offset.
        let running_time = store_time.max(Timestamp(wall_ns.saturating_add(offset.ns)));
        *offset = offset.measured(running_time, wall_ns);
        if offset.ns > 0 {
            offset.since_ns = u64::MAX;
        }
    }

    /// Converts a deadline in store time to the wall clock. This also updates the offset and store time,
    /// through `follow_wall_clock`.
    pub(crate) fn to_wall_time(&self, deadline: Timestamp) -> Timestamp {
        if deadline.0 == u64::MAX {
            // This deadline stands for "never".
            return deadline;
        }
        Timestamp(deadline.0.saturating_sub(self.follow_wall_clock().ns))
    }
}

#[cfg(all(test, loom))]
mod tests;
