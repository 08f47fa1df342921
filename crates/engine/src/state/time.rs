//! Store time, which never runs backwards and is never before a recorded time.
//!
//! Store time is the monotonic clock plus an offset. The offset is the greatest one that the wall clock or
//! the log has ever required. So store time follows the wall clock forwards, and continues with the monotonic
//! clock while the wall clock is behind. On a [`StoppedClock`](crate::env::StoppedClock), store time is the
//! greatest time of any commit, and only commits with a time of their own advance it.

use std::sync::Arc;

use crate::env::Clock;
use crate::env::sync::atomic::{AtomicU64, Ordering};
use crate::numbers::Timestamp;

/// The clock of a store.
#[derive(Debug)]
pub(crate) struct StoreTime {
    clock: Arc<dyn Clock>,
    /// Store time minus monotonic time. It only grows.
    offset: AtomicU64,
}

impl StoreTime {
    /// Begins at `recorded`, or at the wall clock if that is later.
    pub(crate) fn new(clock: Arc<dyn Clock>, recorded: Timestamp) -> Self {
        let time = Self { clock, offset: AtomicU64::new(0) };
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

    /// The current store time.
    pub(crate) fn now(&self) -> Timestamp {
        if !self.clock.drives_store_time() {
            return Timestamp(self.offset.load(Ordering::Relaxed));
        }
        let monotonic = self.clock.monotonic_ns();
        let wall_offset = self.clock.wall_ns().saturating_sub(monotonic);
        let offset = self.offset.load(Ordering::Relaxed);
        let offset = if wall_offset > offset {
            self.offset.fetch_max(wall_offset, Ordering::Relaxed).max(wall_offset)
        } else {
            offset
        };
        Timestamp(monotonic.saturating_add(offset))
    }
}

#[cfg(all(test, loom))]
mod tests;
