//! The async executor of the simulation. It runs the tasks of all processes on one thread, in simulated time.
//! Each task belongs to one process.
//!
//! `run` repeats these steps until the main task ends or a check fails:
//!
//! 1. Wake the tasks whose timers are due. If no task is ready, jump to the time of the next timer.
//! 2. Pick a ready task at random. A task of a paused process goes back to sleep until the pause ends.
//! 3. Poll the task. Meanwhile `here()` returns its process, so the task sees that process's clock and disk.
//!
//! The executor also owns the random generator of the run (`below`, `chance`, `pick`) and its report
//! (`count`, `fail`).
//!
//! Invariants: the seed alone picks the next task among the ready ones. Tokio's channels wake their waiters
//! in an order that the seed does not control, so the order of wakeups must have no influence. No task runs
//! or is dropped while `EXECUTOR` is borrowed, because a task and its destructors call into the executor.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};

use futures_util::future::LocalBoxFuture;
use pentad_engine::env::sim::Rng;

use super::process::Process;

/// A millisecond in nanoseconds.
pub(super) const MS: u64 = 1_000_000;
/// The time that one poll takes. No two polls happen at the same time.
const POLL_NS: u64 = 2_000;
/// A run with more polls is spinning.
const POLLS_MAX: u64 = 2_000_000;
/// The id of the main task, which starts first.
const MAIN_TASK: usize = 0;

thread_local! {
    static EXECUTOR: RefCell<Option<Executor>> = const { RefCell::new(None) };
    /// The process of the task that is being polled or dropped, or was polled last.
    static PROCESS: RefCell<Option<Rc<Process>>> = const { RefCell::new(None) };
    /// The true time since the run began.
    static TIME_NS: Cell<u64> = const { Cell::new(0) };
}

/// A check that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    pub(super) text: String,
}

/// The result of a run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// The first failed check; `None` if the run has passed.
    pub(super) finding: Option<Finding>,
    /// A hash of every poll with its time, every message, and every operation of a disk. Two runs of one seed
    /// must have the same fingerprint, which shows that the simulation is deterministic.
    pub(super) fingerprint: u64,
    /// How often each kind of event happened.
    pub(super) counts: BTreeMap<&'static str, u64>,
}

/// Identifies a timer. Timers sort by their time, and then by the order in which they were set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerId {
    at_ns: u64,
    number: u64,
}

struct Executor {
    rng: Rng,
    /// The tasks by their ids. A task is absent while it runs and after it has ended.
    tasks: Vec<Option<Task>>,
    /// The ids of the woken tasks. The list is sorted, so that it does not show the order of the wakeups.
    ready: Arc<Mutex<Vec<usize>>>,
    timers: BTreeMap<TimerId, Waker>,
    /// The number of timers so far, which numbers the next timer.
    timers_set: u64,
    /// Computes the fingerprint of the run.
    hasher: DefaultHasher,
    report: Report,
}

struct Task {
    process: Rc<Process>,
    future: LocalBoxFuture<'static, ()>,
    waker: Waker,
}

/// The waker of one task. It adds the task's id to the executor's list of ready tasks.
struct Wakeup {
    task: usize,
    ready: Arc<Mutex<Vec<usize>>>,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        let mut ready = self.ready.lock().unwrap();
        if let Err(position) = ready.binary_search(&self.task) {
            ready.insert(position, self.task);
        }
    }
}

impl Executor {
    /// Takes out the next task to poll, with its id. Advances the time if no task is ready.
    fn take_next_task(&mut self) -> (usize, Task) {
        loop {
            self.wake_due_timers();
            let mut ready = self.ready.lock().unwrap();
            if ready.is_empty() {
                let (earliest, _) = self.timers.first_key_value().expect("the scenario has a time limit");
                TIME_NS.set(earliest.at_ns);
                continue;
            }

            let position = self.rng.index(ready.len());
            let id = ready.remove(position);
            drop(ready);
            // A task may be woken after it has ended.
            let Some(task) = self.tasks[id].take() else { continue };
            let resumes_ns = task.process.paused_until_ns.get();
            if resumes_ns <= time_ns() {
                TIME_NS.set(time_ns() + POLL_NS);
                (id, time_ns()).hash(&mut self.hasher);
                return (id, task);
            }
            // The process is paused, so a timer wakes the task again when the pause ends.
            self.set_timer(resumes_ns, task.waker.clone());
            self.tasks[id] = Some(task);
        }
    }

    fn wake_due_timers(&mut self) {
        while let Some(timer) = self.timers.first_entry().filter(|timer| timer.key().at_ns <= time_ns()) {
            timer.remove().wake();
        }
    }

    fn set_timer(&mut self, at_ns: u64, waker: Waker) -> TimerId {
        self.timers_set += 1;
        let timer = TimerId { at_ns, number: self.timers_set };
        self.timers.insert(timer, waker);
        timer
    }
}

fn with_executor<T>(work: impl FnOnce(&mut Executor) -> T) -> T {
    EXECUTOR.with_borrow_mut(|executor| work(executor.as_mut().expect("a simulation runs on this thread")))
}

/// Runs `main` until it ends or a check fails. Then ends all processes.
pub(super) fn run(seed: u64, main: impl Future<Output = ()> + 'static) -> Report {
    TIME_NS.set(0);
    EXECUTOR.set(Some(Executor {
        rng: Rng::new(seed),
        tasks: Vec::new(),
        ready: Arc::default(),
        timers: BTreeMap::new(),
        timers_set: 0,
        hasher: DefaultHasher::new(),
        report: Report::default(),
    }));

    // The main task belongs to the observer, a process that no fault strikes.
    start(&Process::observer(), Box::pin(main));
    let mut polls = 0;
    while with_executor(|executor| executor.tasks[MAIN_TASK].is_some() && executor.report.finding.is_none()) {
        poll_one();
        polls += 1;
        if polls == POLLS_MAX {
            fail("progress", format!("the tasks still run after {POLLS_MAX} polls"));
        }
    }

    while let Some(process) = any_process_with_tasks() {
        process.halt();
    }
    PROCESS.take();
    let executor = EXECUTOR.take().expect("it was set above");
    Report { fingerprint: executor.hasher.finish(), ..executor.report }
}

/// The process of the oldest task that has not ended.
fn any_process_with_tasks() -> Option<Rc<Process>> {
    with_executor(|executor| {
        let task = executor.tasks.iter().flatten().next()?;
        Some(Rc::clone(&task.process))
    })
}

/// Polls the next task once. A panic in the task fails the run.
fn poll_one() {
    let (id, mut task) = with_executor(Executor::take_next_task);
    let process = Rc::clone(&task.process);
    PROCESS.set(Some(Rc::clone(&process)));
    let poll = || task.future.as_mut().poll(&mut Context::from_waker(&task.waker));
    match catch_unwind(AssertUnwindSafe(poll)) {
        Ok(progress) if progress.is_pending() => with_executor(|executor| executor.tasks[id] = Some(task)),
        Ok(_) => drop(task),
        Err(panic) => {
            // The message of a panic is a `String` or a `&str`.
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
            fail("no panic", text.unwrap_or("a task panicked").to_owned());
        }
    }
    // A fault may have turned the disk off during this poll, which ends the process.
    if process.storage.is_off() {
        process.halt();
    }
}

/// Starts a task, unless its process has ended.
pub(super) fn start(process: &Rc<Process>, future: LocalBoxFuture<'static, ()>) {
    if process.is_alive() {
        with_executor(|executor| {
            let wakeup = Wakeup { task: executor.tasks.len(), ready: Arc::clone(&executor.ready) };
            let waker = Waker::from(Arc::new(wakeup));
            waker.wake_by_ref();
            executor.tasks.push(Some(Task { process: Rc::clone(process), future, waker }));
        });
    }
}

/// Drops the tasks of a process, and then `memory`, which is whatever else the process owns. In their
/// destructors, `here()` returns that process.
pub(super) fn drop_tasks<T>(process: &Rc<Process>, memory: T) {
    let take_if_own = |slot: &mut Option<Task>| slot.take_if(|task| Rc::ptr_eq(&task.process, process));
    let tasks: Vec<Task> =
        with_executor(|executor| executor.tasks.iter_mut().filter_map(take_if_own).collect());
    let caller = PROCESS.replace(Some(Rc::clone(process)));
    drop((tasks, memory));
    PROCESS.set(caller);
}

/// Whether the caller runs in a simulation.
pub(crate) fn is_running() -> bool {
    PROCESS.with_borrow(Option::is_some)
}

/// The process of the caller; `None` outside a simulation.
pub(crate) fn process() -> Option<Rc<Process>> {
    PROCESS.with_borrow(Clone::clone)
}

/// The process of a caller that is part of the simulation.
pub(super) fn here() -> Rc<Process> {
    process().expect("a simulation runs on this thread")
}

/// The true time since the run began. No node can read it.
pub(super) fn time_ns() -> u64 {
    TIME_NS.get()
}

/// Wakes `waker` at the true time `at_ns`.
pub(super) fn set_timer(at_ns: u64, waker: Waker) -> TimerId {
    with_executor(|executor| executor.set_timer(at_ns, waker))
}

pub(super) fn cancel_timer(timer: TimerId) {
    with_executor(|executor| executor.timers.remove(&timer));
}

/// A random number below `bound`.
pub(super) fn below(bound: u64) -> u64 {
    with_executor(|executor| executor.rng.below(bound))
}

/// Returns true in `per_mille` of 1,000 calls, on average.
pub(super) fn chance(per_mille: u64) -> bool {
    below(1_000) < per_mille
}

/// A random element of `choices`.
pub(super) fn pick<T: Clone>(choices: &[T]) -> T {
    choices[with_executor(|executor| executor.rng.index(choices.len()))].clone()
}

/// Adds to the fingerprint of the run.
pub(super) fn fingerprint(event: impl Hash) {
    with_executor(|executor| event.hash(&mut executor.hasher));
}

/// Counts an event for the report.
pub(super) fn count(event: &'static str) {
    with_executor(|executor| *executor.report.counts.entry(event).or_default() += 1);
}

/// Reports that `check` has failed, which ends the run after the present poll. The report keeps only the
/// first finding.
pub(super) fn fail(check: &'static str, text: String) {
    tracing::error!(check, "{text}");
    with_executor(|executor| {
        executor.report.finding.get_or_insert(Finding { check, text });
    });
}
