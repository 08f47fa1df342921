//! `Turns`: the queue of turns in the terms of the protocol, for a leader or for the writer of a store.
//!
//! Invariant: a lock is valid only in the *epoch* of its grant. All writes of an epoch pass this queue.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use pentad_client::wire::complete::operation::Kind;
use pentad_client::wire::complete::{TurnRequest, TurnResponse, Write};
use pentad_client::{Failure, KEY_BYTES_MAX};
use pentad_keyspace::Turn;
use pentad_keyspace::turns::{Claim, Cut, KeySet, Queue, Ticket};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use crate::error::{FailureKind, Result, failure};
use crate::reads::range_of;

#[derive(Debug, Default)]
pub struct Turns {
    queue: Queue,
    /// The turns by the tickets of their requests, or else by their ids.
    open: Mutex<HashMap<u64, OpenTurn>>,
}

/// The same turn in the store, which holds back the writers beside the server, and whether the turn is a lock. It is
/// taken once: a second one would not protect the reads that the client has made since the first.
type Secured = Arc<OnceCell<(Option<Turn>, bool)>>;

#[derive(Debug)]
struct OpenTurn {
    ticket: Arc<Ticket>,
    epoch: u64,
    secured: Secured,
}

impl Turns {
    fn open(&self) -> MutexGuard<'_, HashMap<u64, OpenTurn>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Grants or releases a turn. Some writes are not in this queue: those of other processes, and those whose
    /// caller gave up. `secure` waits for them, and says whether the turn is a lock.
    pub async fn answer<F: Future<Output = (Option<Turn>, bool)>>(
        &self,
        request: TurnRequest,
        epoch: u64,
        deadline: Instant,
        secure: impl FnOnce(Claim) -> F,
    ) -> Result<TurnResponse> {
        let is_released = |name| Some(name) == request.release;
        self.open().retain(|name, turn| {
            turn.epoch >= epoch
                && !(is_released(*name) || is_released(turn.ticket.id()) || turn.ticket.is_over())
        });
        if request.release.is_some() {
            return Ok(TurnResponse::default());
        }
        let claim = claim_of(&request)?;
        let known = request.ticket.and_then(|name| Some(Arc::clone(&self.open().get(&name)?.ticket)));
        let Some(ticket) = known.or_else(|| self.queue.turn(&claim).map(Arc::new)) else {
            return Ok(TurnResponse::default());
        };
        let name = request.ticket.unwrap_or(ticket.id());
        // Only the map owns the ticket, so a release ends the turn during this wait too.
        let (id, waiting) = (ticket.id(), Arc::downgrade(&ticket));
        self.open().entry(name).or_insert(OpenTurn { ticket, epoch, secured: Arc::default() });
        let ready =
            poll_fn(|context| waiting.upgrade().map_or(Poll::Ready(()), |ticket| ticket.poll(context)));
        if timeout(time_left(deadline) / 2, ready).await.is_err() {
            if request.ticket.is_none() {
                self.open().remove(&name);
            }
            return Ok(TurnResponse { is_waiting: request.ticket.is_some(), ..TurnResponse::default() });
        }
        let secured =
            self.open().get(&name).filter(|it| it.ticket.id() == id).map(|it| Arc::clone(&it.secured));
        // Without a lock, the commit keeps all its conditions.
        let secure = || async { timeout(time_left(deadline) / 2, secure(claim)).await.unwrap_or_default() };
        let is_lock = if let Some(secured) = secured { secured.get_or_init(secure).await.1 } else { false };
        Ok(TurnResponse { id: Some(id), is_waiting: false, is_lock })
    }

    /// Queues a write, and decides on its fences. Returns its ticket, and the epoch if it now relies on a lock.
    pub fn enter(
        &self,
        write: &mut Write,
        turn: Option<u64>,
        epoch: impl FnOnce() -> u64,
    ) -> (Ticket, Option<u64>) {
        let has_fence = write.has_fence();
        let is_current =
            |epoch: &u64| self.open().values().any(|it| Some(it.ticket.id()) == turn && it.epoch == *epoch);
        let epoch = has_fence.then(epoch).filter(is_current);
        let ticket = self.queue.write(turn, epoch.is_some(), || keys_of(write));
        if ticket.lifts_fence() {
            write.take_fences();
            return (ticket, epoch);
        }
        if has_fence {
            // The write goes on without operations, because a repeated request must get its first result.
            write.operations.clear();
        }
        (ticket, None)
    }

    /// Queues a write whose fences the store decides. Returns its ticket, and its turn in the store.
    pub(super) fn enter_store(&self, write: &Write, turn: Option<u64>) -> (Ticket, Option<Secured>) {
        let in_store = turn
            .and_then(|id| Some(Arc::clone(&self.open().values().find(|it| it.ticket.id() == id)?.secured)));
        (self.queue.write(turn, write.has_fence(), || keys_of(write)), in_store)
    }

    /// Waits for the turns on the keys of a write. Before its caller runs out of time, the write goes first.
    pub async fn wait(&self, ticket: &Ticket, can_wait: bool, deadline: Instant) -> Result<()> {
        if timeout(time_left(deadline) * 3 / 4, ticket.ready()).await.is_err() {
            if can_wait {
                return Err(failure(
                    FailureKind::Overloaded,
                    "a transaction has its turn on a key of the write",
                ));
            }
            ticket.overtake();
            ticket.ready().await;
            // The overtaken turns end in the store too.
            for turn in
                self.open().values_mut().filter(|it| it.secured.initialized() && !it.ticket.is_intact())
            {
                turn.secured = Arc::new((None, false).into());
            }
        }
        Ok(())
    }
}

fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

fn claim_of(request: &TurnRequest) -> Result<Claim, Failure> {
    let mut keys = KeySet::default();
    let others = request.others.iter().map(|other| (&other.namespace, &other.ranges));
    for (namespace, ranges) in others.chain([(&request.namespace, &request.ranges)]) {
        for bounds in ranges {
            if namespace.len() > usize::from(u8::MAX)
                || bounds.start.len().max(bounds.end.len()) > KEY_BYTES_MAX + 1
            {
                return Err(Failure::invalid(
                    "the turn names a namespace or a key that is too long to exist",
                ));
            }
            keys.add(namespace, Cut::span(&range_of(Some(bounds))?));
        }
    }
    Ok(Claim::new(
        keys,
        Duration::from_millis(request.length_ms.into()).min(Claim::SERVED_LENGTH_MAX),
        request.lock,
    ))
}

/// The keys that a write may change.
fn keys_of(write: &Write) -> KeySet {
    let (mut namespace, mut keys) = ("", KeySet::default());
    for kind in write.kinds() {
        match kind {
            Kind::Put(put) => keys.add_key(namespace, &put.key),
            Kind::PutStaged(put) => keys.add_key(namespace, &put.key),
            Kind::Delete(delete) | Kind::DeleteWithHashed(delete) => keys.add_key(namespace, &delete.key),
            Kind::Increment(increment) => keys.add_key(namespace, &increment.key),
            Kind::SetExpiry(set) => keys.add_key(namespace, &set.key),
            Kind::Rename(rename) => {
                [&rename.from, &rename.to].into_iter().for_each(|key| keys.add_key(namespace, key))
            }
            // A write with invalid bounds changes nothing.
            Kind::DeleteRange(delete) => {
                range_of(delete.bounds.as_ref())
                    .iter()
                    .for_each(|range| keys.add(namespace, Cut::span(range)));
            }
            Kind::DeleteHashed(_) => keys.add_namespace(namespace),
            Kind::DropNamespace(dropped) => keys.add_namespace(&dropped.name),
            Kind::Within(selected) => namespace = &selected.name,
            Kind::StagedWrite(_) => return KeySet::unknown(),
            Kind::MakeNamespace(_) | Kind::PutHashed(_) | Kind::Stage(_) | Kind::Tail(_) => {}
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn f32_a_repeated_request_keeps_its_first_turn_in_the_store() {
        let (turns, deadline) = (Turns::default(), Instant::now() + pentad_testkit::PATIENCE);
        let request = TurnRequest { ticket: Some(7), lock: true, length_ms: 7_000, ..TurnRequest::default() };
        for id in [1, 2] {
            let secure = |_| async move { (Some(Turn { id, guard: Box::new(()) }), true) };
            let granted = turns.answer(request.clone(), 0, deadline, secure).await.unwrap();
            let secured = turns.enter_store(&Write::default(), granted.id).1.unwrap();
            assert!(granted.is_lock && matches!(secured.get(), Some((Some(Turn { id: 1, .. }), true))));
        }
    }
}
