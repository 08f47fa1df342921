//! The threads of a pool: the workers of each lane, and one timer thread.
//!
//! The timer thread fires timers and starts workers, so a wakeup does not pay for the start of a worker. A lane
//! calls one worker at a time, and that worker calls the next one when it takes a task. So a burst of short
//! tasks needs few threads.
//!
//! Invariants:
//! - A ready task has a worker on its way, unless its lane is full or the system refuses threads. The timer
//!   thread retries after a refusal.
//! - An idle pool keeps the timer thread and one urgent worker. A pool without tasks keeps no thread.
//! - No work is called or dropped under the lock of the pool.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

use arc_swap::ArcSwapOption;

use super::Lane;
use super::schedule::{LANES, Schedule, TaskId, Work};
use crate::env::lock::{Condvar, Mutex, MutexGuard, OnceLock};
use crate::env::{Clock, Process, SystemClock};

/// A worker ends after this time without work. It exceeds the periods of the tasks of a busy store.
const KEEP_ALIVE: Duration = Duration::from_millis(1500);
/// The pause after the system has refused a thread.
const SPAWN_RETRY: Duration = Duration::from_millis(50);
/// The least limit of a bounded lane. Long work often pauses or waits for the disk.
const LIMIT_MIN: usize = 4;

/// Lock-free, because a fork may happen at any moment.
static CURRENT: ArcSwapOption<Pool> = ArcSwapOption::const_empty();

/// The threads and tasks of one process.
pub(super) struct Pool {
    /// `None` if the system could not register fork handlers. No store opens then.
    process: Option<Process>,
    clock: SystemClock,
    /// Counted on demand, because that reads several files.
    processors: OnceLock<usize>,
    state: Mutex<State>,
    /// Wakes the callers of [`Pool::stop`].
    removed: Condvar,
}

#[derive(Default)]
pub(super) struct State {
    schedule: Schedule,
    lanes: [Workers; LANES.len()],
    timer: Option<Thread>,
    /// When the timer thread wakes by itself.
    timer_deadline: Option<Duration>,
    #[cfg(test)]
    pub(super) refuses_threads: bool,
}

#[derive(Default)]
struct Workers {
    count: usize,
    /// A stack, so that surplus workers stay idle and end.
    idle: Vec<Thread>,
    /// Whether a worker was started or unparked, and has not yet checked the run queue.
    is_called: bool,
}

type Locked<'a> = MutexGuard<'a, State>;

impl Pool {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            process: Process::current().ok(),
            clock: SystemClock::new(),
            processors: OnceLock::new(),
            state: Mutex::default(),
            removed: Condvar::new(),
        })
    }

    pub(super) fn of_this_process() -> Arc<Self> {
        loop {
            let current = CURRENT.load_full();
            if let Some(pool) = current.as_ref().filter(|pool| !pool.is_inherited()) {
                return Arc::clone(pool);
            }
            CURRENT.compare_and_swap(&current, Some(Self::new()));
            // The tasks of an inherited pool own the stores of the parent, so the child must not drop them.
            std::mem::forget(current);
        }
    }

    fn is_inherited(&self) -> bool {
        self.process.is_some_and(|process| !process.is_current())
    }

    pub(super) fn lock(&self) -> Locked<'_> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` in a forked child, where a thread of the parent may hold the lock for ever.
    fn lock_unless_inherited(&self) -> Option<Locked<'_>> {
        (!self.is_inherited()).then(|| self.lock())
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.clock.monotonic_ns())
    }

    pub(super) fn add(&self, lane: Lane, work: Work) -> TaskId {
        self.lock().schedule.add(lane, work)
    }

    pub(super) fn reserve_threads(self: &Arc<Self>) -> io::Result<()> {
        let Some(mut state) = self.lock_unless_inherited() else { return Ok(()) };
        self.start_timer(&mut state)?;
        if state.lanes[Lane::Urgent as usize].count == 0 {
            self.start_worker(&mut state, Lane::Urgent)?;
        }
        Ok(())
    }

    pub(super) fn wake(self: &Arc<Self>, id: TaskId) {
        let Some(mut state) = self.lock_unless_inherited() else { return };
        let Some(lane) = state.schedule.wake(id) else { return };
        // After a failure the task stays ready, and the next wakeup tries again.
        drop(self.start_timer(&mut state));
        self.call_worker(state, lane);
    }

    pub(super) fn stop(&self, id: TaskId) {
        let Some(mut state) = self.lock_unless_inherited() else { return };
        if let Some(work) = state.schedule.stop(id) {
            state = self.remove(state, id, work);
        }
        while state.schedule.thread_of(id).is_some_and(|thread| thread != thread::current().id()) {
            state = self.removed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    pub(super) fn detach(&self, id: TaskId) {
        let Some(mut state) = self.lock_unless_inherited() else { return };
        if let Some(work) = state.schedule.detach(id) {
            drop(self.remove(state, id, work));
        }
    }

    /// Drops the work of an ended task, and then forgets the task.
    fn remove<'a>(&'a self, state: Locked<'a>, id: TaskId, work: Work) -> Locked<'a> {
        drop(state);
        drop(catch_unwind(AssertUnwindSafe(|| drop(work))));
        let mut state = self.lock();
        state.schedule.remove(id);
        self.removed.notify_all();
        if state.schedule.is_empty() {
            let idle_workers = state.lanes.iter().flat_map(|lane| &lane.idle);
            for thread in idle_workers.chain(&state.timer) {
                thread.unpark();
            }
        }
        state
    }

    fn is_full(&self, state: &State, lane: Lane) -> bool {
        let workers = &state.lanes[lane as usize];
        let busy = workers.count - workers.idle.len();
        let processors = || thread::available_parallelism().map_or(0, usize::from);
        lane != Lane::Urgent && busy >= LIMIT_MIN && busy >= *self.processors.get_or_init(processors)
    }

    pub(super) fn has_backlog(&self, lane: Lane) -> bool {
        let state = self.lock();
        state.schedule.has_ready(lane) && self.is_full(&state, lane)
    }

    /// Whether a lane needs another worker, and may have it.
    fn needs_worker(&self, state: &State, lane: Lane) -> bool {
        state.schedule.has_ready(lane) && !state.lanes[lane as usize].is_called && !self.is_full(state, lane)
    }

    /// Releases the lock. If the lane needs a worker, unparks an idle one, or else the timer thread.
    fn call_worker(&self, mut state: Locked<'_>, lane: Lane) {
        if self.needs_worker(&state, lane) {
            let thread = state.lanes[lane as usize].call_idle().or_else(|| state.timer.clone());
            drop(state);
            if let Some(thread) = thread {
                thread.unpark();
            }
        }
    }

    fn start_timer(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        if state.timer.is_none() {
            let pool = Arc::clone(self);
            state.timer = Some(state.spawn("pentad-timer", move || pool.run_timer())?);
        }
        Ok(())
    }

    fn start_worker(self: &Arc<Self>, state: &mut State, lane: Lane) -> io::Result<()> {
        let name = match lane {
            Lane::Urgent => "pentad-urgent",
            Lane::Bulk => "pentad-bulk",
            Lane::Index => "pentad-index",
        };
        let pool = Arc::clone(self);
        state.spawn(name, move || pool.run_worker(lane))?;
        let workers = &mut state.lanes[lane as usize];
        workers.count += 1;
        workers.is_called = true;
        Ok(())
    }

    fn run_timer(self: &Arc<Self>) {
        let mut state = self.lock();
        while !state.schedule.is_empty() {
            let now = self.now();
            state.schedule.fire_timers(now);
            let mut retry = None;
            // The idle workers to unpark once the lock is released.
            let mut called = [const { None }; LANES.len()];
            for lane in LANES {
                if !self.needs_worker(&state, lane) {
                    continue;
                }
                if let Some(idle) = state.lanes[lane as usize].call_idle() {
                    called[lane as usize] = Some(idle);
                } else if self.start_worker(&mut state, lane).is_err() {
                    retry = Some(now + SPAWN_RETRY);
                }
            }
            let deadline = state.schedule.next_timer().into_iter().chain(retry).min();
            state.timer_deadline = deadline;
            drop(state);
            for worker in called.iter().flatten() {
                worker.unpark();
            }
            self.park_until(deadline);
            state = self.lock();
        }
        state.timer = None;
    }

    fn run_worker(&self, lane: Lane) {
        let mut state = self.lock();
        let mut is_called = true;
        while is_called {
            state.lanes[lane as usize].is_called = false;
            while let Some((id, work)) = state.schedule.begin_run(lane) {
                self.call_worker(state, lane);
                state = self.run_task(id, work);
            }
            (state, is_called) = self.wait_for_call(state, lane);
        }
        state.lanes[lane as usize].count -= 1;
    }

    fn run_task(&self, id: TaskId, mut work: Work) -> Locked<'_> {
        // The panic hook reports a panic.
        let Some(delay) = catch_unwind(AssertUnwindSafe(&mut work)).ok() else {
            return self.remove(self.lock(), id, work);
        };
        let next = delay.map(|delay| self.now().saturating_add(delay));
        let mut state = self.lock();
        if let Some(work) = state.schedule.end_run(id, work, next) {
            return self.remove(state, id, work);
        }
        let is_earliest =
            next.is_some_and(|next| state.timer_deadline.is_none_or(|deadline| next < deadline));
        if is_earliest && let Some(timer) = &state.timer {
            timer.unpark();
        }
        state
    }

    /// Parks an idle worker. Returns `false` if the worker must end.
    fn wait_for_call<'a>(&'a self, mut state: Locked<'a>, lane: Lane) -> (Locked<'a>, bool) {
        let this = thread::current();
        let deadline = self.now() + KEEP_ALIVE;
        state.lanes[lane as usize].idle.push(this.clone());
        loop {
            let has_tasks = !state.schedule.is_empty();
            let workers = &mut state.lanes[lane as usize];
            let Some(position) = workers.idle.iter().rposition(|idle| idle.id() == this.id()) else {
                return (state, true);
            };
            let stays = lane == Lane::Urgent && workers.count == 1;
            if !has_tasks || (!stays && self.now() >= deadline) {
                workers.idle.remove(position);
                return (state, false);
            }
            drop(state);
            self.park_until((!stays).then_some(deadline));
            state = self.lock();
        }
    }

    fn park_until(&self, deadline: Option<Duration>) {
        match deadline {
            Some(deadline) => thread::park_timeout(deadline.saturating_sub(self.now())),
            None => thread::park(),
        }
    }
}

impl State {
    fn spawn(&self, name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
        #[cfg(test)]
        if self.refuses_threads {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(thread::Builder::new().name(name.to_owned()).spawn(run)?.thread().clone())
    }
}

impl Workers {
    /// Takes an idle worker, which the caller must unpark.
    fn call_idle(&mut self) -> Option<Thread> {
        let worker = self.idle.pop()?;
        self.is_called = true;
        Some(worker)
    }
}
