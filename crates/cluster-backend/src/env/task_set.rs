//! `TaskSet`: tasks that share one task of Tokio, so that they wake each other without a context switch.
//!
//! A write passes through about ten tasks of openraft and of the connections to other nodes. As tasks of Tokio
//! they would move between the workers, and each move costs more than the work of the task. Here a wakeup
//! starts a *turn*: a task of Tokio that polls the tasks of the set until all of them wait.
//!
//! The tasks never wait for the disk: another thread reads the entries that are no longer in memory. Together
//! with `disk_permit.rs`, the set lets a put on a node of one take four context switches instead of ten.
//!
//! Invariants: one thread at a time polls the tasks, and they must not block. No wakeup is lost. The tasks end
//! with the runtime.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::runtime::Handle;
use tokio::task::unconstrained;

/// After this many passes over the tasks, a turn lets the other tasks of its worker run.
const PASSES_MAX: usize = 16;
/// A turn may wait behind a long task of its worker. After this time another turn starts.
const RESCUE_PERIOD: Duration = Duration::from_millis(50);

type Task = BoxFuture<'static, ()>;

thread_local! {
    /// The set that this thread has entered. The thread looks for wakeups before it leaves the set.
    static CURRENT: RefCell<Option<TaskSet>> = const { RefCell::new(None) };
}

/// A set of tasks. Clones share it.
#[derive(Clone)]
pub(crate) struct TaskSet(Arc<Inner>);

struct Inner {
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while a thread polls the tasks, and after the end.
    tasks: Option<FuturesUnordered<Task>>,
    new: Vec<Task>,
    /// The work that the next idle turn does; see [`TaskSet::when_idle`].
    job: Option<Box<dyn FnOnce() + Send>>,
    is_woken: bool,
    /// Whether a turn waits for a worker.
    is_scheduled: bool,
    has_ended: bool,
}

impl TaskSet {
    /// Starts an empty set on the current runtime.
    pub(crate) fn start() -> Self {
        let state = State { tasks: Some(FuturesUnordered::new()), ..State::default() };
        let set = Self(Arc::new(Inner { runtime: Handle::current(), state: Mutex::new(state) }));
        let owner = Owner(set.clone());
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(RESCUE_PERIOD).await;
                if owner.0.state().is_woken {
                    owner.0.start_turn(None);
                }
            }
        });
        set
    }

    /// The set of the running task.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    /// Adds a task. Its panic ends no other task.
    pub(crate) fn spawn(&self, task: Task) {
        let mut state = self.state();
        if state.has_ended {
            // The task may wake the set when it is dropped.
            return drop(state);
        }
        state.new.push(AssertUnwindSafe(task).catch_unwind().map(drop).boxed());
        drop(state);
        self.0.wake_by_ref();
    }

    /// Runs `work` with this set as the current one.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = EnterGuard { set: self, previous: CURRENT.replace(Some(self.clone())) };
        work()
    }

    /// Runs `job` on this worker as soon as all tasks wait. Other workers can poll the tasks meanwhile. Only
    /// the tasks of the set call this, and only for one job at a time.
    pub(super) fn when_idle(&self, job: Box<dyn FnOnce() + Send>) {
        let mut state = self.state();
        if state.has_ended {
            // No turn would take the job, and it would keep the store open through the set that it owns.
            return drop(state);
        }
        let earlier = state.job.replace(job);
        drop(state);
        debug_assert!(earlier.is_none(), "there is one job at a time");
    }

    /// Starts a turn that begins with `job`.
    pub(super) fn start_turn(&self, job: Option<Box<dyn FnOnce() + Send>>) {
        let set = self.clone();
        // The turn limits itself. Tokio would hold the wakers of tasks without budget until a job has ended.
        self.0.runtime.spawn(unconstrained(async move { set.enter(|| set.turn(job)) }));
    }

    /// Polls the tasks until all of them wait, and runs a job between two passes if there is one.
    fn turn(&self, mut job: Option<Box<dyn FnOnce() + Send>>) {
        self.state().is_scheduled = false;
        let waker = Waker::from(Arc::clone(&self.0));
        let mut context = Context::from_waker(&waker);
        for _ in 0..PASSES_MAX {
            if let Some(job) = job.take() {
                // The panic has been reported, and its job has dropped the sender of its result.
                drop(catch_unwind(AssertUnwindSafe(job)));
            }
            let mut state = self.state();
            let Some(mut tasks) = state.tasks.take() else { return };
            tasks.extend(state.new.drain(..));
            state.is_woken = false;
            drop(state);
            while tasks.poll_next_unpin(&mut context) == Poll::Ready(Some(())) {}
            let mut state = self.state();
            if state.has_ended {
                return drop(state);
            }
            state.tasks = Some(tasks);
            if !state.is_woken {
                job = state.job.take();
                if job.is_none() {
                    return;
                }
            }
        }
        // A job does not wait any longer for a busy set.
        let job = job.or_else(|| self.state().job.take());
        if job.is_some() {
            self.start_turn(job);
        }
    }

    /// Starts a turn for a wakeup, unless a running or waiting turn will see it.
    fn schedule(&self, mut state: MutexGuard<'_, State>) {
        if state.is_woken && state.tasks.is_some() && !state.is_scheduled {
            state.is_scheduled = true;
            drop(state);
            self.start_turn(None);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Inner {
    fn wake(self: Arc<Self>) {
        let set = TaskSet(self);
        let is_this = |current: &TaskSet| Arc::ptr_eq(&current.0, &set.0);
        let is_entered = CURRENT.try_with(|current| current.borrow().as_ref().is_some_and(is_this));
        let mut state = set.state();
        state.is_woken = true;
        if is_entered != Ok(true) {
            set.schedule(state);
        }
    }
}

/// The tasks of a connection run in the set too.
impl hyper::rt::Executor<Task> for TaskSet {
    fn execute(&self, task: Task) {
        self.spawn(task);
    }
}

/// Restores the earlier set of the thread, and passes on the wakeups that the thread has not handled.
struct EnterGuard<'s> {
    set: &'s TaskSet,
    previous: Option<TaskSet>,
}

impl Drop for EnterGuard<'_> {
    fn drop(&mut self) {
        CURRENT.set(self.previous.take());
        self.set.schedule(self.set.state());
    }
}

/// Ends the tasks when the runtime drops it.
struct Owner(TaskSet);

impl Drop for Owner {
    fn drop(&mut self) {
        let ended = std::mem::replace(&mut *self.0.state(), State { has_ended: true, ..State::default() });
        drop(ended);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::sync::oneshot;

    use super::*;

    /// A turn may still poll a task when the runtime ends the set. The job of that task owns the set and the store.
    #[test]
    fn a_job_that_comes_after_the_end_is_dropped() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let tasks = runtime.block_on(async { TaskSet::start() });
        drop(runtime);
        let (held, dropped) = mpsc::channel::<()>();
        let owned = (held, tasks.clone());
        tasks.when_idle(Box::new(move || drop(owned)));
        assert_eq!(dropped.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }

    #[test]
    fn tasks_that_wake_each_other_outlive_a_panic_and_end_with_the_runtime() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let tasks = runtime.block_on(async { TaskSet::start() });
        tasks.spawn(Box::pin(async { panic!("a task fails") }));
        let (first, mut last) = oneshot::channel();
        for _ in 0..1_000 {
            let (next, received) = oneshot::channel();
            let before = std::mem::replace(&mut last, received);
            tasks.spawn(Box::pin(async move { next.send(before.await.unwrap() + 1).unwrap() }));
        }
        first.send(0).unwrap();
        assert_eq!(last.blocking_recv(), Ok(1_000));

        let (held, dropped) = mpsc::channel::<()>();
        tasks.spawn(Box::pin(std::future::pending().map(move |()| drop(held))));
        drop(runtime);
        assert_eq!(dropped.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }
}
