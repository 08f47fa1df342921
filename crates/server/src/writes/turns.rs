//! `Turns`: the queue of turns in the terms of the protocol, for a leader or for the writer of a store.
//!
//! A write waits for three quarters of its call. If the client has time for another call, the leader then
//! reports an overload. Otherwise the write goes first, and breaks the turn, unless that is exclusive.
//!
//! The leader cannot see the keys of a staged write. Such a write waits for all turns, or only for exclusive
//! ones if it has a turn itself. The commit of an exclusive transaction counts as a write of its own
//! namespaces.
//!
//! Invariant: a lock is valid only in the *epoch* of its grant. All writes of an epoch pass this queue.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_keyspace::Turn;
use pentad_keyspace::effects::{Effects, written_keys};
use pentad_keyspace::turns::{Call, Claim, Lease, Queue, TURNED_AWAY, Ticket, Timer};
use pentad_protocol::wire::complete::{TurnRequest, TurnResponse, Write};
use pentad_protocol::{Failure, KEY_BYTES_MAX};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::timers::Timers;
use crate::backend::CALL_MAX;
use crate::error::{FailureKind, Result, failure};
use crate::reads::range_of;

#[derive(Debug)]
pub struct Turns<T> {
    queue: Queue,
    open: Mutex<OpenTurns>,
    timers: PhantomData<fn() -> T>,
}

/// Protects a turn from the writes that this queue cannot see: those of other processes, and of callers that gave up.
#[derive(Debug, Default)]
pub struct Protection {
    /// The turn on the same keys in the queue of the store.
    pub store_turn: Option<Turn>,
    /// Without a lock, the commit keeps all its conditions.
    pub is_lock: bool,
}

/// The turns of one epoch.
#[derive(Debug, Default)]
struct OpenTurns {
    epoch: u64,
    /// All turns by their names. A name is the ticket of the request, or else the id.
    by_name: BTreeMap<u64, Arc<OpenTurn>>,
    /// The turns that have begun, by their ids.
    granted: BTreeMap<u64, Grant>,
    /// At this number of turns, a sweep removes those that have ended without a release.
    sweep_count: usize,
}

#[derive(Debug)]
struct OpenTurn {
    name: u64,
    ticket: Ticket,
    /// The turn in the store has the same lease.
    lease: Option<Arc<Lease>>,
    /// A turn is protected once. A second protection would not cover the reads since the first.
    response: OnceCell<TurnResponse>,
}

#[derive(Debug)]
struct Grant {
    turn: Arc<OpenTurn>,
    store_turn: Option<Arc<Turn>>,
}

impl OpenTurns {
    /// Ends the turn with this name or id.
    fn release(&mut self, name: u64) {
        let name = self.granted.get(&name).map_or(name, |grant| grant.turn.name);
        if let Some(turn) = self.by_name.remove(&name) {
            self.granted.remove(&turn.ticket.id());
            turn.ticket.release();
        }
    }

    fn release_if(&mut self, is_due: impl Fn(&Ticket) -> bool) {
        let due = self.by_name.values().filter(|turn| is_due(&turn.ticket));
        for name in Vec::from_iter(due.map(|turn| turn.name)) {
            self.release(name);
        }
        self.sweep_count = 2 * self.by_name.len();
    }
}

impl<T: Timers> Turns<T> {
    /// A `seed` decides the ids of the turns.
    pub fn new(seed: Option<u64>) -> Self {
        let start_timer = |timer: Timer| {
            T::spawn(async move {
                while timer.tick() {
                    T::sleep(Timer::PERIOD).await;
                }
            });
            true
        };
        let queue = Queue::with_clock(|| T::now().into_std(), start_timer, seed);
        Self { queue, open: Mutex::default(), timers: PhantomData }
    }

    fn open(&self) -> MutexGuard<'_, OpenTurns> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Grants, renews or releases a turn.
    pub async fn answer<F: Future<Output = Protection>>(
        &self,
        request: TurnRequest,
        epoch: u64,
        deadline: Instant,
        protect: impl FnOnce(Claim) -> F,
    ) -> Result<TurnResponse> {
        if let Some(name) = request.release {
            self.open().release(name);
            return Ok(TurnResponse::default());
        }
        if let Some(id) = request.renew {
            let is_held = self.renew(id, request.is_idle, epoch).await;
            return Ok(TurnResponse { is_held: Some(is_held), ..TurnResponse::default() });
        }
        let claim = claim_of(&request)?;
        let Some(turn) = self.find_or_add(request.ticket, &claim, epoch) else {
            return Ok(TurnResponse::default());
        };
        let half_of_the_rest = || Self::time_left(deadline).min(CALL_MAX) / 2;
        let is_ready = Self::within(half_of_the_rest(), turn.ticket.ready()).await.is_some();
        if !is_ready || turn.ticket.is_over() {
            // A transaction that was turned away runs without a turn, and its commit waits for the lock.
            let is_waiting = request.ticket.is_some() && !turn.ticket.is_turned_away();
            if !is_waiting {
                self.open().release(turn.name);
            }
            return Ok(TurnResponse { is_waiting, ..TurnResponse::default() });
        }
        let grant = || async {
            let _call = turn.lease.as_ref().map(Lease::begin_call);
            let claim = claim.with_lease(turn.lease.clone());
            let protection = Self::within(half_of_the_rest(), protect(claim)).await;
            self.grant(&turn, protection.unwrap_or_default())
        };
        Ok(*turn.response.get_or_init(grant).await)
    }

    /// Renews an exclusive turn, unless its holder `is_idle`. Returns whether the turn still holds.
    async fn renew(&self, id: u64, is_idle: bool, epoch: u64) -> bool {
        let turn = {
            let open = self.open();
            if open.epoch != epoch {
                return false;
            }
            open.granted.get(&id).map(|grant| Arc::clone(&grant.turn))
        };
        let Some(OpenTurn { ticket, lease: Some(lease), .. }) = turn.as_deref() else { return false };
        if is_idle {
            return !lease.is_lost() && ticket.is_intact();
        }
        lease.touch();
        lease.is_held().await && ticket.is_intact()
    }

    /// Keeps the holder of an exclusive turn active while its commit is on the way to the store.
    pub(super) fn begin_call(&self, id: u64) -> Option<Call> {
        self.open().granted.get(&id)?.turn.lease.as_ref().map(Lease::begin_call)
    }

    /// Takes a turn for a caller in this process, and returns its id in the store. `on_queued` gets the name that
    /// [`Self::release`] needs, before the wait.
    pub(super) async fn take(
        &self,
        claim: &Claim,
        on_queued: impl FnOnce(u64),
        protection: impl Future<Output = Protection>,
    ) -> Option<(u64, bool)> {
        let turn = self.find_or_add(None, claim, 0)?;
        on_queued(turn.name);
        turn.ticket.ready().await;
        let _call = turn.lease.as_ref().map(Lease::begin_call);
        let protection = protection.await;
        let id = protection.store_turn.as_ref()?.id;
        Some((id, self.grant(&turn, protection).is_lock))
    }

    pub(super) fn has_locks(&self) -> bool {
        self.queue.has_exclusive_turns()
    }

    pub(super) fn release(&self, name: u64) {
        self.open().release(name);
    }

    /// Queues a write of this process that has no turn.
    pub(super) fn enter_local(&self, write: &dyn Effects) -> Ticket {
        self.queue.write(None, false, || written_keys(write))
    }

    /// The turn with this name, or a new one for `claim`. A new epoch first ends all turns of the earlier one.
    /// `None` if the queue is full, or the epoch is over.
    fn find_or_add(&self, name: Option<u64>, claim: &Claim, epoch: u64) -> Option<Arc<OpenTurn>> {
        let mut open = self.open();
        if epoch < open.epoch {
            return None;
        }
        if epoch > open.epoch {
            open.epoch = epoch;
            open.release_if(|_| true);
        }
        if open.by_name.len() >= open.sweep_count {
            open.release_if(Ticket::is_over);
        }
        if let Some(known) = name.and_then(|name| open.by_name.get(&name).cloned()) {
            if !known.ticket.is_over() {
                return Some(known);
            }
            open.release(known.name);
        }
        let ticket = self.queue.turn(claim)?;
        let turn = Arc::new(OpenTurn {
            name: name.unwrap_or(ticket.id()),
            ticket,
            lease: claim.lease().cloned(),
            response: OnceCell::new(),
        });
        open.by_name.insert(turn.name, Arc::clone(&turn));
        Some(turn)
    }

    fn grant(&self, turn: &Arc<OpenTurn>, Protection { store_turn, is_lock }: Protection) -> TurnResponse {
        let id = turn.ticket.id();
        let is_lock = is_lock && turn.ticket.is_intact();
        let has_lease = turn.lease.as_ref().is_some_and(|lease| store_turn.is_none() || lease.is_honoured());
        let is_held = has_lease.then_some(is_lock);
        let mut open = self.open();
        if !turn.ticket.is_over() {
            open.granted.insert(id, Grant { turn: Arc::clone(turn), store_turn: store_turn.map(Arc::new) });
        }
        TurnResponse { id: Some(id), is_waiting: false, is_lock, is_held }
    }

    /// Queues a write, and decides on its fences. Returns its ticket, and the epoch if it now relies on a lock.
    pub fn enter(
        &self,
        write: &mut Write,
        turn: Option<u64>,
        epoch: impl FnOnce() -> u64,
    ) -> (Ticket, Option<u64>) {
        let has_fence = write.has_fence();
        // The queue has only the turns of the newest epoch with a request.
        let epoch = has_fence.then(epoch).filter(|epoch| *epoch == self.open().epoch);
        let ticket = self.queue.write(turn, epoch.is_some(), || written_keys(write));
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
    pub(super) fn enter_store(&self, write: &Write, turn: Option<u64>) -> (Ticket, Option<Arc<Turn>>) {
        let store_turn = turn.and_then(|id| self.open().granted.get(&id)?.store_turn.clone());
        let ticket = self.queue.write(turn, write.has_fence(), || written_keys(write));
        if let Some(id) = turn
            && !ticket.is_ready()
        {
            // A write that waits has lost its turn, and must not keep those keys in the store.
            self.open().release(id);
            return (ticket, None);
        }
        (ticket, store_turn)
    }

    /// Waits for the turns on the keys of a write. Before its caller runs out of time, the write goes first. It fails
    /// if an exclusive transaction turns it away.
    pub async fn wait(&self, ticket: &Ticket, can_wait: bool, deadline: Instant) -> Result<()> {
        let result = || match ticket.is_turned_away() {
            true => Err(turned_away()),
            false => Ok(()),
        };
        ticket.make_impatient();
        if Self::within(Self::time_left(deadline) * 3 / 4, ticket.ready()).await.is_some() {
            return result();
        }
        if can_wait {
            return Err(held_back());
        }
        ticket.overtake();
        if Self::within(Self::time_left(deadline) / 2, ticket.ready()).await.is_none() {
            return Err(held_back());
        }
        result()?;
        // The overtaken turns end in the store too.
        for grant in self.open().granted.values_mut() {
            if grant.store_turn.is_some() && !grant.turn.ticket.is_intact() {
                grant.store_turn = None;
            }
        }
        Ok(())
    }

    fn time_left(deadline: Instant) -> Duration {
        deadline.saturating_duration_since(T::now())
    }

    async fn within<R>(limit: Duration, work: impl Future<Output = R>) -> Option<R> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = T::sleep(limit) => None,
        }
    }
}

fn held_back() -> Failure {
    failure(FailureKind::Overloaded, "a transaction has its turn on a key of the write")
}

pub(super) fn turned_away() -> Failure {
    failure(FailureKind::Overloaded, TURNED_AWAY)
}

fn claim_of(request: &TurnRequest) -> Result<Claim, Failure> {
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
            range_of(Some(bounds))?;
        }
    }
    let length = Duration::from_millis(request.length_ms.into()).min(Claim::SERVED_LENGTH_MAX);
    let lease = request.exclusive.then(|| Lease::new("a client of the server".to_owned()));
    Ok(Claim::new(written_keys(request), length, request.lock)
        .with_lease(lease)
        .impatient(!request.exclusive))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writes::timers::TokioTimers;

    #[tokio::test]
    async fn f32_a_repeated_request_keeps_its_first_turn_in_the_store() {
        let turns = Turns::<TokioTimers>::new(None);
        let deadline = Instant::now() + pentad_testkit::PATIENCE;
        let request = TurnRequest { ticket: Some(7), lock: true, length_ms: 7_000, ..TurnRequest::default() };
        for id in [1, 2] {
            let store_turn = Some(Turn { id, guard: Box::new(()) });
            let protect = |_| async move { Protection { store_turn, is_lock: true } };
            let granted = turns.answer(request.clone(), 0, deadline, protect).await.unwrap();
            assert!(granted.is_lock);
            assert_eq!(turns.enter_store(&Write::default(), granted.id).1.unwrap().id, 1);
        }
    }

    #[tokio::test]
    async fn f33_turns_that_end_without_a_release_leave_nothing_behind() {
        let turns = Turns::<TokioTimers>::new(None);
        for ticket in 0..100 {
            let request = TurnRequest { ticket: Some(ticket), ..TurnRequest::default() };
            let deadline = Instant::now() + pentad_testkit::PATIENCE;
            let granted = turns.answer(request, 0, deadline, |_| async { Protection::default() }).await;
            turns.queue.write(granted.unwrap().id, true, Default::default);
        }
        let open = turns.open();
        assert_eq!((open.by_name.len(), open.granted.len()), (1, 1));
    }
}
