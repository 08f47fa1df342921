//! `Turns`: the queue of turns of a server, in the terms of the wire protocol. The leader of a cluster has
//! one, and so has the `Writer` of a directory or a bucket.
//!
//! A transaction that has lost a conflict asks for a turn on its keys. Other writes to these keys then wait,
//! so that it can commit next:
//!
//! 1. `answer` queues the request, and waits until the earlier turns and writes on its keys have ended.
//! 2. The backend *protects* the turn from the writes that this queue cannot see, and the turn is granted.
//! 3. Every write enters the queue, and calls `wait` if a turn has one of its keys. The commit of the
//!    transaction names its turn, and ends it.
//!
//! A `Writer` has two queues: this one, and that of its store, which also sees the writes of other handles
//! and processes. It protects a turn by taking a second turn on the same keys there, the *store turn*. So the
//! entry points differ by their caller:
//!
//! | caller | takes a turn with | queues a write with | who lifts a fence |
//! | --- | --- | --- | --- |
//! | a client of a cluster's leader | `answer` | `enter` | this queue |
//! | a client of a `Writer` | `answer` | `enter_store` | the store |
//! | a caller in the process of a `Writer` | `take`, for a lock | `enter_local`, if it has no turn | the store |
//!
//! Terms:
//!
//! - A fence never holds. It is lifted if its lock is still intact.
//! - No write overtakes an exclusive turn, whose holder renews its lease.
//! - A turn has an *id*, which the queue assigns and the commit carries. It also has a *name*, by which a
//!   client finds it again before it knows the id. The name is the random number in `TurnRequest::ticket`, or
//!   else the id. That number is not a `Ticket`, which is a position in the queue.
//! - The *epoch* is the Raft term. A `Writer` has only one epoch.
//!
//! The queue cannot see the keys of a staged write, which are in its uploaded parts. Such a write waits for
//! all turns, or only for exclusive ones if it has a turn itself. If it commits an exclusive transaction, it
//! counts as a write of that transaction's namespaces.
//!
//! This queue keeps a client's position between calls, and lets a waiting write go first before its call times out. A
//! write holds no slot of admission while it waits here. The store's queue also sees the writes of callers that gave
//! up.
//!
//! Invariant: a lock is valid only in the epoch of its grant. All writes of an epoch pass this queue.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_keyspace::Turn;
use pentad_keyspace::effects::{Effects, written_keys};
use pentad_keyspace::turns::{Call, Claim, Lease, Queue, TURNED_AWAY, Ticket, Timer};
use pentad_protocol::wire::{TurnRequest, TurnResponse, Write};
use pentad_protocol::{Failure, KEY_BYTES_MAX};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::timers::Timers;
use crate::backend::CALL_MAX;
use crate::error::{FailureKind, Result, failure};
use crate::reads::range_of;

/// The only epoch of a `Writer`, which has no Raft terms.
pub(super) const WRITER_EPOCH: u64 = 0;

/// What a write does when turns have held it back for most of its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfHeldBack {
    /// It fails as overloaded, and its sender repeats it.
    Fail,
    /// It goes ahead of the turns.
    Overtake,
}

impl IfHeldBack {
    /// The choice in the field `can_wait` of a request, which says that the sender has time for another call.
    pub fn from_wire(can_wait: bool) -> Self {
        if can_wait { Self::Fail } else { Self::Overtake }
    }
}

/// The turns of one server. `T` supplies the clock and the timers.
#[derive(Debug)]
pub struct Turns<T> {
    /// Decides which turns and writes may go on.
    queue: Queue,
    /// Keeps the tickets of the turns between the calls of their clients.
    open: Mutex<OpenTurns>,
    timers: PhantomData<fn() -> T>,
}

/// Protects a turn from the writes that this queue cannot see: those of other processes, and those of callers
/// that gave up. A `Writer` takes a second turn in its store for this. The leader of a cluster grants a lock
/// only after it has applied all earlier entries of its log.
#[derive(Debug, Default)]
pub struct Protection {
    /// The turn on the same keys in the queue of the store.
    pub store_turn: Option<Turn>,
    /// Whether the turn may be a lock. Without a lock, the commit keeps all its conditions.
    pub is_lock: bool,
}

/// The turns of one epoch.
#[derive(Debug, Default)]
struct OpenTurns {
    epoch: u64,
    /// All turns, waiting or granted, by their names.
    by_name: BTreeMap<u64, Arc<OpenTurn>>,
    /// The turns that have begun, by their ids.
    granted: BTreeMap<u64, Grant>,
    /// When `by_name` reaches this size, a sweep removes the turns that have ended without a release.
    sweep_count: usize,
}

/// A turn that waits or was granted.
#[derive(Debug)]
struct OpenTurn {
    name: u64,
    ticket: Ticket,
    /// Present for an exclusive turn. The turn in the store has the same lease.
    lease: Option<Arc<Lease>>,
    /// The response of the grant, which a repeated request gets again. A turn is protected only once, because
    /// a second protection would not cover the reads since the first.
    response: OnceCell<TurnResponse>,
}

#[derive(Debug)]
struct Grant {
    turn: Arc<OpenTurn>,
    /// Its turn in the queue of the store, which ends when the last handle is dropped.
    store_turn: Option<Arc<Turn>>,
}

impl OpenTurns {
    /// Ends the turn with this name or id.
    fn release(&mut self, name_or_id: u64) {
        let name = self.granted.get(&name_or_id).map_or(name_or_id, |grant| grant.turn.name);
        if let Some(turn) = self.by_name.remove(&name) {
            self.granted.remove(&turn.ticket.id());
            turn.ticket.release();
        }
    }

    /// Ends the turns whose tickets `is_due` selects. The next sweep comes when the number of turns has
    /// doubled.
    fn release_if(&mut self, is_due: impl Fn(&Ticket) -> bool) {
        let due = self.by_name.values().filter(|turn| is_due(&turn.ticket));
        for name in Vec::from_iter(due.map(|turn| turn.name)) {
            self.release(name);
        }
        self.sweep_count = 2 * self.by_name.len();
    }
}

impl<T: Timers> Turns<T> {
    /// A `seed` makes the ids of the turns repeatable. Without one they are random.
    pub fn new(seed: Option<u64>) -> Self {
        // The queue calls this when it needs a timer for its time limits. The result says that the timer has
        // started.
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

    /// Grants, renews or releases a turn. `protect` is called when the turn has reached the front of the
    /// queue.
    ///
    /// | response | meaning |
    /// | --- | --- |
    /// | `id` | The turn is granted. |
    /// | `is_waiting` | The turn is not granted yet. The client asks again under the same name. |
    /// | only `is_held` | The answer to a renewal: whether the exclusive turn still holds. |
    /// | empty | The turn is released, or the transaction gets no turn. |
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
        let is_ready = Self::within(Self::wait_limit(deadline), turn.ticket.ready()).await.is_some();
        if !is_ready || turn.ticket.is_over() {
            // The time is up, or the turn has ended before its grant. Only a request with a name can ask
            // again: it keeps its position, or gets a new one if its turn has ended. A transaction that an
            // exclusive one has turned away runs without a turn, and its commit waits for the lock.
            let is_waiting = request.ticket.is_some() && !turn.ticket.is_turned_away();
            if !is_waiting {
                self.open().release(turn.name);
            }
            return Ok(TurnResponse { is_waiting, ..TurnResponse::default() });
        }
        let protect_and_grant = || async {
            // While this guard exists, the holder of the lease does not count as idle.
            let _call = turn.lease.as_ref().map(Lease::begin_call);
            // A repeated request has built a new lease, but the store needs the lease of the queued turn.
            let claim = claim.with_lease(turn.lease.clone());
            let protection = Self::within(Self::wait_limit(deadline), protect(claim)).await;
            // If the protection takes too long, the turn is granted without it, and is no lock.
            self.grant(&turn, protection.unwrap_or_default())
        };
        Ok(*turn.response.get_or_init(protect_and_grant).await)
    }

    /// The limit for each wait of a request for a turn: half of its remaining time, so that the response
    /// arrives in time, and at most half of the default time of a call.
    fn wait_limit(deadline: Instant) -> Duration {
        Self::time_left(deadline).min(CALL_MAX) / 2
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
        // If the store's queue is in another process, this may wait until that queue has confirmed the lease.
        lease.is_held().await && ticket.is_intact()
    }

    /// Returns a guard that keeps the holder of the exclusive turn `id` from counting as idle, while its
    /// commit is on the way to the store.
    pub(super) fn begin_call(&self, id: u64) -> Option<Call> {
        self.open().granted.get(&id)?.turn.lease.as_ref().map(Lease::begin_call)
    }

    /// Takes a turn for a caller in this process. Returns the id of its turn in the store, and whether it is
    /// a lock. `None` if this queue or the store grants no turn.
    ///
    /// Before the wait, `on_queued` gets the name that [`Self::release`] needs. So the caller can release the
    /// turn even if this future is dropped.
    pub(super) async fn take(
        &self,
        claim: &Claim,
        on_queued: impl FnOnce(u64),
        protection: impl Future<Output = Protection>,
    ) -> Option<(u64, bool)> {
        let turn = self.find_or_add(None, claim, WRITER_EPOCH)?;
        on_queued(turn.name);
        turn.ticket.ready().await;
        let _call = turn.lease.as_ref().map(Lease::begin_call);
        let protection = protection.await;
        let id_in_store = protection.store_turn.as_ref()?.id;
        let response = self.grant(&turn, protection);
        Some((id_in_store, response.is_lock))
    }

    /// Whether an exclusive transaction has its lock.
    pub(super) fn has_locks(&self) -> bool {
        self.queue.has_exclusive_turns()
    }

    pub(super) fn release(&self, name: u64) {
        self.open().release(name);
    }

    /// Ends all turns and grants no more, so that the writes behind them go on. A server that is closing
    /// refuses the commits that would end these turns.
    pub fn close(&self) {
        self.queue.close();
        // This ends the turns in the store too.
        self.open().release_if(|_| true);
    }

    /// Queues a write of this process that has no turn.
    pub(super) fn enter_local(&self, write: &dyn Effects) -> Ticket {
        self.queue.write_unfenced(None, || written_keys(write))
    }

    /// The turn with this name if it has not ended, or else a new turn for `claim`. A new epoch first ends
    /// all turns of the earlier epoch. `None` if the queue is full, or if `epoch` is over.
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
        if let Some(existing) = name.and_then(|name| open.by_name.get(&name).cloned()) {
            if !existing.ticket.is_over() {
                return Some(existing);
            }
            open.release(existing.name);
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

    /// Records a protected turn as granted, and builds the response for its client.
    fn grant(&self, turn: &Arc<OpenTurn>, Protection { store_turn, is_lock }: Protection) -> TurnResponse {
        let id = turn.ticket.id();
        let is_lock = is_lock && turn.ticket.is_intact();
        // Only an exclusive turn has a lease.
        let is_held = turn.lease.is_some().then_some(is_lock);
        let mut open = self.open();
        if !turn.ticket.is_over() {
            open.granted.insert(id, Grant { turn: Arc::clone(turn), store_turn: store_turn.map(Arc::new) });
        }
        TurnResponse { id: Some(id), is_waiting: false, is_lock, is_held }
    }

    /// Queues a write on the leader of a cluster, which decides on fences itself. `turn` is the id of the
    /// write's own turn, and `epoch` returns the present term.
    ///
    /// Returns the ticket of the write. If its fences were lifted, the write relies on a lock, and the second
    /// result is the epoch in which it has to commit.
    pub fn enter(
        &self,
        write: &mut Write,
        turn: Option<u64>,
        epoch: impl FnOnce() -> u64,
    ) -> (Ticket, Option<u64>) {
        let has_fence = write.has_fence();
        // The queue learns of a new epoch only from a request for a turn. Until then it may hold locks of an
        // earlier epoch, and these must not lift a fence.
        let mut lock_epoch = None;
        if has_fence {
            let present_epoch = epoch();
            if present_epoch == self.open().epoch {
                lock_epoch = Some(present_epoch);
            }
        }
        let may_lift_fence = lock_epoch.is_some();
        let ticket = self.queue.write(turn, may_lift_fence, || written_keys(write));
        if ticket.lifts_fence() {
            write.take_fences();
            return (ticket, lock_epoch);
        }
        if has_fence {
            // The fence stays, so the write will be a conflict, and needs no operations. It still goes to the
            // log, because a repeated request must get the result of its first attempt.
            write.operations.clear();
        }
        (ticket, None)
    }

    /// Queues a write of a `Writer`, whose store decides on fences. `turn` is the id of the write's own turn
    /// in this queue. Returns the ticket of the write, and the matching turn in the store.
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

    /// Waits until the turns on the keys of a write let it go on.
    ///
    /// 1. The write waits for three quarters of its remaining time.
    /// 2. With `IfHeldBack::Fail`, the write then fails with an overload.
    /// 3. Otherwise it overtakes the turns, which breaks them. It cannot overtake an exclusive turn, or a
    ///    commit whose fence was lifted. It waits for these for half of the time that is left, and then
    ///    fails.
    ///
    /// The write is *impatient*, because it holds resources of the server: an exclusive transaction that is
    /// older than 250 ms *turns it away*, and the write fails at once.
    pub async fn wait(&self, ticket: &Ticket, if_held_back: IfHeldBack, deadline: Instant) -> Result<()> {
        ticket.make_impatient();
        if Self::within(Self::time_left(deadline) * 3 / 4, ticket.ready()).await.is_some() {
            return check_not_turned_away(ticket);
        }
        if if_held_back == IfHeldBack::Fail {
            return Err(held_back());
        }
        ticket.overtake();
        if Self::within(Self::time_left(deadline) / 2, ticket.ready()).await.is_none() {
            return Err(held_back());
        }
        check_not_turned_away(ticket)?;
        self.end_broken_store_turns();
        Ok(())
    }

    /// Ends the turns in the store whose turns in this queue are no longer intact. They would hold back the
    /// write that has overtaken them.
    fn end_broken_store_turns(&self) {
        for grant in self.open().granted.values_mut() {
            if grant.store_turn.is_some() && !grant.turn.ticket.is_intact() {
                grant.store_turn = None;
            }
        }
    }

    fn time_left(deadline: Instant) -> Duration {
        deadline.saturating_duration_since(T::now())
    }

    /// The result of `work`, or `None` if it takes longer than `limit`.
    async fn within<R>(limit: Duration, work: impl Future<Output = R>) -> Option<R> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = T::sleep(limit) => None,
        }
    }
}

/// A ticket also becomes ready when an exclusive transaction turns its write away.
fn check_not_turned_away(ticket: &Ticket) -> Result<()> {
    if ticket.is_turned_away() { Err(turned_away()) } else { Ok(()) }
}

fn held_back() -> Failure {
    failure(FailureKind::Overloaded, "a transaction has its turn on a key of the write")
}

/// The failure of a write that an exclusive transaction has turned away. Clients recognise it by its text.
pub(super) fn turned_away() -> Failure {
    failure(FailureKind::Overloaded, TURNED_AWAY)
}

/// Checks the keys of a request, and converts it to the claim that the queue takes.
fn claim_of(request: &TurnRequest) -> Result<Claim, Failure> {
    let others = request.others.iter().map(|other| (&other.namespace, &other.ranges));
    for (namespace, ranges) in others.chain([(&request.namespace, &request.ranges)]) {
        for bounds in ranges {
            let is_name_too_long = namespace.len() > usize::from(u8::MAX);
            // The bound that follows a key directly is one byte longer than that key.
            let is_bound_too_long = bounds.start.len().max(bounds.end.len()) > KEY_BYTES_MAX + 1;
            if is_name_too_long || is_bound_too_long {
                return Err(Failure::invalid(
                    "the turn names a namespace or a key that is too long to exist",
                ));
            }
            range_of(Some(bounds))?;
        }
    }
    let length = Duration::from_millis(request.length_ms.into()).min(Claim::SERVED_LENGTH_MAX);
    let lease = request.exclusive.then(|| Lease::new("a client of the server".to_owned()));
    let mut claim = Claim::new(written_keys(request), length).with_lease(lease);
    if request.lock {
        claim = claim.into_lock();
    }
    // A long exclusive transaction turns an impatient claim away. Only another exclusive claim waits for it.
    Ok(claim.impatient(!request.exclusive))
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
        // The same request arrives twice. A second protection would bring the store's turn 2, but turn 1
        // stays.
        for id in [1, 2] {
            let store_turn = Some(Turn { id, guard: Box::new(()) });
            let protect = |_| async move { Protection { store_turn, is_lock: true } };
            let granted = turns.answer(request.clone(), 0, deadline, protect).await.unwrap();
            assert!(granted.is_lock);
            let (_ticket, turn_of_write) = turns.enter_store(&Write::default(), granted.id);
            assert_eq!(turn_of_write.unwrap().id, 1);
        }
    }

    #[tokio::test]
    async fn f33_turns_that_end_without_a_release_leave_nothing_behind() {
        let turns = Turns::<TokioTimers>::new(None);
        for ticket in 0..100 {
            let request = TurnRequest { ticket: Some(ticket), ..TurnRequest::default() };
            let deadline = Instant::now() + pentad_testkit::PATIENCE;
            let granted = turns.answer(request, 0, deadline, |_| async { Protection::default() }).await;
            // A commit with a fence ends the turn in the queue, and nobody releases it.
            let has_fence = true;
            turns.queue.write(granted.unwrap().id, has_fence, Default::default);
        }
        // The sweeps have removed all turns but the last.
        let open = turns.open();
        assert_eq!((open.by_name.len(), open.granted.len()), (1, 1));
    }
}
