//! `WaitingRoom`: the writes that an exclusive transaction has turned away, and whose clients would not repeat them.
//!
//! A write on a server holds a slot of its stream and memory, and in the store also slots of admission. So it
//! is *impatient*: a lock that is older than 250 ms turns it away. It then waits in its client, or else in
//! the server's waiting room of 32 MiB. One write for each set of namespaces is sent again every 50 ms, and
//! the others follow when it passes. After such a lock, the next exclusive transaction on its keys waits for
//! 200 ms, so these writes get their chance.
//!
//! Invariant: the waiting writes hold no slot, and only a small part of the memory budget. Further writes fail with
//! a known outcome.

use pentad_keyspace::effects::Effects;
use pentad_protocol::keyspace::lock_waiters::{LockWaiter, LockWaiters};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::admission::key_bytes;
use super::timers::Timers;

/// The memory of all waiting writes. A larger write waits alone.
const BYTES_MAX: u32 = 32 << 20;
/// The memory for an operation or a condition, beside its key and its value.
const EFFECT_BYTES: usize = 512;

#[derive(Debug)]
pub struct WaitingRoom {
    waiters: LockWaiters,
    bytes: Semaphore,
}

/// The place of one write. Drop it when the write has its result.
#[derive(Debug)]
pub struct Seat<'r> {
    waiter: LockWaiter,
    last_start: Instant,
    _bytes: SemaphorePermit<'r>,
}

impl Default for WaitingRoom {
    fn default() -> Self {
        Self { waiters: LockWaiters::default(), bytes: Semaphore::new(BYTES_MAX as usize) }
    }
}

impl WaitingRoom {
    /// Returns `true` when the write should try again, and `false` if it has no room or no time left.
    pub async fn wait<'r, T: Timers>(
        &'r self,
        seat: &mut Option<Seat<'r>>,
        write: &(dyn Effects + Sync),
        deadline: Instant,
    ) -> bool {
        if seat.is_none() {
            *seat = self.enter(write, deadline - (deadline - T::now()) / 8);
        }
        let Some(seat) = seat else { return false };
        Box::pin(seat.waiter.wait(seat.last_start, T::now, T::sleep)).await
    }

    fn enter(&self, write: &dyn Effects, last_start: Instant) -> Option<Seat<'_>> {
        let mut bytes = 0;
        write.visit(&mut |effect| bytes += EFFECT_BYTES + key_bytes(effect.target) + effect.value.len());
        let permit =
            self.bytes.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX).min(BYTES_MAX)).ok()?;
        Some(Seat { waiter: self.waiters.join(write), last_start, _bytes: permit })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f39_the_waiting_writes_have_a_bound() {
        let room = WaitingRoom::default();
        let mut batch = pentad_keyspace::Batch::new();
        batch.put("key", vec![0; 1 << 20]);
        let seats = Vec::from_iter((0..100).filter_map(|_| room.enter(&batch, Instant::now())));
        assert_eq!(seats.len(), 31);
        drop(seats);
        assert!(room.enter(&batch, Instant::now()).is_some());
    }
}
