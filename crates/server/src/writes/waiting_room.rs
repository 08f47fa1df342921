//! `WaitingRoom`: holds the writes that wait for an exclusive transaction, if their clients would not repeat
//! them.
//!
//! An exclusive transaction can lock a namespace for a long time. A write that is under way on a server holds
//! memory, a slot of its stream, and in the store also slots of admission, so it must not wait for that long.
//! Instead:
//!
//! 1. A lock that is older than 250 ms turns the write away.
//! 2. A client that handles this refusal repeats the write itself. For any other client, the server gives the
//!    write a `Seat` in this room.
//! 3. Of the waiting writes to the same namespaces, one is tried again every 50 ms. The others follow when it
//!    has passed.
//! 4. After such a lock, the next exclusive transaction on its keys waits for 200 ms, so that these writes
//!    get their chance.
//!
//! Invariant: the waiting writes hold no slot of admission, and together at most 32 MiB of the server's
//! memory budget. Further writes fail with a known outcome.

use pentad_keyspace::effects::Effects;
use pentad_protocol::keyspace::lock_waiters::{LockWaiter, LockWaiters};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::admission::key_bytes;
use super::timers::Timers;

/// The memory of all waiting writes. A single larger write can wait too, but only alone.
const BYTES_MAX: u32 = 32 << 20;
/// The memory for an operation or a condition, beside its key and its value.
const EFFECT_BYTES: usize = 512;

#[derive(Debug)]
pub struct WaitingRoom {
    /// Groups the writes by their namespaces, and decides when each is tried again.
    waiters: LockWaiters,
    /// One permit for each free byte of the room.
    bytes: Semaphore,
}

/// The place of one write. Drop it when the write has its result.
#[derive(Debug)]
pub struct Seat<'r> {
    waiter: LockWaiter,
    /// The write stops waiting at this time.
    last_start: Instant,
    _bytes: SemaphorePermit<'r>,
}

impl Default for WaitingRoom {
    fn default() -> Self {
        Self { waiters: LockWaiters::default(), bytes: Semaphore::new(BYTES_MAX as usize) }
    }
}

impl WaitingRoom {
    /// Waits after `write` was turned away. Returns `true` when the write should be tried again, and `false`
    /// if the room is full or closed, or the write has no time left.
    ///
    /// The caller begins with an empty `seat`, and passes the same one after each attempt.
    pub async fn wait<'r, T: Timers>(
        &'r self,
        seat: &mut Option<Seat<'r>>,
        write: &(dyn Effects + Sync),
        deadline: Instant,
    ) -> bool {
        if self.bytes.is_closed() {
            return false;
        }
        if seat.is_none() {
            // An eighth of the remaining time is kept for the last attempt.
            let last_start = deadline - (deadline - T::now()) / 8;
            *seat = self.enter(write, last_start);
        }
        let Some(seat) = seat else { return false };
        Box::pin(seat.waiter.wait(seat.last_start, T::now, T::sleep)).await
    }

    /// Lets no write wait again. The writes that are waiting get one more attempt.
    pub fn close(&self) {
        self.bytes.close();
    }

    /// A seat for `write`, or `None` if the room has too few free bytes.
    fn enter(&self, write: &dyn Effects, last_start: Instant) -> Option<Seat<'_>> {
        let mut bytes = 0;
        write.visit(&mut |effect| bytes += EFFECT_BYTES + key_bytes(effect.target) + effect.value.len());
        let charged_bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(BYTES_MAX);
        let permit = self.bytes.try_acquire_many(charged_bytes).ok()?;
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
        // Each write counts a little more than 1 MiB, so 31 of them fit into 32 MiB.
        let seats = Vec::from_iter((0..100).filter_map(|_| room.enter(&batch, Instant::now())));
        assert_eq!(seats.len(), 31);

        drop(seats);
        assert!(room.enter(&batch, Instant::now()).is_some());
    }
}
