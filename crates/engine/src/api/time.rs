//! The time of a store, by which its entries expire.

use std::time::Duration;

use super::store::Store;
use crate::numbers::Timestamp;

/// # Time
impl Store {
    /// The current store time: the wall clock plus [`Store::clock_offset`]. It never runs backwards.
    pub fn now(&self) -> Timestamp {
        self.state().time.now()
    }

    /// How far [store time](Store::now) is ahead of the wall clock. It is zero unless the wall clock is at
    /// least ten seconds behind a time that the store has seen. Times to live still end on time then.
    pub fn clock_offset(&self) -> Duration {
        Duration::from_nanos(self.state().follow_wall_clock().ns)
    }

    /// Converts a deadline of this store to nanoseconds since 1970 on the wall clock.
    pub fn to_wall_time(&self, deadline: Timestamp) -> Timestamp {
        self.state().to_wall_time(deadline)
    }

    /// Converts nanoseconds since 1970 on the wall clock to a deadline for [`Expiry::At`](crate::Expiry::At).
    pub fn to_store_time(&self, wall: Timestamp) -> Timestamp {
        Timestamp(wall.0.saturating_add(self.state().follow_wall_clock().ns))
    }
}
