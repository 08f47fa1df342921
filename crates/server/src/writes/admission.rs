//! `Admission`: bounds the writes that are on their way to the disk. The writer of a store and the leader of
//! a cluster call `Admission::admit` before they commit a write.
//!
//! A write that times out in a log has an unknown outcome, and its work is wasted. So the backlog waits here
//! instead, where a refusal costs nothing and has a known outcome.
//!
//! A write needs one or more *slots*, according to its size. It takes them twice: first from the share of its
//! client, then from the pool of the whole server. It holds them until it has its result.
//!
//! Batches and messages without a turn wait for a slot. Redis, etcd and the embedding program count as one client.
//! Drafts need no slot, because a queue of Redis has few commits in flight.
//!
//! Invariant: one client takes at most a sixteenth of the server's slots, so the writes of other clients pass
//! its backlog.

use std::ops::Bound;

use pentad_keyspace::effects::{Effects, Target};
use pentad_protocol::wire::RequestId;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::{Failure, FailureKind, Result};

/// The slots of one client. The write of another client waits behind about this many writes of a busy client.
const CLIENT_SLOTS: u32 = 256;
const SERVER_SLOTS: u32 = 16 * CLIENT_SLOTS;
/// The most slots of one write. The clients of other protocols count as one client, so a single write must
/// not take all slots of a client.
const WRITE_SLOTS_MAX: u32 = CLIENT_SLOTS / 4;
/// A write takes a further slot for this many operations. Conditions do not count here.
const OPERATIONS_PER_SLOT: usize = 16;
/// A write takes a further slot for this many bytes in its operations and conditions.
const BYTES_PER_SLOT: usize = 64 << 10;

#[derive(Debug)]
pub struct Admission {
    /// The free slots of the server.
    server: Semaphore,
    /// The free slots of the clients, indexed by the first byte of a client's random id. Clients with the
    /// same first byte share their slots, as in stochastic fair queueing.
    clients: Vec<Semaphore>,
}

/// The slots of one write. Keep them until it has its result.
#[derive(Debug)]
pub struct Admitted<'a> {
    /// The slots of the client, and those of the server.
    _slots: [SemaphorePermit<'a>; 2],
}

impl Default for Admission {
    fn default() -> Self {
        let clients = (0..=u8::MAX).map(|_| Semaphore::new(CLIENT_SLOTS as usize)).collect();
        Self { server: Semaphore::new(SERVER_SLOTS as usize), clients }
    }
}

impl Admission {
    /// Waits for the slots of `write`, and refuses it if the timer `patience` ends first. The `request` id
    /// names the client. All writes without one count as those of a single client.
    pub async fn admit(
        &self,
        write: &impl Effects,
        request: Option<&RequestId>,
        patience: impl Future<Output = ()>,
    ) -> Result<Admitted<'_>> {
        let client_byte = request.and_then(|request| request.client.first()).copied().unwrap_or(0);
        let count = slots_for(write);
        let client = &self.clients[usize::from(client_byte)];
        // Without a backlog the slots are free, and the write needs neither a timer nor an allocation.
        if let Ok(client_slots) = client.try_acquire_many(count)
            && let Ok(server_slots) = self.server.try_acquire_many(count)
        {
            return Ok(Admitted { _slots: [client_slots, server_slots] });
        }
        let acquire = async {
            let client_slots = client.acquire_many(count).await.ok()?;
            let server_slots = self.server.acquire_many(count).await.ok()?;
            Some(Admitted { _slots: [client_slots, server_slots] })
        };
        // Both futures are boxed. Otherwise this rare path would enlarge the future of every write.
        let admitted = tokio::select! {
            biased;
            admitted = Box::pin(acquire) => admitted,
            () = Box::pin(patience) => None,
        };
        let text = "the server has more writes than it can commit in time; nothing was written";
        admitted.ok_or_else(|| Failure::new(FailureKind::Overloaded, text))
    }
}

/// The number of slots that `write` needs.
fn slots_for(write: &impl Effects) -> u32 {
    let mut operations = 0;
    let mut bytes = 0;
    write.visit(&mut |effect| {
        // An effect on the store as a whole touches no key.
        let is_operation = effect.is_write() && !matches!(effect.target, Target::Store);
        operations += usize::from(is_operation);
        bytes += effect.namespace.len() + key_bytes(effect.target) + effect.value.len();
    });
    let slots = 1 + operations / OPERATIONS_PER_SLOT + bytes / BYTES_PER_SLOT;
    u32::try_from(slots).unwrap_or(u32::MAX).min(WRITE_SLOTS_MAX)
}

/// The bytes of the key, the prefix or the two bounds of a target.
pub(super) fn key_bytes(target: Target<'_>) -> usize {
    let length = |bound: Bound<&[u8]>| match bound {
        Bound::Included(key) | Bound::Excluded(key) => key.len(),
        Bound::Unbounded => 0,
    };
    match target {
        Target::Key(key) | Target::KeyAndHash(key) | Target::Prefix(key) => key.len(),
        Target::Range(start, end) => length(start) + length(end),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;
    use pentad_protocol::wire::Write;

    use super::*;

    /// Admits writes of `client`, of one slot each and without waiting, until one is refused.
    fn fill(admission: &Admission, client: u8) -> Vec<Admitted<'_>> {
        let write = Write::default();
        let id = RequestId { client: vec![client].into(), ..Default::default() };
        let admit = || match admission.admit(&write, Some(&id), ready(())).now_or_never().unwrap() {
            Ok(admitted) => Some(admitted),
            Err(failure) => {
                assert_eq!((failure.kind(), failure.outcome_unknown), (FailureKind::Overloaded, false));
                None
            }
        };
        std::iter::from_fn(admit).collect()
    }

    #[test]
    fn a_batch_and_its_message_take_slots_for_their_operations_and_bytes() {
        // The 16th put costs a second slot, 200,000 bytes cost three more, and no write takes more than 64.
        for (puts, value_bytes, slots) in [(15, 10, 1), (16, 10, 2), (1, 200_000, 4), (10_000, 10, 64)] {
            let mut batch = pentad_keyspace::Batch::new();
            for _ in 0..puts {
                batch.put("key", vec![0; value_bytes]);
            }
            let message = pentad_protocol::keyspace::write::message_of(batch.clone()).unwrap();
            assert_eq!([slots_for(&batch), slots_for(&message)], [slots; 2]);
        }
    }

    #[test]
    fn f35_a_busy_client_leaves_slots_for_others_and_a_refusal_has_a_known_outcome() {
        let admission = Admission::default();
        let write = Write::default();

        // Each of 16 clients gets its 256 slots. Together they fill the server, so a 17th gets none.
        let mut clients = Vec::from_iter((1..=16).map(|client| fill(&admission, client)));
        assert_eq!(Vec::from_iter(clients.iter().map(Vec::len)), [256; 16]);
        assert!(fill(&admission, 17).is_empty());

        // A patient write waits, and gets the next slot that becomes free.
        let mut waiting = Box::pin(admission.admit(&write, None, pending()));
        assert!(waiting.as_mut().now_or_never().is_none());
        clients[0].pop();
        assert!(fill(&admission, 1).is_empty(), "the waiting write goes first");
        waiting.now_or_never().unwrap().unwrap();
    }
}
