//! `Watchdog`: takes the turn from a transaction whose future is woken, but not polled.
//!
//! A task may leave a future unpolled for long, as it does with the futures of `buffer_unordered` while it handles
//! one result. The turn of such a future would delay all writers of its keys, often that same task too. The queue
//! of turns cannot tell such a future from a busy one, but the future's waker can.
//!
//! So after a conflict, the asynchronous `transact` runs under a watchdog:
//!
//! 1. [`Watchdog::watch`] polls the transaction with the watchdog as its waker.
//! 2. [`Watchdog::wait_for`] guards the request for a turn, and [`Watchdog::guard`] then guards the turn.
//! 3. On a wake, the watchdog notes the time, registers with a checking thread, and wakes the task.
//! 4. If no poll follows within 50 ms, that thread drops the guarded value. The transaction goes on without a
//!    turn. Each loss doubles the time, so a transaction on a busy executor finishes too.
//!
//! Two fields of `State` tell the four phases of the transaction's future:
//!
//! | `task_waker` | `woken_at` | phase |
//! | --- | --- | --- |
//! | `None` | `None` | It is being polled, or has not begun or has finished. |
//! | `None` | set | It was woken during the poll. `watch` repeats that wake afterwards. |
//! | set | `None` | It waits for an event. |
//! | set | set | It waits for a poll, and only now can it lose its turn. |
//!
//! Invariant: a future keeps its turn while it is being polled, and while it waits for an event.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use crate::turns::queue::{Timer, lock};

/// The time from a wake to the loss of the turn, before any loss has doubled it.
const POLL_TIME_MIN: Duration = Duration::from_millis(50);

/// The watchdogs whose futures were woken, until the checking thread takes them. `None` while that thread
/// does not run.
static WOKEN: Mutex<Option<Vec<Weak<Watchdog>>>> = Mutex::new(None);

/// Watches the polls of one transaction.
#[derive(Default)]
pub struct Watchdog {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The waker of the task; `None` during a poll.
    task_waker: Option<Waker>,
    /// The time of the first wake that no poll has followed yet.
    woken_at: Option<Instant>,
    /// How often the watchdog has dropped a guarded value.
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
            // Without the task's waker, the watchdog takes nothing away, and only notes a wake.
            self.set_task_waker(None);
            let result = work.as_mut().poll(&mut Context::from_waker(&waker));
            if result.is_pending() {
                let was_woken = self.set_task_waker(Some(context.waker().clone()));
                if was_woken {
                    // The wake came during the poll, so it has not reached the task. Repeat it.
                    waker.wake_by_ref();
                }
            }
            result
        })
        .await
    }

    /// Replaces the waker of the task, and clears the noted wake. Returns whether there was such a wake.
    fn set_task_waker(&self, mut waker: Option<Waker>) -> bool {
        let mut state = lock(&self.state);
        // The swap leaves the previous waker in the parameter, which is dropped after the lock is released.
        std::mem::swap(&mut state.task_waker, &mut waker);
        state.woken_at.take().is_some()
    }

    /// Puts `value` into a slot, and returns the slot. If a poll is late, the watchdog empties the slot and
    /// drops the value. It guards only the value of the latest call.
    pub fn guard<T: Send + 'static>(&self, value: T) -> Arc<Mutex<Option<T>>> {
        let slot = Arc::new(Mutex::new(Some(value)));
        let weak_slot = Arc::downgrade(&slot);
        let revoke = move || {
            // The value is dropped without the lock of its slot.
            let value = weak_slot.upgrade().and_then(|slot| lock(&slot).take());
            drop(value);
        };
        lock(&self.state).revoke = Some(Box::new(revoke));
        slot
    }

    /// Guards `request` and awaits it. `None` if the watchdog has dropped the request.
    pub async fn wait_for<T>(&self, request: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let slot = self.guard(Box::pin(request));
        poll_fn(|context| match &mut *lock(&slot) {
            Some(request) => request.as_mut().poll(context).map(Some),
            None => Poll::Ready(None),
        })
        .await
    }

    /// Drops the guarded value if the poll is late. Returns whether the watchdog needs another check.
    fn check(&self) -> bool {
        let mut state = lock(&self.state);
        let Some(woken_at) = state.woken_at else { return false };
        let is_being_polled = state.task_waker.is_none();
        if is_being_polled {
            return false;
        }
        let time_allowed = POLL_TIME_MIN * 2_u32.saturating_pow(state.losses);
        if woken_at.elapsed() < time_allowed {
            return true;
        }
        if let Some(revoke) = state.revoke.take() {
            state.losses += 1;
            drop(state);
            // The value's destructor is foreign code, and may panic. The panic hook reports that, and other
            // transactions still need this thread.
            drop(catch_unwind(AssertUnwindSafe(revoke)));
        }
        false
    }
}

impl Wake for Watchdog {
    fn wake(self: Arc<Self>) {
        let mut state = lock(&self.state);
        // An earlier wake still waits for its poll.
        if state.woken_at.is_some() {
            return;
        }
        state.woken_at = Some(Instant::now());
        // During a poll there is no waker. `watch` repeats the wake when the poll has ended.
        let Some(task_waker) = state.task_waker.clone() else { return };
        drop(state);
        schedule_check(Arc::downgrade(&self));
        task_waker.wake();
    }
}

impl std::fmt::Debug for Watchdog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watchdog").finish_non_exhaustive()
    }
}

/// Hands a watchdog to the checking thread, and starts that thread if it does not run.
fn schedule_check(watchdog: Weak<Watchdog>) {
    let mut woken = lock(&WOKEN);
    if let Some(watchdogs) = &mut *woken {
        watchdogs.push(watchdog);
        return;
    }
    // If the system refuses the thread, nobody checks this wake, and the turn lasts for its full length.
    let thread = thread::Builder::new().name("pentad-watchdog".to_owned()).spawn(check_all);
    if thread.is_ok() {
        *woken = Some(vec![watchdog]);
    }
}

/// The checking thread. It checks the woken watchdogs periodically, and ends when none is left.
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

        // A future that was woken several times is in the list several times.
        unpolled.sort_unstable_by_key(Weak::as_ptr);
        unpolled.dedup_by_key(|watchdog| watchdog.as_ptr());
        // Check each watchdog, and keep those that need another check.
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

        // A future that nobody has woken keeps its turn.
        let mut context = Context::from_waker(Waker::noop());
        assert!(pin!(watchdog.watch(std::future::pending::<()>())).poll(&mut context).is_pending());
        assert!(has_turn_after_a_while(), "it waits for an event");

        // A future that is woken during a slow poll keeps its turn during that poll.
        let busy = poll_fn(|context| {
            context.waker().wake_by_ref();
            assert!(has_turn_after_a_while(), "it is being polled");
            Poll::<()>::Pending
        });
        assert!(pin!(watchdog.watch(busy)).poll(&mut context).is_pending());

        // No poll follows that wake, so the turn is lost. The checking thread may be the one that drops it,
        // so allow for a delay.
        assert!((0..1_000).any(|_| !has_turn_after_a_while()));
    }
}
