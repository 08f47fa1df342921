//! Store time, the clock by which entries expire.
//!
//! Invariant: store time never runs backwards, and is never before a recorded time.
//!
//! [`StoreTime`] is the monotonic clock plus the greatest offset that the wall clock or the log has ever
//! required. So it follows the wall clock forwards, and continues with the monotonic clock while the wall
//! clock is behind. On a [`StoppedClock`](crate::env::StoppedClock), only commits with a time of their own
//! advance it.
//!
//! [`ClockOffset`] keeps times to live running across opens. After one write under a clock that was years
//! ahead, store time would stand still between two opens. So the store records how far it is ahead, and
//! continues at the wall clock plus that offset.
//!
//! The wall clock may also be the wrong one, as on a machine that starts in 1970. Its correction must not
//! count as elapsed time, or all entries would expire. So an offset ends when the wall clock has covered half
//! of it. If the wall clock is still behind then, a new offset begins at the recorded store time.
//!
//! Replicas must agree on their offset, so they never measure one. They use only a *permanent* offset, which the
//! store has recorded before it became a replica.

use std::sync::{Arc, PoisonError};

use super::store_state::StoreState;
use crate::env::sync::atomic::{AtomicU64, Ordering};
use crate::env::{Clock, Trigger};
use crate::numbers::Timestamp;

/// A smaller step of the wall clock hardly delays a timer, and may be noise between two readings.
const JUMP_NS_MIN: u64 = 10_000_000;

/// A hundred times the longest tick of the kernel.
const COARSE_ERROR_NS_MAX: u64 = 1_000_000_000;

/// The clock of a store.
#[derive(Debug)]
pub(crate) struct StoreTime {
    clock: Arc<dyn Clock>,
    /// Store time minus monotonic time. It only grows.
    // Relaxed: it protects no other memory. A commit raises it before `Published` releases that commit.
    offset: AtomicU64,
    /// Fires when a reading notices a jump of the wall clock, because timers do not follow it.
    pub(crate) jumped: Trigger,
}

impl StoreTime {
    /// Begins at `recorded`, or at the wall clock if that is later.
    pub(crate) fn new(clock: Arc<dyn Clock>, recorded: Timestamp) -> Self {
        let time = Self { clock, offset: AtomicU64::new(0), jumped: Trigger::default() };
        time.raise(recorded);
        time
    }

    /// Ensures that all later readings are at least `time`, the time of a commit.
    pub(crate) fn raise(&self, time: Timestamp) {
        let offset = time.0.saturating_sub(self.monotonic_ns());
        if offset > self.offset.load(Ordering::Relaxed) {
            self.offset.fetch_max(offset, Ordering::Relaxed);
        }
    }

    fn monotonic_ns(&self) -> u64 {
        if self.clock.drives_store_time() { self.clock.monotonic_ns() } else { 0 }
    }

    /// A time on the same side of `deadline` as the current store time. A distant deadline needs no precise clock.
    pub(crate) fn now_for(&self, deadline: Timestamp) -> Timestamp {
        if let Some((wall, monotonic)) = self.clock.coarse_ns() {
            let about = wall.max(monotonic.saturating_add(self.offset.load(Ordering::Relaxed)));
            if about.saturating_add(COARSE_ERROR_NS_MAX) < deadline.0 {
                return Timestamp(about);
            }
        }
        self.now()
    }

    /// The current store time.
    pub(crate) fn now(&self) -> Timestamp {
        if !self.clock.drives_store_time() {
            return Timestamp(self.offset.load(Ordering::Relaxed));
        }
        // The wall clock is read first, so a pause of this thread cannot look like a jump forwards.
        let wall = self.clock.wall_ns();
        let monotonic = self.clock.monotonic_ns();
        let wall_offset = wall.saturating_sub(monotonic);
        let offset = self.offset.load(Ordering::Relaxed);
        let offset = if wall_offset > offset {
            let before = self.offset.fetch_max(wall_offset, Ordering::Relaxed);
            if wall_offset - offset >= JUMP_NS_MIN {
                self.jumped.fire();
            }
            before.max(wall_offset)
        } else {
            offset
        };
        Timestamp(monotonic.saturating_add(offset))
    }
}

/// A wall clock that is behind by less needs no offset, so a small correction writes no setting.
const OFFSET_NS_MIN: u64 = 10_000_000_000;
/// An offset stays the same within this tolerance, so that a converted deadline comes back exactly.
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

    /// This offset if it still fits the two times, or else their difference.
    fn measured(self, store_time: Timestamp, wall_ns: u64) -> Self {
        match store_time.0.saturating_sub(wall_ns) {
            ns if ns.abs_diff(self.ns) <= TOLERANCE_NS => self,
            ns if ns < OFFSET_NS_MIN => Self::default(),
            ns => Self { ns, since_ns: wall_ns },
        }
    }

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

    /// Advances store time to the wall clock plus the offset, and returns the current offset.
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

    /// Makes the offset permanent that an open with a running clock would have now.
    pub(crate) fn make_clock_offset_permanent(&self) {
        let mut offset = self.clock_offset.lock().unwrap_or_else(PoisonError::into_inner);
        let store_time = self.time.now();
        let wall_ns = self.environment.clock.wall_ns();
        // On a stopped clock, store time is still that of the last commit.
        *offset = offset.measured(store_time.max(Timestamp(wall_ns.saturating_add(offset.ns))), wall_ns);
        if offset.ns > 0 {
            offset.since_ns = u64::MAX;
        }
    }

    /// Converts a deadline in store time to the wall clock.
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
