//! `Watchdog`: takes the turn from a transaction whose future is woken, but not polled.
//!
//! A task leaves the futures of `buffer_unordered` alone while it handles a result. Their turns would delay all
//! writers of their keys, often that task too. No queue can tell such a future from a busy one, but its waker can.
//!
//! After a conflict, the asynchronous `transact` runs under a watchdog, which wraps its waker. If no poll
//! follows a wake within 50 ms, a thread drops the turn or the request for it. The run goes on without a
//! turn. Each loss doubles the time, so a transaction on a busy executor finishes too.
//!
//! Invariant: a future keeps its turn while it is being polled, and while it waits for an event.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use crate::queue::{Timer, lock};

/// The time from a wake to the loss of the turn. Each loss doubles it, so a transaction on a busy executor finishes.
const POLL_TIME_MIN: Duration = Duration::from_millis(50);

/// The watchdogs whose futures were woken. `None` while no thread checks them.
static WOKEN: Mutex<Option<Vec<Weak<Watchdog>>>> = Mutex::new(None);

/// Watches the polls of one transaction.
#[derive(Default)]
pub struct Watchdog(Mutex<State>);

#[derive(Default)]
struct State {
    /// The waker of the task; `None` during a poll.
    task: Option<Waker>,
    woken_at: Option<Instant>,
    losses: u32,
    /// Drops the guarded value.
    revoke: Option<Box<dyn FnOnce() + Send>>,
}

impl Watchdog {
    /// Runs `work`, and notes its wakes and its polls.
    pub async fn watch<T>(self: &Arc<Self>, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let waker = Waker::from(Arc::clone(self));
        poll_fn(|context| {
            self.set_task(None);
            let result = work.as_mut().poll(&mut Context::from_waker(&waker));
            if result.is_pending() {
                let was_woken = self.set_task(Some(context.waker().clone()));
                if was_woken {
                    waker.wake_by_ref();
                }
            }
            result
        })
        .await
    }

    /// Replaces the waker of the task. Returns whether the future was woken since the previous call.
    fn set_task(&self, mut task: Option<Waker>) -> bool {
        let mut state = lock(&self.0);
        std::mem::swap(&mut state.task, &mut task);
        state.woken_at.take().is_some()
    }

    /// Puts `value` into a slot, which a late poll finds empty. The watchdog guards only the newest value.
    pub fn guard<T: Send + 'static>(&self, value: T) -> Arc<Mutex<Option<T>>> {
        let slot = Arc::new(Mutex::new(Some(value)));
        let guarded = Arc::downgrade(&slot);
        let revoke = move || {
            // The value is dropped without the lock of its slot.
            let value = guarded.upgrade().and_then(|slot| lock(&slot).take());
            drop(value);
        };
        lock(&self.0).revoke = Some(Box::new(revoke));
        slot
    }

    /// Awaits a guarded future. `None` if the watchdog has dropped it.
    pub async fn wait_for<T>(&self, request: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let slot = self.guard(Box::pin(request));
        poll_fn(|context| match &mut *lock(&slot) {
            Some(request) => request.as_mut().poll(context).map(Some),
            None => Poll::Ready(None),
        })
        .await
    }

    /// Drops the guarded value if the poll is late. Returns whether it needs another check.
    fn check(&self) -> bool {
        let mut state = lock(&self.0);
        let (Some(woken_at), Some(_)) = (state.woken_at, &state.task) else { return false };
        if woken_at.elapsed() < POLL_TIME_MIN * 2_u32.saturating_pow(state.losses) {
            return true;
        }
        if let Some(revoke) = state.revoke.take() {
            state.losses += 1;
            drop(state);
            // The panic hook reports the panic of a foreign guard. Other transactions still need this thread.
            drop(catch_unwind(AssertUnwindSafe(revoke)));
        }
        false
    }
}

impl Wake for Watchdog {
    fn wake(self: Arc<Self>) {
        let mut state = lock(&self.0);
        if state.woken_at.is_some() {
            return;
        }
        state.woken_at = Some(Instant::now());
        let Some(task) = state.task.clone() else { return };
        drop(state);
        schedule_check(Arc::downgrade(&self));
        task.wake();
    }
}

impl std::fmt::Debug for Watchdog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watchdog").finish_non_exhaustive()
    }
}

fn schedule_check(watchdog: Weak<Watchdog>) {
    let mut woken = lock(&WOKEN);
    if let Some(woken) = &mut *woken {
        return woken.push(watchdog);
    }
    // If the system refuses the thread, the turn lasts for its length.
    let started = thread::Builder::new().name("pentad-watchdog".to_owned()).spawn(check_all);
    *woken = started.is_ok().then(|| vec![watchdog]);
}

fn check_all() {
    let mut unpolled = Vec::new();
    loop {
        thread::sleep(Timer::PERIOD);
        let mut woken = lock(&WOKEN);
        unpolled.append(woken.get_or_insert_default());
        if unpolled.is_empty() {
            *woken = None;
            return;
        }
        drop(woken);
        unpolled.sort_unstable_by_key(Weak::as_ptr);
        unpolled.dedup_by_key(|watchdog| watchdog.as_ptr());
        unpolled.retain(|watchdog| watchdog.upgrade().is_some_and(|watchdog| watchdog.check()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f35_only_a_future_that_is_woken_and_not_polled_loses_its_turn() {
        let watchdog = Arc::new(Watchdog::default());
        let turn = watchdog.guard(());
        let has_turn_after_a_while = || {
            thread::sleep(POLL_TIME_MIN);
            watchdog.check();
            lock(&turn).is_some()
        };
        let mut context = Context::from_waker(Waker::noop());
        assert!(pin!(watchdog.watch(std::future::pending::<()>())).poll(&mut context).is_pending());
        assert!(has_turn_after_a_while(), "it waits for an event");
        let busy = poll_fn(|context| {
            context.waker().wake_by_ref();
            assert!(has_turn_after_a_while(), "it is being polled");
            Poll::<()>::Pending
        });
        assert!(pin!(watchdog.watch(busy)).poll(&mut context).is_pending());
        assert!((0..1_000).any(|_| !has_turn_after_a_while()));
    }
}
