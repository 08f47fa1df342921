//! `Holders`: keeps a thread or a task from waiting for ever for its own lock.
//!
//! `begin_write` locks namespaces, and all other writes to them wait. If the holder of the lock writes
//! through the store instead of its transaction, it waits for itself. So each write first calls
//! `wait_for_own`:
//!
//! 1. It looks for the caller's *own* locks: those whose transaction was last used by the same thread or task. The
//!    lease of a lock records that user, and counts the calls. Without an own lock, the write goes on.
//! 2. Otherwise it waits until it has no own lock any more, or until the locks that block the write have
//!    ended.
//! 3. It fails with `Locked` once all these locks have been idle for `IDLE_TIME_MAX`.
//!
//! The write cannot fail at once, because the last user of a transaction need not be its holder. A pool runs
//! other work on the same thread, and a task may join several futures. A lock is *idle* while nobody calls
//! its transaction.
//!
//! A successful wait grants no lock. It only shows that the write cannot be waiting for its own caller. The
//! write then waits in the store like any other.
//!
//! An asynchronous commit ends its lock in the store even if nobody polls it. So such a lock is *committing*,
//! and delays no write here. Only the next lock of the same task waits for it, in `wait_for_own_commits`.
//!
//! Invariant: the write has not entered a queue yet, so its failure has a known outcome.

use std::future::poll_fn;
use std::hash::{Hash as _, Hasher};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use pentad_core::turns::CallStyle;
use pentad_keyspace::turns::{Lease, Observer};
use pentad_keyspace::{Error, ErrorKind, Result};

/// A wait fails once its transactions have been idle for this time. It is longer than a slow call to another
/// service, which a holder may await.
const IDLE_TIME_MAX: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 30_000 });
/// A waiting caller is woken this often, to measure the idle time.
const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// How long a new lock waits for the result of the commit before it. Nobody may be polling that commit.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The exclusive transactions of a store. The Python package uses this type too.
#[derive(Debug, Default)]
pub struct Holders {
    state: Mutex<State>,
    /// A copy of the number of locks. While it is 0, a write need not take the mutex.
    count: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    locks: Vec<Lock>,
    /// The waiting callers. Each change of the state wakes them all.
    wakers: Vec<Waker>,
    /// Whether the thread of `start_timer` is running.
    has_timer: bool,
    /// Replaces `IDLE_TIME_MAX` in tests.
    idle_time_max: Option<Duration>,
}

/// The lock of one open exclusive transaction.
#[derive(Debug)]
struct Lock {
    lease: Arc<Lease>,
    /// The locked namespaces. An empty list stands for the main keyspace, so that the usual lock allocates
    /// nothing.
    namespaces: Vec<String>,
    /// Whether the transaction has begun an asynchronous commit.
    is_committing: bool,
}

impl Lock {
    fn covers(&self, name: &String) -> bool {
        if self.namespaces.is_empty() {
            // The main keyspace has the empty name.
            return name.is_empty();
        }
        self.namespaces.contains(name)
    }
}

/// The state of one call of `wait_for_own`. An `Observer` measures how long one lock has been idle.
struct Waiter {
    /// The locks whose transactions the caller has used last.
    own_locks: Vec<Observer>,
    /// The locks on the namespaces that the caller wants to write.
    blocking_locks: Vec<Observer>,
    style: CallStyle,
}

impl Waiter {
    /// Forgets the locks that have ended, and the own locks that another thread or task has used since.
    fn forget_released_locks(&mut self) {
        let style = self.style;
        self.own_locks.retain(|lock| !lock.lease().is_over() && lock.lease().is_of_caller(style));
        self.blocking_locks.retain(|lock| !lock.lease().is_over());
    }

    /// The time since the last activity under any of the locks; `None` without locks.
    fn idle_time(&mut self, now: Instant) -> Option<Duration> {
        let locks = self.own_locks.iter_mut().chain(&mut self.blocking_locks);
        locks.map(|lock| lock.idle_time(now)).min()
    }
}

#[doc(hidden)]
impl Holders {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the store has no open exclusive transaction.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0
    }

    /// Changes the idle time after which a wait fails, for the tests of the Python package.
    pub fn set_idle_time_max(&self, time: Duration) {
        self.state().idle_time_max = Some(time);
    }

    /// If the caller holds a lock, waits for the locks on `namespaces`. That includes the locks of others,
    /// because their holders may in turn be waiting for the caller's lock.
    ///
    /// A blocking call stops all tasks of its thread, so the locks of those tasks count as its own too.
    /// `namespaces` lists the namespaces that the caller wants to write; it is a closure because most calls return
    /// before they need the list.
    #[inline]
    pub async fn wait_for_own(
        self: &Arc<Self>,
        style: CallStyle,
        namespaces: impl FnOnce() -> Vec<String>,
    ) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let own_locks = self.observe(|lock| lock.lease.is_of_caller(style));
        if own_locks.is_empty() {
            return Ok(());
        }
        let namespaces = namespaces();
        let blocking_locks = self.observe(|lock| namespaces.iter().any(|name| lock.covers(name)));
        // The box keeps the state of this rare wait out of the future of every write.
        Box::pin(self.wait(own_locks, blocking_locks, style)).await
    }

    /// Waits until the caller's earlier transactions on `namespaces` have the results of their commits. Call it
    /// with a new lock, which the store may grant before such a result arrives.
    ///
    /// A task may stop polling its other futures when it gets that result, as with `buffer_unordered`. The new
    /// transaction must not have begun by then, because nothing could take its lock away without failing it.
    pub(super) async fn wait_for_own_commits(
        self: &Arc<Self>,
        namespaces: impl FnOnce() -> Vec<String>,
    ) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let namespaces = namespaces();
        let is_awaited = |lock: &Lock| {
            let overlaps = namespaces.iter().any(|name| lock.covers(name));
            lock.is_committing && overlaps && lock.lease.is_of_caller(CallStyle::Async)
        };
        let give_up_at = Instant::now() + COMMIT_WAIT_MAX;
        poll_fn(|context| {
            let mut state = self.state();
            if !state.locks.iter().any(is_awaited) || Instant::now() >= give_up_at {
                return Poll::Ready(Ok(()));
            }
            self.wake_later(&mut state, context)?;
            Poll::Pending
        })
        .await
    }

    /// Begins to measure the idle time of the locks that `is_selected` accepts, except committing ones.
    fn observe(&self, is_selected: impl Fn(&Lock) -> bool) -> Vec<Observer> {
        let state = self.state();
        state
            .locks
            .iter()
            .filter(|lock| !lock.is_committing && is_selected(lock))
            .map(|lock| Observer::new(&lock.lease, Instant::now()))
            .collect()
    }

    /// Waits until either list has no lock left. Fails if all of the locks stay idle.
    async fn wait(
        self: &Arc<Self>,
        own_locks: Vec<Observer>,
        blocking_locks: Vec<Observer>,
        style: CallStyle,
    ) -> Result<()> {
        let mut waiter = Waiter { own_locks, blocking_locks, style };
        poll_fn(|context| self.poll_wait(&mut waiter, context)).await
    }

    fn poll_wait(self: &Arc<Self>, waiter: &mut Waiter, context: &Context<'_>) -> Poll<Result<()>> {
        // The mutex is held until the waker is registered, so the end of a lock cannot go unnoticed.
        let mut state = self.state();
        waiter.forget_released_locks();
        if waiter.own_locks.is_empty() || waiter.blocking_locks.is_empty() {
            return Poll::Ready(Ok(()));
        }

        let idle_time = waiter.idle_time(Instant::now());
        let idle_time_max = state.idle_time_max.unwrap_or(IDLE_TIME_MAX);
        if idle_time.is_some_and(|time| time >= idle_time_max) {
            let text = "this thread or task has an open `begin_write`; write through that transaction, or \
                        end it first. If it belongs to a future that is not being polled, spawn that future";
            return Poll::Ready(Err(Error::new(ErrorKind::Locked, text)));
        }
        self.wake_later(&mut state, context)?;
        Poll::Pending
    }

    /// Wakes the task of `context` at the next change of the state, at the latest after [`CHECK_PERIOD`].
    fn wake_later(self: &Arc<Self>, state: &mut State, context: &Context<'_>) -> Result<()> {
        if !state.has_timer {
            self.start_timer()?;
            state.has_timer = true;
        }
        let is_registered = state.wakers.last().is_some_and(|last| last.will_wake(context.waker()));
        if !is_registered {
            state.wakers.push(context.waker().clone());
        }
        Ok(())
    }

    /// Wakes all waiters after [`CHECK_PERIOD`]. It uses a thread, because the caller may have no runtime.
    fn start_timer(self: &Arc<Self>) -> Result<()> {
        let holders = Arc::clone(self);
        thread::Builder::new().name("pentad-holders".to_owned()).spawn(move || {
            thread::sleep(CHECK_PERIOD);
            holders.change(|state| state.has_timer = false);
        })?;
        Ok(())
    }

    /// Applies `change`, and then wakes all waiters.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        self.count.store(state.locks.len(), Relaxed);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        for waker in wakers {
            waker.wake();
        }
    }
}

/// The entry of one transaction among the [`Holders`]. Its drop removes the lock from the list.
#[derive(Debug)]
pub struct Holding {
    holders: Arc<Holders>,
    lease: Arc<Lease>,
}

#[doc(hidden)]
impl Holding {
    /// Adds the lock on `namespaces` to `holders`, and makes `lease` record the thread and the task of each
    /// call.
    pub fn new(holders: &Arc<Holders>, lease: &Arc<Lease>, namespaces: Vec<String>) -> Self {
        lease.track_callers(current_task);
        let lock = Lock { lease: Arc::clone(lease), namespaces, is_committing: false };
        holders.change(|state| state.locks.push(lock));
        Self { holders: Arc::clone(holders), lease: Arc::clone(lease) }
    }

    /// Marks the lock as committing.
    pub(super) fn begin_commit(&self) {
        let mut state = self.holders.state();
        if let Some(lock) = state.locks.iter_mut().find(|lock| Arc::ptr_eq(&lock.lease, &self.lease)) {
            lock.is_committing = true;
        }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.holders.change(|state| state.locks.retain(|lock| !Arc::ptr_eq(&lock.lease, &self.lease)));
    }
}

/// The number of the current task of Tokio; 0 outside of one. The tasks of other executors count as their
/// threads.
fn current_task() -> u64 {
    let mut number = TaskNumber(0);
    if let Some(id) = tokio::task::try_id() {
        id.hash(&mut number);
    }
    number.finish()
}

/// Captures the number in the id of a Tokio task. The id has no getter for its number, but passes it to a
/// hasher.
struct TaskNumber(u64);

impl Hasher for TaskNumber {
    fn write(&mut self, bytes: &[u8]) {
        // The eight bytes of a number each land in a byte of their own, so different tasks stay different.
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(all(test, feature = "directory"))]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::Store;

    #[test]
    fn f39_a_thread_does_not_wait_for_ever_for_its_own_lock() {
        let store = Store::in_memory().unwrap();
        let other_namespace = store.open_namespace("other").unwrap();
        let mut transaction = store.begin_write().unwrap();

        // Every kind of write to the locked namespace fails.
        let nested = store.transact(|nested| Ok(nested.put("k", "").sequence()));
        for error in
            [store.put("k", "").err(), store.delete("k").err(), store.begin_write().err(), nested.err()]
        {
            assert_eq!(error.unwrap().kind(), ErrorKind::Locked);
        }

        // Another namespace, a read and the transaction itself still work.
        other_namespace.put("k", "free").unwrap();
        assert_eq!(store.transact(|reader| reader.get("k")).unwrap(), None);
        transaction.put("k", "inside");
        transaction.commit().unwrap();
    }

    #[test]
    fn f39_a_write_through_the_traits_does_not_wait_for_ever_either() {
        let database = Store::in_memory().unwrap().traits();
        let set = || pentad_keyspace::wait(crate::KvBackend::set(&database, "k", b""));
        let transaction = database.begin_write().unwrap();

        // Under the lock, writes fail and reads work.
        assert!(set().unwrap_err().to_string().contains("begin_write"));
        assert!(crate::StoreEngine::delete_batch(&database, &[b"k"]).unwrap_err().contains("begin_write"));
        assert_eq!(crate::StoreEngine::get(&database, b"k"), Ok(None));

        drop(transaction);
        set().unwrap();
    }

    /// Writes of the holder's task fail while its transaction is idle. Another task on the same thread waits
    /// for the lock, and so does the holder's task while its transaction is active.
    #[tokio::test]
    async fn f39_only_the_task_of_an_idle_holder_fails() {
        let store = Store::in_memory().unwrap().to_async();
        let holder = async move {
            let mut transaction = store.begin_write().await.unwrap();
            let clone = store.clone();
            let other_task = tokio::spawn(async move { clone.increment("k", 1).await });

            // The transaction is idle, so each write of this task fails.
            assert_eq!(store.put("k", "").await.unwrap_err().kind(), ErrorKind::Locked);
            assert_eq!(store.begin_write().await.unwrap_err().kind(), ErrorKind::Locked);
            assert_eq!(store.to_blocking().put("k", "").unwrap_err().kind(), ErrorKind::Locked);

            // The transaction is active, so a write of this task waits longer than `IDLE_TIME_MAX`.
            let mut joined = Box::pin(store.increment("k", 1));
            for _ in 0..3 {
                assert!(joined.as_mut().now_or_never().is_none(), "the holder is active");
                thread::sleep(IDLE_TIME_MAX);
                transaction.put("k", "10");
            }

            // Both increments follow the commit of 10. They return 11 and 12, in any order.
            transaction.commit().await.unwrap();
            assert_eq!(joined.await.unwrap() + other_task.await.unwrap().unwrap(), 11 + 12);
        };
        tokio::spawn(holder).await.unwrap();
    }
}
