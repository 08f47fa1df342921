//! The request numbers of a client's writes, which make it safe to repeat a write.
//!
//! The retry loop calls `Session::begin` once for a write, and sends the same `RequestId` with every attempt.
//! Nodes remember the result under that id, and answer a repetition with the first result.
//!
//! A number is *open* while the client may still send its write. It is *settled* when the write has a result
//! or was given up. Each id carries the lowest open number as `settled_below`. For example, if 1 and 3 are
//! settled and 2 is open, write 4 carries `settled_below = 2`.
//!
//! Invariants:
//! - Every session draws a new random id and never stores it. Numbers start at 1, so under the id of an
//!   earlier session nodes would take a new write for a repetition of an old one.
//! - Each number is used for one write. The client never sends a settled number again, so nodes may forget
//!   its result, and refuse it if it still arrives.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use pentad_protocol::security::random_bytes;
use pentad_protocol::wire::{Failure, RequestId};

/// The numbered writes of one client.
#[derive(Debug)]
pub(super) struct Session {
    /// The random id of this session.
    client: Bytes,
    numbers: Mutex<Numbers>,
}

#[derive(Debug)]
struct Numbers {
    /// The number of the next write.
    next: u64,
    /// The numbers that the client may still send.
    open: BTreeSet<u64>,
}

impl Session {
    /// A session under a random id.
    pub(super) fn new() -> Result<Self, Failure> {
        let id = random_bytes::<16>()?;
        let numbers = Numbers { next: 1, open: BTreeSet::new() };
        Ok(Self { client: Bytes::copy_from_slice(&id), numbers: Mutex::new(numbers) })
    }

    /// Takes the next number for a write. The number stays open until the returned guard is dropped.
    pub(super) fn begin(&self) -> OpenNumber<'_> {
        let mut numbers = self.numbers();
        let number = numbers.next;
        numbers.next += 1;
        numbers.open.insert(number);
        let settled_below = numbers.open.first().copied().unwrap_or(number);
        OpenNumber { session: self, id: RequestId { client: self.client.clone(), number, settled_below } }
    }

    fn numbers(&self) -> std::sync::MutexGuard<'_, Numbers> {
        // No change of the numbers can panic halfway.
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A number that may still be sent. Dropping this guard settles the number.
#[derive(Debug)]
pub(super) struct OpenNumber<'s> {
    session: &'s Session,
    pub(super) id: RequestId,
}

impl Drop for OpenNumber<'_> {
    fn drop(&mut self) {
        self.session.numbers().open.remove(&self.id.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f19_what_may_still_be_repeated_is_not_settled() {
        let session = Session::new().unwrap();
        let first = session.begin();
        let second = session.begin();
        assert_eq!((first.id.number, second.id.number, second.id.settled_below), (1, 2, 1));

        // Number 3 is taken and settled within the assertion.
        drop(second);
        assert_eq!(session.begin().id.settled_below, 1, "the first is still open");

        drop(first);
        let last = session.begin();
        assert_eq!((last.id.number, last.id.settled_below), (4, 4));
    }

    #[test]
    fn f19_no_two_sessions_have_one_id() {
        let [first, second] = [0, 1].map(|_| Session::new().unwrap());
        assert_ne!(first.begin().id.client, second.begin().id.client);
    }
}
