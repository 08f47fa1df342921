//! `Queue`: the turns of one store, and the writes that pass them. [`state`] has the rules.
//!
//! Invariants: while the queue has no turn, a write takes no lock, and nobody computes its keys. While it has
//! one, a timer thread runs, so no wait depends on a runtime or on the holder of a turn.

mod state;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use self::state::State;
use crate::key_set::KeySet;
use crate::retries::Claim;

/// A sequence that no commit has. A *fence* is the condition that this commit has written some key.
///
/// A commit under a lock has a fence in place of its conditions on keys that may expire. The store removes the
/// fence if [`Ticket::lifts_fence`] says so. In every other case, and in an older store, the commit is a conflict.
pub const FENCE: u64 = u64::from_be_bytes(*b"\xff\xff\xfffence");

/// The period of the timer.
const TICK: Duration = Duration::from_millis(50);

/// The turns of one store. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Queue(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// A write raises `unlisted` and then reads `has_turns`, and a turn does the reverse. So one sees the other.
    has_turns: AtomicBool,
    /// The writes in flight that began while there was no turn.
    unlisted: AtomicUsize,
}

impl Shared {
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut state);
        self.has_turns.store(state.has_turns(), SeqCst);
        let wakers = state.advance(self.unlisted.load(SeqCst) > 0);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        result
    }

    fn run_timer(&self) {
        let tick = |state: &mut State| {
            state.expire(Instant::now());
            state.has_timer = state.has_turns();
            state.has_timer
        };
        thread::sleep(TICK);
        while self.change(tick) {
            thread::sleep(TICK);
        }
    }
}

impl Queue {
    /// Queues a turn. `None` if the queue is full or closed, or the system refuses a thread. The transaction then
    /// runs without a turn.
    pub fn turn(&self, claim: &Claim) -> Option<Ticket> {
        let (keys, shared) = (claim.keys.clone(), Arc::clone(&self.0));
        self.0.change(|state| {
            if !state.has_timer {
                thread::Builder::new()
                    .name("pentad-turns".to_owned())
                    .spawn(move || shared.run_timer())
                    .ok()?;
                state.has_timer = true;
            }
            let (number, id) = state.add_turn(keys, claim.length())?;
            Some(Ticket { shared: Arc::clone(&self.0), number: Some(number), id, lifts_fence: false })
        })
    }

    /// Queues a write of `keys`. The caller keeps the ticket until the write is visible or has failed.
    ///
    /// The write does not wait for its own `turn`. It ends that turn if it changes a key of it, has a fence, or has
    /// to wait for another turn.
    #[inline]
    pub fn write(&self, turn: Option<u64>, has_fence: bool, keys: impl FnOnce() -> KeySet) -> Ticket {
        if !self.0.has_turns.load(SeqCst) {
            self.0.unlisted.fetch_add(1, SeqCst);
            let ticket = Ticket { shared: Arc::clone(&self.0), number: None, id: 0, lifts_fence: false };
            if !self.0.has_turns.load(SeqCst) {
                return ticket;
            }
        }
        self.list_write(turn, has_fence, keys())
    }

    fn list_write(&self, turn: Option<u64>, has_fence: bool, mut keys: KeySet) -> Ticket {
        keys.sort();
        let (number, lifts_fence) = self.0.change(|state| state.add_write(keys, turn, has_fence));
        Ticket { shared: Arc::clone(&self.0), number: Some(number), id: 0, lifts_fence }
    }

    /// Ends all turns, and grants no more.
    pub fn close(&self) {
        self.0.change(State::close);
    }
}

/// The position of a turn or of a write. Dropping it leaves the queue.
#[derive(Debug)]
pub struct Ticket {
    shared: Arc<Shared>,
    /// `None` for an unlisted write.
    number: Option<u64>,
    id: u64,
    lifts_fence: bool,
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Ticket {
    /// The id by which a write names this turn. It is random.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether this write has a fence, and no other write has changed a key of its turn since that began.
    #[inline]
    pub fn lifts_fence(&self) -> bool {
        self.lifts_fence
    }

    /// Ready when the write may go on, or the turn has begun or is over. Only the last waker is kept.
    #[inline]
    pub fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let Some(number) = self.number else { return Poll::Ready(()) };
        // The waker is cloned and the previous one dropped without the lock, because both run foreign code.
        let mut waker = Some(context.waker().clone());
        self.shared.change(|state| state.poll(number, &mut waker))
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

    /// Lets this write go ahead of all turns. It still waits for a commit whose fence was lifted.
    pub fn overtake(&self) {
        if let Some(number) = self.number {
            self.shared.change(|state| state.overtake(number));
        }
    }

    /// Whether this turn lasts, and no other write has changed its keys since it began.
    pub fn is_intact(&self) -> bool {
        self.number.is_some_and(|number| self.shared.change(|state| state.is_intact(number)))
    }

    /// Whether this turn has ended.
    pub fn is_over(&self) -> bool {
        self.number.is_none_or(|number| !self.shared.change(|state| state.has_turn(number)))
    }
}

impl Drop for Ticket {
    #[inline]
    fn drop(&mut self) {
        let shared = &*self.shared;
        if let Some(number) = self.number {
            drop(shared.change(|state| state.remove(number)));
        } else if shared.unlisted.fetch_sub(1, SeqCst) == 1 && shared.has_turns.load(SeqCst) {
            shared.change(State::note_change);
        }
    }
}
