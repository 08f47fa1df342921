//! `Admission`: bounds the writes that are on their way to the disk.
//!
//! A write that times out in a log has an unknown outcome, and its work is wasted. So the backlog waits here instead,
//! where a refusal costs nothing and has a known outcome.
//!
//! Invariant: one client takes at most a sixteenth of the slots, so the writes of others pass its backlog.

use std::ops::Bound;

use pentad_keyspace::effects::{Effects, Target};
use pentad_protocol::wire::complete::RequestId;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::{Failure, FailureKind, Result};

/// Another client's write waits for about this many writes of a busy one.
const CLIENT_SLOTS: u32 = 256;
const SERVER_SLOTS: u32 = 16 * CLIENT_SLOTS;
/// A write takes one slot, and a further one for this many operations or bytes. Conditions count only by their bytes.
const OPERATIONS_PER_SLOT: usize = 16;
const BYTES_PER_SLOT: usize = 64 << 10;

#[derive(Debug)]
pub struct Admission {
    server: Semaphore,
    /// By the first byte of a client's random id, as in stochastic fair queueing.
    clients: Vec<Semaphore>,
}

/// The slots of one write. Keep them until it has its result.
#[derive(Debug)]
pub struct Admitted<'a> {
    _slots: [SemaphorePermit<'a>; 2],
}

impl Default for Admission {
    fn default() -> Self {
        let clients = (0..=u8::MAX).map(|_| Semaphore::new(CLIENT_SLOTS as usize)).collect();
        Self { server: Semaphore::new(SERVER_SLOTS as usize), clients }
    }
}

impl Admission {
    /// Waits for the slots of `write`, and refuses it when `patience` ends first. Writes without a `request` count as
    /// those of one client.
    pub async fn admit(
        &self,
        write: &impl Effects,
        request: Option<&RequestId>,
        patience: impl Future<Output = ()>,
    ) -> Result<Admitted<'_>> {
        let client = request.and_then(|request| request.client.first()).copied().unwrap_or(0);
        let count = slots_for(write);
        let client = &self.clients[usize::from(client)];
        if let Ok(own) = client.try_acquire_many(count)
            && let Ok(shared) = self.server.try_acquire_many(count)
        {
            return Ok(Admitted { _slots: [own, shared] });
        }
        let slots = async {
            Some([client.acquire_many(count).await.ok()?, self.server.acquire_many(count).await.ok()?])
        };
        // Boxed, because the future of every write is as large as its largest path.
        let slots = tokio::select! {
            biased;
            slots = Box::pin(slots) => slots,
            () = Box::pin(patience) => None,
        };
        let text = "the server has more writes than it can commit in time; nothing was written";
        slots.map(|_slots| Admitted { _slots }).ok_or_else(|| Failure::new(FailureKind::Overloaded, text))
    }
}

fn slots_for(write: &impl Effects) -> u32 {
    let mut operations = 0;
    let mut bytes = 0;
    write.visit(&mut |effect| {
        operations += usize::from(effect.is_write() && !matches!(effect.target, Target::Store));
        bytes += effect.namespace.len() + key_bytes(effect.target) + effect.value.len();
    });
    let slots = 1 + operations / OPERATIONS_PER_SLOT + bytes / BYTES_PER_SLOT;
    // The clients of other protocols count as one, so no write may take all of its slots.
    u32::try_from(slots).unwrap_or(u32::MAX).min(CLIENT_SLOTS / 4)
}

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
    use pentad_protocol::wire::complete::Write;

    use super::*;

    /// Admits writes of `client` until one is refused.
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
        for (puts, value_bytes, slots) in [(15, 10, 1), (16, 10, 2), (1, 200_000, 4), (10_000, 10, 64)] {
            let mut batch = pentad_keyspace::Batch::new();
            let mut message = pentad_protocol::Batch::new();
            for _ in 0..puts {
                batch.put("key", vec![0; value_bytes]);
                message.put("key", vec![0; value_bytes]);
            }
            let message = Write::from(pentad_protocol::wire::Write::from(message));
            assert_eq!([slots_for(&batch), slots_for(&message)], [slots; 2]);
        }
    }

    #[test]
    fn f35_a_busy_client_leaves_slots_for_others_and_a_refusal_has_a_known_outcome() {
        let admission = Admission::default();
        let write = Write::default();
        let mut clients = Vec::from_iter((1..=16).map(|client| fill(&admission, client)));
        assert_eq!(Vec::from_iter(clients.iter().map(Vec::len)), [256; 16]);
        assert!(fill(&admission, 17).is_empty());
        let mut waiting = Box::pin(admission.admit(&write, None, pending()));
        assert!(waiting.as_mut().now_or_never().is_none());
        clients[0].pop();
        assert!(fill(&admission, 1).is_empty(), "the waiting write goes first");
        waiting.now_or_never().unwrap().unwrap();
    }
}
