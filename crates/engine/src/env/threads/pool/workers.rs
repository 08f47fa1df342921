//! The threads of the pool that runs background tasks: the workers of each lane, and one timer thread.
//!
//! To *call* a worker is to unpark an idle one, or to start a new one. A task gets to run like this:
//!
//! 1. A wakeup or a timer puts the task into the run queue of its lane.
//! 2. The waking thread calls an idle worker. If there is none, it unparks the timer thread, which starts a
//!    worker. So a wakeup does not pay for the start of a worker.
//! 3. The worker takes the task, and runs it without the lock. If more tasks are ready, it first calls the
//!    next worker. A lane calls only one worker at a time, so a burst of short tasks needs few threads.
//! 4. When the queue is empty, the worker parks. It ends if nobody calls it within [`KEEP_ALIVE`].
//!
//! The *urgent* lane has no limit, because its tasks must not wait for each other. The other two lanes are
//! *bounded*. Such a lane is *full* when it has one busy worker per processor, and at least four. Its ready
//! tasks then wait until one of those workers has finished.
//!
//! Each process has its own pool. A forked child inherits the pool of its parent without the threads. The
//! child creates a new pool, and the tasks of the inherited one do nothing there.
//!
//! Invariants:
//! - A ready task has a worker on its way, unless its lane is full or the system refuses threads. The timer
//!   thread retries after a refusal.
//! - An idle pool keeps the timer thread and one urgent worker. A pool without tasks keeps no thread.
//! - No work is run or dropped under the lock of the pool.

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
/// A bounded lane may have one busy worker per processor, but at least this many, because long work often
/// pauses or waits for the disk.
const LIMIT_MIN: usize = 4;

/// The pool of this process. It has no lock, because a fork may happen at any moment, and would leave a held
/// lock locked in the child.
static CURRENT: ArcSwapOption<Pool> = ArcSwapOption::const_empty();

/// The threads and tasks of one process.
pub(super) struct Pool {
    /// The process that created the pool, to recognize a forked child. `None` if the system could not
    /// register fork handlers. No store opens then.
    process: Option<Process>,
    clock: SystemClock,
    /// The number of processors. It is counted on demand, because that reads several files.
    processors: OnceLock<usize>,
    state: Mutex<State>,
    /// Signalled when an ended task is removed. The callers of [`Pool::stop`] wait for that.
    removed: Condvar,
}

#[derive(Default)]
pub(super) struct State {
    schedule: Schedule,
    /// Indexed by `lane as usize`.
    lanes: [Workers; LANES.len()],
    /// The timer thread, while it exists.
    timer: Option<Thread>,
    /// When the timer thread wakes by itself, on the pool's clock; `None` if it parks without a timeout.
    timer_deadline: Option<Duration>,
    #[cfg(test)]
    pub(super) refuses_threads: bool,
}

/// The workers of one lane.
#[derive(Default)]
struct Workers {
    /// The number of workers, busy or idle.
    count: usize,
    /// The parked workers. A call takes the most recent one, so surplus workers stay idle and end.
    idle: Vec<Thread>,
    /// Whether a worker is *on its way*: it was started or unparked, and has not yet checked the run queue.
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

    /// The pool of the calling process. The first call creates it, and so does the first call after a fork.
    pub(super) fn of_this_process() -> Arc<Self> {
        loop {
            let current = CURRENT.load_full();
            if let Some(pool) = &current
                && !pool.is_inherited()
            {
                return Arc::clone(pool);
            }
            // Another thread may install its pool first. The next round returns whichever pool has won.
            CURRENT.compare_and_swap(&current, Some(Self::new()));
            // The tasks of an inherited pool own the stores of the parent, so the child must not drop them.
            std::mem::forget(current);
        }
    }

    /// Whether the caller is a forked child, and this is the pool of its parent.
    fn is_inherited(&self) -> bool {
        self.process.is_some_and(|process| !process.is_current())
    }

    pub(super) fn lock(&self) -> Locked<'_> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` in a forked child, where a thread of the parent may hold the lock for ever.
    fn lock_unless_inherited(&self) -> Option<Locked<'_>> {
        if self.is_inherited() { None } else { Some(self.lock()) }
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.clock.monotonic_ns())
    }

    pub(super) fn add(&self, lane: Lane, work: Work) -> TaskId {
        self.lock().schedule.add(lane, work)
    }

    /// Starts the timer thread and one urgent worker, unless they exist.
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
        // If the timer thread cannot start, the task stays ready, and the next wakeup tries again.
        drop(self.start_timer(&mut state));
        self.call_worker(state, lane);
    }

    /// Ends a task. If another thread has its work, waits until that thread has dropped the work. A task that
    /// stops itself does not wait, and ends when its call returns.
    pub(super) fn stop(&self, id: TaskId) {
        let Some(mut state) = self.lock_unless_inherited() else { return };
        if let Some(work) = state.schedule.stop(id) {
            state = self.remove(state, id, work);
        }
        while state.schedule.thread_of(id).is_some_and(|thread| thread != thread::current().id()) {
            state = self.removed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Records that a task has lost its last handle. A sleeping task ends at once, because nothing can wake
    /// it.
    pub(super) fn detach(&self, id: TaskId) {
        let Some(mut state) = self.lock_unless_inherited() else { return };
        if let Some(work) = state.schedule.detach(id) {
            drop(self.remove(state, id, work));
        }
    }

    /// Drops the work of an ended task, and then forgets the task. The lock is released during the drop,
    /// which may call the pool again or panic.
    fn remove<'a>(&'a self, state: Locked<'a>, id: TaskId, work: Work) -> Locked<'a> {
        drop(state);
        drop(catch_unwind(AssertUnwindSafe(|| drop(work))));
        let mut state = self.lock();
        state.schedule.remove(id);
        self.removed.notify_all();
        if state.schedule.is_empty() {
            // A pool without tasks keeps no thread. The parked threads must wake up in order to end.
            let idle_workers = state.lanes.iter().flat_map(|lane| &lane.idle);
            for thread in idle_workers.chain(&state.timer) {
                thread.unpark();
            }
        }
        state
    }

    /// Whether a lane has as many busy workers as it may have.
    fn is_full(&self, state: &State, lane: Lane) -> bool {
        let workers = &state.lanes[lane as usize];
        let busy = workers.count - workers.idle.len();
        if lane == Lane::Urgent || busy < LIMIT_MIN {
            return false;
        }
        let processors =
            self.processors.get_or_init(|| thread::available_parallelism().map_or(0, usize::from));
        busy >= *processors
    }

    /// Whether a ready task waits because its lane is full.
    pub(super) fn has_backlog(&self, lane: Lane) -> bool {
        let state = self.lock();
        state.schedule.has_ready(lane) && self.is_full(&state, lane)
    }

    /// Whether a lane needs another worker, and may have it.
    fn needs_worker(&self, state: &State, lane: Lane) -> bool {
        let has_worker_on_its_way = state.lanes[lane as usize].is_called;
        state.schedule.has_ready(lane) && !has_worker_on_its_way && !self.is_full(state, lane)
    }

    /// Releases the lock. If the lane needs a worker, unparks an idle one. Without an idle worker, unparks
    /// the timer thread, which will start a new one.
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

    /// The loop of the timer thread. It fires the due timers, calls a worker for each lane that needs one,
    /// and parks until there is more to do.
    fn run_timer(self: &Arc<Self>) {
        let mut state = self.lock();
        while !state.schedule.is_empty() {
            let now = self.now();
            state.schedule.fire_timers(now);

            let mut retry_at = None;
            // The idle workers to unpark once the lock is released.
            let mut to_unpark = [const { None }; LANES.len()];
            for lane in LANES {
                if !self.needs_worker(&state, lane) {
                    continue;
                }
                if let Some(idle) = state.lanes[lane as usize].call_idle() {
                    to_unpark[lane as usize] = Some(idle);
                } else if self.start_worker(&mut state, lane).is_err() {
                    retry_at = Some(now + SPAWN_RETRY);
                }
            }

            // The earlier of the two times, as far as they exist.
            let deadline = [state.schedule.next_timer(), retry_at].into_iter().flatten().min();
            state.timer_deadline = deadline;
            drop(state);
            for worker in to_unpark.iter().flatten() {
                worker.unpark();
            }
            self.park_until(deadline);
            state = self.lock();
        }
        state.timer = None;
    }

    /// The loop of a worker. It runs tasks until the queue is empty, and then waits for the next call.
    fn run_worker(&self, lane: Lane) {
        let mut state = self.lock();
        loop {
            // The called worker has arrived, so the lane may call another one.
            state.lanes[lane as usize].is_called = false;
            while let Some((id, work)) = state.schedule.begin_run(lane) {
                // This releases the lock, and calls the next worker if further tasks are ready.
                self.call_worker(state, lane);
                state = self.run_task(id, work);
            }
            let Some(locked) = self.wait_for_call(state, lane) else { return };
            state = locked;
        }
    }

    /// Runs the work of a task without the lock. Then takes the lock, schedules the next run or removes the
    /// task, and returns the lock.
    fn run_task(&self, id: TaskId, mut work: Work) -> Locked<'_> {
        // A panic ends the task. The panic hook has reported it.
        let Some(delay) = catch_unwind(AssertUnwindSafe(&mut work)).ok() else {
            return self.remove(self.lock(), id, work);
        };
        let next_run = delay.map(|delay| self.now().saturating_add(delay));
        let mut state = self.lock();
        if let Some(ended_work) = state.schedule.end_run(id, work, next_run) {
            return self.remove(state, id, ended_work);
        }
        // The timer thread has computed its deadline without this task's new timer, so it may have to compute
        // it again. If a wakeup has made the task ready instead, this worker finds it in the queue.
        let timer_would_be_late = match (next_run, state.timer_deadline) {
            (Some(next_run), Some(timer_deadline)) => next_run < timer_deadline,
            (Some(_), None) => true,
            (None, _) => false,
        };
        if timer_would_be_late && let Some(timer) = &state.timer {
            timer.unpark();
        }
        state
    }

    /// Parks an idle worker until it is called, and returns the lock. Returns `None` if the worker must end
    /// instead; the lane then no longer counts it.
    fn wait_for_call<'a>(&'a self, mut state: Locked<'a>, lane: Lane) -> Option<Locked<'a>> {
        let this_thread = thread::current();
        let deadline = self.now() + KEEP_ALIVE;
        state.lanes[lane as usize].idle.push(this_thread.clone());
        loop {
            let has_tasks = !state.schedule.is_empty();
            let workers = &mut state.lanes[lane as usize];
            let Some(position) = workers.idle.iter().rposition(|idle| idle.id() == this_thread.id()) else {
                // `call_idle` has removed this worker from the list. Only that counts as a call, because a
                // park can also end by its timeout, by the removal of the last task, or for no reason.
                return Some(state);
            };
            // The last urgent worker has no timeout, because the system might refuse its replacement.
            let can_time_out = lane != Lane::Urgent || workers.count != 1;
            let must_end = !has_tasks || (can_time_out && self.now() >= deadline);
            if must_end {
                workers.idle.remove(position);
                workers.count -= 1;
                return None;
            }
            drop(state);
            self.park_until(can_time_out.then_some(deadline));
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
