//! `Queue`: grants the turns of one store, and holds back other writes to their keys.
//!
//! A transaction asks for a turn after a conflict, and an exclusive transaction asks for one on whole namespaces
//! before it begins. Turns and writes use the queue alike:
//!
//! 1. [`Queue::turn`] or [`Queue::write`] adds an entry to the queue, and returns its [`Ticket`].
//! 2. The caller waits until the ticket is ready, and then runs its transaction or its write.
//! 3. Dropping the ticket removes the entry, and wakes the entries that may go on.
//!
//! This file has the locking and the fast paths. The module `rules` decides who waits for whom.
//!
//! A ready ticket is not always a success. A turn may have ended (`Ticket::is_over`), and an entry that
//! must not wait for long may have been *turned away* by an exclusive transaction
//! (`Ticket::is_turned_away`).
//!
//! There are two fast paths. The first is the *thin lock*: an exclusive transaction that is alone in the
//! queue stays outside of the rules. Any call that needs the rules first *inflates* the lock, which enters it
//! there.
//!
//! The second is for writes. The queue is *active* from the first turn until half a second after the last
//! one. A write that begins while the queue is not active is *unlisted*: it only raises a counter, and lowers
//! that counter when it ends. When the queue becomes active, one entry with unknown keys stands for all
//! unlisted writes.
//!
//! The queue holds 65,536 turns with 256 MiB of keys; further transactions run without one.
//!
//! When the queue becomes active, turns wait for the unlisted writes once, for at most 100 ms. A slower
//! unlisted write can cost a transaction another run, and one that stalls breaks all locks.
//!
//! Invariants: while the queue is not active, a write takes no lock, and nobody computes its keys. While it
//! is active, a timer runs, so no wait depends on the holder of a turn.

mod index;
mod rules;
mod table;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use self::index::Keys;
use self::rules::thin::ThinLock;
use self::rules::{AddedWrite, Rules};
use crate::turns::key_set::KeySet;
use crate::turns::retries::Claim;

/// A sequence that no commit has. A fence is the condition that the commit with this sequence has written some key,
/// so a fence never holds.
///
/// A commit under a lock has a fence in place of its conditions on keys that may expire. The store removes
/// the fence if [`Ticket::lifts_fence`] says so. In every other case, the commit is a
/// conflict.
pub const FENCE: u64 = u64::from_be_bytes(*b"\xff\xff\xfffence");

/// The message for a write that was [turned away](Ticket::is_turned_away). Clients of all versions recognise it by this
/// text, so it must not change.
pub const TURNED_AWAY: &str = "an exclusive transaction has locked the namespace; nothing was written";

/// How long the turns of a queue that becomes active wait for its unlisted writes. Those writes may well be
/// to unrelated keys, so the time is short.
const UNLISTED_TIME_MAX: Duration = Duration::from_millis(100);
/// The queue stays active for this many ticks without a turn. So a transaction that loses to an unlisted
/// write meets no new unlisted writes in its next run.
const IDLE_TICKS_MAX: u32 = 50;
/// How long `Ticket::wait_unless` sleeps before it checks for an interruption.
const INTERRUPT_CHECK_PERIOD: Duration = Duration::from_millis(500);

/// The turns of one store. Clones share them.
#[derive(Clone, Debug)]
pub struct Queue(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// A write raises `unlisted` and then reads `is_active`. A turn sets `is_active` and then reads
    /// `unlisted`. So at least one of the two notices the other.
    is_active: AtomicBool,
    /// The number of unlisted writes in flight.
    unlisted: AtomicUsize,
    /// A counter with a random start. Its hashes are the ids of the turns.
    id_source: AtomicU64,
    /// Runs a timer in the background, and returns whether it could.
    start_timer: fn(Timer) -> bool,
}

#[derive(Debug)]
struct State {
    rules: Rules,
    /// The lock of an exclusive transaction that is alone in the queue. As a fast path, it is kept outside of
    /// `rules` until some call needs the full rules and inflates it.
    thin: Option<ThinLock>,
    /// The number of the entry that stands for all unlisted writes.
    unlisted_entry: Option<u64>,
    /// The ticks of the timer since the queue last had a turn.
    idle_ticks: u32,
    is_closed: bool,
}

/// Locks a mutex and ignores poisoning. No change under the locks of this crate can panic halfway.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl State {
    /// Moves the thin lock, if there is one, into the rules, and returns the rules.
    fn inflated(&mut self) -> &mut Rules {
        if let Some(thin) = self.thin.take() {
            self.rules.inflate(thin);
        }
        &mut self.rules
    }
}

impl Shared {
    /// Changes the state under the full rules, and then wakes the entries that may go on.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.change_locked(lock(&self.state), change)
    }

    /// Does the work of `change` for a caller that has locked the state already.
    fn change_locked<T>(&self, mut state: MutexGuard<'_, State>, change: impl FnOnce(&mut State) -> T) -> T {
        state.inflated();
        let result = change(&mut state);
        self.update_unlisted_entry(&mut state);
        let wakers = state.rules.settle();
        // Wakers run foreign code, so they are called without the lock.
        drop(state);
        for waker in wakers {
            waker.wake();
        }
        result
    }

    /// Removes the entry that stands for the unlisted writes, once they have ended or the queue is no longer active.
    fn update_unlisted_entry(&self, state: &mut State) {
        let is_needed = self.is_active.load(SeqCst) && self.unlisted.load(SeqCst) > 0;
        if !is_needed && let Some(number) = state.unlisted_entry.take() {
            state.rules.remove(number);
        }
    }

    /// Makes the queue active, or keeps it so. Returns `false` if the timer did not start.
    fn activate(self: &Arc<Self>, state: &mut State) -> bool {
        state.idle_ticks = 0;
        if !self.is_active.load(SeqCst) {
            let has_started = (self.start_timer)(Timer(Arc::clone(self)));
            if !has_started {
                return false;
            }
            self.is_active.store(true, SeqCst);
            // If no unlisted write is in flight, `change` removes this entry again before any turn waits for
            // it.
            let keys = Keys::new(KeySet::unknown());
            state.unlisted_entry = Some(state.rules.add_running_write(keys, UNLISTED_TIME_MAX));
        }
        true
    }
}

/// Applies the time limits of an active queue.
#[derive(Debug)]
pub struct Timer(Arc<Shared>);

impl Timer {
    /// The pause between two ticks.
    pub const PERIOD: Duration = Duration::from_millis(10);

    /// Applies the time limits once. Returns whether the queue is still active, and so needs another tick.
    pub fn tick(&self) -> bool {
        // There are two changes, so that the warnings are reported without the lock.
        let warnings = self.0.change(|state| state.rules.check_holders());
        for warning in warnings {
            crate::warnings::warn("pentad_core::turns", &warning);
        }
        self.0.change(|state| {
            state.rules.expire();
            state.idle_ticks = if state.rules.has_turns() { 0 } else { state.idle_ticks + 1 };
            let idle_ticks_max = if state.is_closed { 0 } else { IDLE_TICKS_MAX };
            let is_active = state.idle_ticks <= idle_ticks_max;
            self.0.is_active.store(is_active, SeqCst);
            is_active
        })
    }

    /// Ticks on a new thread until the queue is no longer active. Returns whether the thread has started.
    fn start_thread(self) -> bool {
        let run = move || {
            while self.tick() {
                thread::sleep(Self::PERIOD);
            }
        };
        thread::Builder::new().name("pentad-turns".to_owned()).spawn(run).is_ok()
    }
}

/// A seed for the ids of turns. `fork` copies the keys of `RandomState`, so the id of the process tells forked
/// workers apart, and the time those that get the same id one after the other.
fn random_seed() -> u64 {
    RandomState::new().hash_one((std::process::id(), Instant::now()))
}

impl Default for Queue {
    fn default() -> Self {
        Self::with_clock(Instant::now, Timer::start_thread, None)
    }
}

impl Queue {
    /// A queue on the clock `now`. `start_timer` runs a timer in the background, and returns whether it
    /// could. A `seed` decides the ids of the turns; without one they are random.
    #[doc(hidden)]
    pub fn with_clock(now: fn() -> Instant, start_timer: fn(Timer) -> bool, seed: Option<u64>) -> Self {
        let state = State {
            rules: Rules::new(now),
            thin: None,
            unlisted_entry: None,
            idle_ticks: 0,
            is_closed: false,
        };
        Self(Arc::new(Shared {
            state: Mutex::new(state),
            is_active: AtomicBool::new(false),
            unlisted: AtomicUsize::new(0),
            id_source: AtomicU64::new(seed.unwrap_or_else(random_seed)),
            start_timer,
        }))
    }

    /// Queues a turn. `None` if the queue is full or closed, or the system refuses a thread. The transaction then
    /// runs without a turn.
    pub fn turn(&self, claim: &Claim) -> Option<Ticket> {
        let count = self.0.id_source.fetch_add(1, SeqCst);
        let id = BuildHasherDefault::<DefaultHasher>::new().hash_one(count);
        self.turn_with_id(claim, id)
    }

    /// Queues a turn that keeps its id from an earlier queue. `None` in the same cases as [`Queue::turn`],
    /// and if a turn with this id is still open.
    #[doc(hidden)]
    pub fn turn_with_id(&self, claim: &Claim, id: u64) -> Option<Ticket> {
        if claim.is_exclusive()
            && let Some(ticket) = self.try_thin_lock(claim, id)
        {
            return Some(ticket);
        }
        let keys = Keys::new(claim.keys().clone());
        let number = self.0.change(|state| {
            if state.is_closed {
                return None;
            }
            let is_active = self.0.activate(state);
            if !is_active {
                return None;
            }
            state.rules.add_turn(id, keys, claim)
        })?;
        Some(self.ticket(Position::Turn { number, id }))
    }

    /// The fast path for an exclusive claim. `None` unless the queue is active and empty, and the claim suits
    /// a thin lock.
    fn try_thin_lock(&self, claim: &Claim, id: u64) -> Option<Ticket> {
        let mut state = lock(&self.0.state);
        // Only an active queue has a timer, and has accounted for its unlisted writes.
        let is_in_service = self.0.is_active.load(SeqCst) && !state.is_closed;
        if !is_in_service || state.thin.is_some() {
            return None;
        }
        let thin = state.rules.thin_lock(id, claim)?;
        state.idle_ticks = 0;
        let number = thin.number;
        state.thin = Some(thin);
        Some(self.ticket(Position::Turn { number, id }))
    }

    /// Queues a write of `keys`. The caller keeps the ticket until the write is visible or has failed. `keys`
    /// is called only if the queue is active.
    ///
    /// `turn` is the id of the writer's own turn, for which the write does not wait. The write ends that turn
    /// if it changes one of the turn's keys, has a [fence](FENCE), or has to wait for another turn.
    #[inline]
    pub fn write(&self, turn: Option<u64>, has_fence: bool, keys: impl FnOnce() -> KeySet) -> Ticket {
        self.write_unlisted().unwrap_or_else(|| self.list_write(turn, has_fence, keys()))
    }

    /// The ticket of a write that need not wait. `None` if the queue is active.
    #[doc(hidden)]
    #[inline(always)]
    pub fn write_unlisted(&self) -> Option<Ticket> {
        if self.0.is_active.load(SeqCst) {
            return None;
        }
        self.0.unlisted.fetch_add(1, SeqCst);
        // A turn may have activated the queue without seeing the raised counter. The write is then listed after all.
        if self.0.is_active.load(SeqCst) {
            self.0.end_unlisted_write();
            return None;
        }
        Some(self.ticket(Position::Unlisted))
    }

    /// [`Queue::write`] for a write without a fence.
    #[inline]
    pub fn write_unfenced(&self, turn: Option<u64>, keys: impl FnOnce() -> KeySet) -> Ticket {
        self.write(turn, false, keys)
    }

    /// Queues a commit within the keys of its exclusive `turn`, faster than [`Queue::write`]. `None` unless
    /// that turn is alone in the queue; the caller then uses [`Queue::write`].
    #[doc(hidden)]
    pub fn commit_alone(&self, turn: u64, has_fence: bool) -> Option<Ticket> {
        let mut state = lock(&self.0.state);
        let thin = state.thin.as_mut().filter(|thin| thin.id == turn && thin.is_intact())?;
        let number = thin.begin_commit(has_fence);
        Some(self.ticket(Position::Write { number, lifts_fence: has_fence }))
    }

    /// Adds a write with its keys to an active queue.
    fn list_write(&self, turn: Option<u64>, has_fence: bool, keys: KeySet) -> Ticket {
        let keys = Keys::new(keys);
        let AddedWrite { number, lifts_fence } =
            self.0.change(|state| state.rules.add_write(keys, turn, has_fence));
        self.ticket(Position::Write { number, lifts_fence })
    }

    #[inline]
    fn ticket(&self, position: Position) -> Ticket {
        Ticket { shared: Arc::clone(&self.0), position }
    }

    /// Whether an exclusive transaction has its lock.
    #[doc(hidden)]
    pub fn has_exclusive_turns(&self) -> bool {
        lock(&self.0.state).inflated().leases().next().is_some()
    }

    /// Tells the exclusive transactions that they have lost their locks. The next tick ends their turns,
    /// except for those whose commit is in flight.
    #[doc(hidden)]
    pub fn revoke_leases(&self) {
        for lease in lock(&self.0.state).inflated().leases() {
            lease.lose();
        }
    }

    /// Ends all turns, and grants no more.
    pub fn close(&self) {
        self.0.change(|state| {
            state.is_closed = true;
            state.rules.release_all();
        });
    }
}

/// The position of a turn or of a write. Dropping it leaves the queue.
#[derive(Debug)]
pub struct Ticket {
    shared: Arc<Shared>,
    position: Position,
}

/// The request behind a ticket. `number` identifies its entry in the rules.
#[derive(Clone, Copy, Debug)]
enum Position {
    Turn { number: u64, id: u64 },
    Write { number: u64, lifts_fence: bool },
    Unlisted,
}

/// A waker that unparks a blocked thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Ticket {
    /// The random id by which a write names this turn. The ticket of a write returns 0.
    pub fn id(&self) -> u64 {
        if let Position::Turn { id, .. } = self.position { id } else { 0 }
    }

    /// Whether the ticket may have to wait. The others are ready at once, and are never turned away.
    #[doc(hidden)]
    #[inline]
    pub fn is_listed(&self) -> bool {
        !matches!(self.position, Position::Unlisted)
    }

    /// Whether the store may remove this write's [fence](FENCE): the write has one, and no other write has
    /// changed a key of its turn since that turn began.
    #[inline]
    pub fn lifts_fence(&self) -> bool {
        matches!(self.position, Position::Write { lifts_fence: true, .. })
    }

    /// Ready when the write may go on, or the turn has begun or is over. Only the last waker is kept.
    ///
    /// If the caller does not poll soon after a wake, later tickets go first.
    #[inline]
    pub fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let (Position::Turn { number, .. } | Position::Write { number, .. }) = self.position else {
            // An unlisted write never waits.
            return Poll::Ready(());
        };
        // The waker is cloned and the previous one dropped without the lock, because both run foreign code.
        let mut waker = Some(context.waker().clone());
        let mut state = lock(&self.shared.state);
        // A thin lock is alone in the queue, so neither its turn nor its commit has to wait.
        if let State { thin: Some(thin), rules, .. } = &mut *state
            && (thin.number == number || thin.has_commit(number))
        {
            thin.start(rules);
            return Poll::Ready(());
        }
        self.shared.change_locked(state, |state| state.rules.poll(number, &mut waker))
    }

    /// Whether [`Ticket::poll`] is ready.
    #[inline]
    pub fn is_ready(&self) -> bool {
        self.poll(&Context::from_waker(Waker::noop())).is_ready()
    }

    /// Waits until [`Ticket::poll`] is ready.
    pub async fn ready(&self) {
        std::future::poll_fn(|context| self.poll(context)).await;
    }

    /// Blocks until [`Ticket::poll`] is ready.
    #[inline]
    pub fn wait(&self) {
        if !self.is_ready() {
            let waker = Waker::from(Arc::new(Unpark(thread::current())));
            while self.poll(&Context::from_waker(&waker)).is_pending() {
                thread::park();
            }
        }
    }

    /// Blocks until [`Ticket::poll`] is ready, and returns `true`. Calls `is_interrupted` about twice per
    /// second, and gives up with `false` if that function returns `true`.
    #[doc(hidden)]
    #[inline]
    pub fn wait_unless(&self, is_interrupted: fn() -> bool) -> bool {
        if !self.is_ready() {
            let waker = Waker::from(Arc::new(Unpark(thread::current())));
            let mut has_parked = false;
            while self.poll(&Context::from_waker(&waker)).is_pending() {
                if has_parked && is_interrupted() {
                    return false;
                }
                thread::park_timeout(INTERRUPT_CHECK_PERIOD);
                has_parked = true;
            }
        }
        true
    }

    /// Lets this write go ahead of all turns. It still waits for an exclusive transaction, and for a commit whose
    /// fence was lifted.
    pub fn overtake(&self) {
        if let Position::Write { number, .. } = self.position {
            self.shared.change(|state| state.rules.overtake(number));
        }
    }

    /// Lets a long exclusive transaction turn this write away, because its caller holds resources that others need.
    /// The ticket is then ready, so the caller must check [`Ticket::is_turned_away`].
    #[doc(hidden)]
    #[inline]
    pub fn make_impatient(&self) {
        if let Position::Write { number, .. } = self.position {
            self.shared.change(|state| state.rules.make_impatient(number));
        }
    }

    /// Whether a long exclusive transaction has turned this ticket away; see [`Ticket::make_impatient`].
    #[doc(hidden)]
    #[inline]
    pub fn is_turned_away(&self) -> bool {
        let (Position::Turn { number, .. } | Position::Write { number, .. }) = self.position else {
            return false;
        };
        lock(&self.shared.state).rules.turned_away.contains(&number)
    }

    /// Whether this turn runs, and no other write has changed its keys since it began. False while the turn
    /// waits, and once its commit has begun.
    pub fn is_intact(&self) -> bool {
        let mut state = lock(&self.shared.state);
        if state.thin.as_ref().is_some_and(|thin| thin.id == self.id() && thin.is_intact()) {
            return true;
        }
        state.inflated().is_intact(self.id())
    }

    /// Whether this turn has ended, or its commit has taken it over. A waiting turn is not over.
    pub fn is_over(&self) -> bool {
        !lock(&self.shared.state).inflated().is_open(self.id())
    }

    /// Ends this turn like a drop, and wakes its waiter.
    #[doc(hidden)]
    pub fn release(&self) {
        self.shared.change(|state| state.rules.release(self.id()));
    }
}

impl Shared {
    #[inline]
    fn end_unlisted_write(&self) {
        let is_last = self.unlisted.fetch_sub(1, SeqCst) == 1;
        if is_last && self.is_active.load(SeqCst) {
            self.remove_unlisted_entry();
        }
    }

    #[cold]
    fn remove_unlisted_entry(&self) {
        // Even an empty change removes the entry that stands for the unlisted writes.
        self.change(|_| ());
    }
}

impl Drop for Ticket {
    #[inline]
    fn drop(&mut self) {
        if self.is_listed() { self.leave_list() } else { self.shared.end_unlisted_write() }
    }
}

impl Ticket {
    fn leave_list(&self) {
        let shared = &*self.shared;
        match self.position {
            Position::Turn { number, id } => shared.change(|state| {
                state.rules.turned_away.remove(&number);
                state.rules.release(id);
            }),
            Position::Write { number, .. } => {
                let mut state = lock(&shared.state);
                // The commit of a thin lock ends that lock. Neither of them is in the rules.
                let ended_thin_lock = state.thin.take_if(|thin| thin.has_commit(number)).is_some();
                if !ended_thin_lock {
                    shared.change_locked(state, |state| {
                        state.rules.turned_away.remove(&number);
                        state.rules.remove(number);
                    });
                }
            }
            Position::Unlisted => {}
        }
    }
}
