//! `TaskSet`: tasks that share one task of Tokio, so that they wake each other without a context switch.
//!
//! A write passes through about ten tasks of openraft and of the connections to other nodes. As tasks of
//! Tokio they would move between the workers, and each move costs more than the work of the task. Together
//! with `disk_permit.rs`, the set lets a put on a node of one take four context switches instead of ten.
//!
//! 1. A wakeup of any task sets the flag `is_woken`, and starts a *turn*: a new task of Tokio. No turn is
//!    started if one is polling or scheduled already.
//! 2. The turn makes a *pass*: it takes the tasks out of the shared state, polls those that were woken, and
//!    puts all back. It makes further passes as long as new wakeups arrive, up to a limit.
//! 3. A turn can also run a *job*: a closure that may block on the disk. The tasks are in the shared state
//!    meanwhile, so another turn can poll them. A job runs before the first pass of a new turn
//!    (`start_turn`), or in the present turn once all tasks wait (`when_idle`).
//!
//! A thread *enters* the set for a turn, or to start tasks in it. Its own wakeups then only set the flag, and
//! it starts a turn for them when it leaves. Meanwhile `TaskSet::current` returns the set, which is how the
//! tasks that openraft spawns get into it.
//!
//! A scheduled turn can be stuck behind a long task of its worker, and a job can delay the wakeups of its own
//! thread. So a *rescue* task starts another turn whenever it finds the flag set. A surplus turn does no
//! harm: it ends at once if another turn has the tasks.
//!
//! Invariants: one thread at a time polls the tasks. So a task must not block; for example, it leaves it to
//! another thread to read log entries from the disk. No wakeup is lost. The tasks end with the runtime.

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
/// Work that may block its thread.
type Job = Box<dyn FnOnce() + Send>;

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
    /// The tasks that were spawned since the last pass began.
    new_tasks: Vec<Task>,
    /// The job that a turn runs as soon as all tasks wait; see [`TaskSet::when_idle`].
    job: Option<Job>,
    /// Whether a task was woken or spawned since the last pass began.
    is_woken: bool,
    /// Whether a turn waits for a worker.
    is_scheduled: bool,
    /// Whether the runtime has shut down. The set then drops new tasks and jobs.
    has_ended: bool,
}

impl TaskSet {
    /// Starts an empty set on the current runtime.
    pub(crate) fn start() -> Self {
        let state = State { tasks: Some(FuturesUnordered::new()), ..State::default() };
        let set = Self(Arc::new(Inner { runtime: Handle::current(), state: Mutex::new(state) }));
        // This task rescues wakeups whose turn is stuck. The runtime drops it at its shutdown, which ends the
        // set.
        let end_guard = EndGuard { set: set.clone() };
        tokio::spawn(end_guard.rescue_wakeups());
        set
    }

    /// The set that this thread has entered, if any.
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
            // The lock is released before the task is dropped, because that drop may wake the set.
            drop(state);
            return;
        }
        state.new_tasks.push(AssertUnwindSafe(task).catch_unwind().map(drop).boxed());
        drop(state);
        self.0.wake_by_ref();
    }

    /// Runs `work` with this set as the current one.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = EnterGuard { set: self, previous: CURRENT.replace(Some(self.clone())) };
        work()
    }

    /// Runs `job` on this worker as soon as all tasks wait. Other workers can poll the tasks meanwhile. Only
    /// the tasks of the set call this, and only for one job at a time. So a turn is running, which finds the
    /// job without a wakeup.
    pub(super) fn when_idle(&self, job: Job) {
        let mut state = self.state();
        if state.has_ended {
            // No turn would run the job. It owns a clone of this set, so storing it would form a reference
            // cycle, which would keep the store open.
            drop(state);
            return;
        }
        let earlier = state.job.replace(job);
        drop(state);
        debug_assert!(earlier.is_none(), "there is one job at a time");
    }

    /// Starts a turn. If there is a `job`, the turn runs it before its first pass.
    pub(super) fn start_turn(&self, job: Option<Job>) {
        let set = self.clone();
        // `PASSES_MAX` limits the turn, so it needs no budget of Tokio. With a budget, Tokio would defer the
        // wakeups of tasks that exceed it until the turn ends, which may be after a long job.
        self.0.runtime.spawn(unconstrained(async move { set.enter(|| set.turn(job)) }));
    }

    /// Polls the tasks until all of them wait, and runs a job between two passes if there is one.
    fn turn(&self, mut job: Option<Job>) {
        self.state().is_scheduled = false;
        let waker = Waker::from(Arc::clone(&self.0));
        let mut context = Context::from_waker(&waker);
        for _ in 0..PASSES_MAX {
            if let Some(job) = job.take() {
                // A panic needs no handling. The panic hook has reported it, and the caller that waits for
                // the job sees its channel close.
                drop(catch_unwind(AssertUnwindSafe(job)));
            }
            let mut state = self.state();
            // If the tasks are gone, another turn is polling them, or the set has ended.
            let Some(mut tasks) = state.tasks.take() else { return };
            tasks.extend(state.new_tasks.drain(..));
            state.is_woken = false;
            drop(state);

            // Each `Ready(Some)` is a task that has finished. The loop ends when the set has to wait, or is
            // empty.
            while tasks.poll_next_unpin(&mut context) == Poll::Ready(Some(())) {}

            let mut state = self.state();
            if state.has_ended {
                // The lock is released before the tasks are dropped, because their drops may wake the set.
                drop(state);
                return;
            }
            state.tasks = Some(tasks);
            if !state.is_woken {
                // All tasks wait, so this is the moment for the job of `when_idle`.
                job = state.job.take();
                if job.is_none() {
                    return;
                }
            }
        }
        // The passes are used up. A waiting job gets a turn of its own, so that a busy set cannot delay it
        // for ever. Leaving the set starts a turn for the remaining wakeups.
        let job = job.or_else(|| self.state().job.take());
        if job.is_some() {
            self.start_turn(job);
        }
    }

    /// Starts a turn for a wakeup, unless a running or waiting turn will see it.
    fn schedule(&self, mut state: MutexGuard<'_, State>) {
        // The tasks are missing while a turn polls them, and after the end.
        let is_idle = state.tasks.is_some() && !state.is_scheduled;
        if state.is_woken && is_idle {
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
        let is_this_set = |current: &TaskSet| Arc::ptr_eq(&current.0, &set.0);
        // `try_with` fails while the thread is ending.
        let is_entered =
            CURRENT.try_with(|current| current.borrow().as_ref().is_some_and(is_this_set)).unwrap_or(false);
        let mut state = set.state();
        state.is_woken = true;
        // A thread that has entered the set looks at the flag before it leaves.
        if !is_entered {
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

/// Ends the set when it is dropped. A task of Tokio owns it, so that happens at the shutdown of the runtime.
struct EndGuard {
    set: TaskSet,
}

impl EndGuard {
    /// Starts a turn whenever it finds an unhandled wakeup. The future never ends, and owns the guard.
    async fn rescue_wakeups(self) {
        loop {
            tokio::time::sleep(RESCUE_PERIOD).await;
            if self.set.state().is_woken {
                self.set.start_turn(None);
            }
        }
    }
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        let old_state =
            std::mem::replace(&mut *self.set.state(), State { has_ended: true, ..State::default() });
        // The tasks are dropped without the lock, because their drops may wake the set.
        drop(old_state);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::sync::oneshot;

    use super::*;

    /// A turn may still poll a task when the runtime ends the set. The job of that task owns the set and the
    /// store.
    #[test]
    fn a_job_that_comes_after_the_end_is_dropped() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let tasks = runtime.block_on(async { TaskSet::start() });
        drop(runtime);

        // The job owns the sender, so the channel disconnects when the job is dropped.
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

        // A chain of 1,000 tasks: each waits for a number from the one before, and passes it on plus one.
        let (first, mut last) = oneshot::channel();
        for _ in 0..1_000 {
            let (next, received) = oneshot::channel();
            let before = std::mem::replace(&mut last, received);
            tasks.spawn(Box::pin(async move { next.send(before.await.unwrap() + 1).unwrap() }));
        }
        first.send(0).unwrap();
        assert_eq!(last.blocking_recv(), Ok(1_000));

        // A task that never finishes owns the sender. The end of the runtime must drop that task.
        let (held, dropped) = mpsc::channel::<()>();
        tasks.spawn(Box::pin(std::future::pending().map(move |()| drop(held))));
        drop(runtime);
        assert_eq!(dropped.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }
}
