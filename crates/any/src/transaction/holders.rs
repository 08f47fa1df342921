//! `Holders`: keeps a thread or a task from waiting for ever while it holds a lock.
//!
//! A caller that writes outside of its own exclusive transaction would wait for itself. But the caller that has used a
//! transaction last need not be its holder: a pool runs other work on the same thread, and a task may join several
//! futures. So such a caller waits here, and fails only if the transactions stay idle.
//!
//! Invariant: the write has not entered a queue yet, so its failure has a known outcome.

use std::future::poll_fn;
use std::hash::{Hash as _, Hasher};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use pentad_keyspace::turns::{Lease, Observer};
use pentad_keyspace::{Error, ErrorKind, Result};

/// A wait fails once its transactions have been idle for this time. It is longer than a slow call to another service,
/// which a holder may await.
const IDLE_TIME_MAX: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 30_000 });
const CHECK_PERIOD: Duration = Duration::from_millis(250);

/// The exclusive transactions of a store. The package for Python uses this too.
#[derive(Debug, Default)]
pub struct Holders {
    state: Mutex<State>,
    /// The number of locks, so that other writes take no mutex.
    count: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    locks: Vec<Lock>,
    wakers: Vec<Waker>,
    has_timer: bool,
    /// Replaces `IDLE_TIME_MAX`.
    idle_time_max: Option<Duration>,
}

#[derive(Debug)]
struct Lock {
    lease: Arc<Lease>,
    /// An empty list stands for the main keyspace, so that the usual lock allocates nothing.
    namespaces: Vec<String>,
}

impl Lock {
    fn covers(&self, name: &String) -> bool {
        self.namespaces.contains(name) || (self.namespaces.is_empty() && name.is_empty())
    }
}

#[doc(hidden)]
impl Holders {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0
    }

    /// For the tests of the package for Python.
    pub fn set_idle_time_max(&self, time: Duration) {
        self.state().idle_time_max = Some(time);
    }

    /// If the caller holds a lock, waits for the locks on `namespaces`. Their holders may wait for the caller in turn.
    #[inline]
    pub async fn wait_for_own(
        self: &Arc<Self>,
        blocks_thread: bool,
        namespaces: impl FnOnce() -> Vec<String>,
    ) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let own = self.observe(|lock| lock.lease.is_of_caller(blocks_thread));
        if own.is_empty() {
            return Ok(());
        }
        let namespaces = namespaces();
        let awaited = self.observe(|lock| namespaces.iter().any(|name| lock.covers(name)));
        Box::pin(self.wait(own, awaited, blocks_thread)).await
    }

    /// Begins to measure the idle time of the locks that `is_selected` accepts.
    fn observe(&self, is_selected: impl Fn(&Lock) -> bool) -> Vec<Observer> {
        let state = self.state();
        state
            .locks
            .iter()
            .filter(|lock| is_selected(lock))
            .map(|lock| Observer::new(&lock.lease, Instant::now()))
            .collect()
    }

    /// Waits until the caller has none of its `own` locks any more, or all `awaited` locks have ended. Fails if all of
    /// these locks stay idle.
    async fn wait(
        self: &Arc<Self>,
        mut own: Vec<Observer>,
        mut awaited: Vec<Observer>,
        blocks_thread: bool,
    ) -> Result<()> {
        poll_fn(|context| {
            let mut state = self.state();
            own.retain(|it| !it.lease().is_over() && it.lease().is_of_caller(blocks_thread));
            awaited.retain(|it| !it.lease().is_over());
            if own.is_empty() || awaited.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let now = Instant::now();
            let idle_time_max = state.idle_time_max.unwrap_or(IDLE_TIME_MAX);
            let idle_time = own.iter_mut().chain(&mut awaited).map(|it| it.idle_time(now)).min();
            if idle_time >= Some(idle_time_max) {
                let text = "this thread or task has an open `begin_write`; write through that transaction, or end it first";
                return Poll::Ready(Err(Error::new(ErrorKind::Locked, text)));
            }
            if !state.has_timer {
                self.start_timer()?;
                state.has_timer = true;
            }
            if !state.wakers.last().is_some_and(|last| last.will_wake(context.waker())) {
                state.wakers.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await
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

/// The entry of one transaction among the [`Holders`].
#[derive(Debug)]
pub struct Holding {
    holders: Arc<Holders>,
    lease: Arc<Lease>,
}

#[doc(hidden)]
impl Holding {
    pub fn new(holders: &Arc<Holders>, lease: &Arc<Lease>, namespaces: Vec<String>) -> Self {
        lease.track_callers(current_task);
        holders.change(|state| state.locks.push(Lock { lease: Arc::clone(lease), namespaces }));
        Self { holders: Arc::clone(holders), lease: Arc::clone(lease) }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.holders.change(|state| state.locks.retain(|lock| !Arc::ptr_eq(&lock.lease, &self.lease)));
    }
}

/// The number of the current task of Tokio; 0 outside of one. The tasks of other executors count as their threads.
fn current_task() -> u64 {
    let mut number = TaskNumber(0);
    if let Some(id) = tokio::task::try_id() {
        id.hash(&mut number);
    }
    number.finish()
}

/// Tokio reveals the number of a task only to a hasher.
struct TaskNumber(u64);

impl Hasher for TaskNumber {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |number, byte| number.rotate_left(8) ^ u64::from(*byte));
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
        let other = store.namespace("other").unwrap();
        let mut transaction = store.begin_write().unwrap();
        let inner = store.transact(|inner| Ok(inner.put("k", "").sequence()));
        for error in
            [store.put("k", "").err(), store.delete("k").err(), store.begin_write().err(), inner.err()]
        {
            assert_eq!(error.unwrap().kind(), ErrorKind::Locked);
        }
        other.put("k", "free").unwrap();
        assert_eq!(store.transact(|reader| reader.get("k")).unwrap(), None);
        transaction.put("k", "inside");
        transaction.commit().unwrap();
    }

    #[test]
    fn f39_a_write_through_the_traits_does_not_wait_for_ever_either() {
        let database = Store::in_memory().unwrap().traits();
        let set = || pentad_keyspace::wait(crate::KvBackend::set(&database, "k", b""));
        let transaction = database.begin_write().unwrap();
        assert!(set().unwrap_err().to_string().contains("begin_write"));
        assert!(crate::StoreEngine::delete_batch(&database, &[b"k"]).unwrap_err().contains("begin_write"));
        assert_eq!(crate::StoreEngine::get(&database, b"k"), Ok(None));
        drop(transaction);
        set().unwrap();
    }

    /// The holder's task waited for ever, and another task of its thread could fail.
    #[tokio::test]
    async fn f39_only_the_task_of_an_idle_holder_fails() {
        let store = Store::in_memory().unwrap().to_async();
        let holder = async move {
            let mut transaction = store.begin_write().await.unwrap();
            let clone = store.clone();
            let innocent = tokio::spawn(async move { clone.increment("k", 1).await });
            assert_eq!(store.put("k", "").await.unwrap_err().kind(), ErrorKind::Locked);
            assert_eq!(store.begin_write().await.unwrap_err().kind(), ErrorKind::Locked);
            assert_eq!(store.to_blocking().put("k", "").unwrap_err().kind(), ErrorKind::Locked);

            let mut joined = Box::pin(store.increment("k", 1));
            for _ in 0..3 {
                assert!(joined.as_mut().now_or_never().is_none(), "the holder is active");
                thread::sleep(IDLE_TIME_MAX);
                transaction.put("k", "10");
            }
            transaction.commit().await.unwrap();
            assert_eq!(joined.await.unwrap() + innocent.await.unwrap().unwrap(), 11 + 12);
        };
        tokio::spawn(holder).await.unwrap();
    }
}
