//! Runs the tasks of all processes on one thread, in simulated time.
//!
//! Invariants: the seed picks the next task among the ready ones. The order of wakeups has no influence,
//! because Tokio's channels wake in a random order. No task runs or is dropped while the state is borrowed.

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

thread_local! {
    static EXECUTOR: RefCell<Option<Executor>> = const { RefCell::new(None) };
    static PROCESS: RefCell<Option<Rc<Process>>> = const { RefCell::new(None) };
    static TIME_NS: Cell<u64> = const { Cell::new(0) };
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// The name of the check.
    pub(super) check: &'static str,
    pub(super) text: String,
}

/// The result of a run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) finding: Option<Finding>,
    /// A hash of every poll with its time, every message, and every operation of a disk.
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
    /// A task is absent while it runs and after it has ended.
    tasks: Vec<Option<Task>>,
    ready: Arc<Mutex<Vec<usize>>>,
    timers: BTreeMap<TimerId, Waker>,
    timers_set: u64,
    hasher: DefaultHasher,
    report: Report,
}

struct Task {
    process: Rc<Process>,
    future: LocalBoxFuture<'static, ()>,
    waker: Waker,
}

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
    /// Takes out the next task to poll. Advances the time if none is ready.
    fn next(&mut self) -> (usize, Task) {
        loop {
            while let Some(timer) = self.timers.first_entry().filter(|timer| timer.key().at_ns <= time_ns()) {
                timer.remove().wake();
            }
            let mut ready = self.ready.lock().unwrap();
            if ready.is_empty() {
                let (first, _) = self.timers.first_key_value().expect("the scenario has a time limit");
                TIME_NS.set(first.at_ns);
                continue;
            }
            let position = self.rng.index(ready.len());
            let id = ready.remove(position);
            drop(ready);
            let Some(task) = self.tasks[id].take() else { continue };
            let resumes_ns = task.process.paused_until_ns.get();
            if resumes_ns <= time_ns() {
                TIME_NS.set(time_ns() + POLL_NS);
                (id, time_ns()).hash(&mut self.hasher);
                return (id, task);
            }
            self.set_timer(resumes_ns, task.waker.clone());
            self.tasks[id] = Some(task);
        }
    }

    fn set_timer(&mut self, at_ns: u64, waker: Waker) -> TimerId {
        self.timers_set += 1;
        let timer = TimerId { at_ns, number: self.timers_set };
        self.timers.insert(timer, waker);
        timer
    }
}

fn with<T>(work: impl FnOnce(&mut Executor) -> T) -> T {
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
    start(&Process::observer(), Box::pin(main));
    let mut polls = 0;
    while with(|executor| executor.tasks[0].is_some() && executor.report.finding.is_none()) {
        poll_one();
        polls += 1;
        if polls == POLLS_MAX {
            fail("progress", format!("the tasks still run after {POLLS_MAX} polls"));
        }
    }
    let running = |executor: &mut Executor| Some(Rc::clone(&executor.tasks.iter().flatten().next()?.process));
    while let Some(process) = with(running) {
        process.halt();
    }
    PROCESS.take();
    let executor = EXECUTOR.take().expect("it was set above");
    Report { fingerprint: executor.hasher.finish(), ..executor.report }
}

fn poll_one() {
    let (id, mut task) = with(Executor::next);
    let process = Rc::clone(&task.process);
    PROCESS.set(Some(Rc::clone(&process)));
    let poll = || task.future.as_mut().poll(&mut Context::from_waker(&task.waker));
    match catch_unwind(AssertUnwindSafe(poll)) {
        Ok(poll) if poll.is_pending() => with(|executor| executor.tasks[id] = Some(task)),
        Ok(_) => drop(task),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
            fail("no panic", text.unwrap_or("a task panicked").to_owned());
        }
    }
    if process.storage.is_off() {
        process.halt();
    }
}

/// Starts a task, unless its process has ended.
pub(super) fn start(process: &Rc<Process>, future: LocalBoxFuture<'static, ()>) {
    if process.is_alive() {
        with(|executor| {
            let wakeup = Wakeup { task: executor.tasks.len(), ready: Arc::clone(&executor.ready) };
            let waker = Waker::from(Arc::new(wakeup));
            waker.wake_by_ref();
            executor.tasks.push(Some(Task { process: Rc::clone(process), future, waker }));
        });
    }
}

/// Drops the tasks of a process, and the rest of its `memory`. Their destructors see that process.
pub(super) fn drop_tasks<T>(process: &Rc<Process>, memory: T) {
    let own = |slot: &mut Option<Task>| slot.take_if(|task| Rc::ptr_eq(&task.process, process));
    let tasks: Vec<Task> = with(|executor| executor.tasks.iter_mut().filter_map(own).collect());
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

pub(super) fn set_timer(at_ns: u64, waker: Waker) -> TimerId {
    with(|executor| executor.set_timer(at_ns, waker))
}

pub(super) fn cancel_timer(timer: TimerId) {
    with(|executor| executor.timers.remove(&timer));
}

/// A random number below `bound`.
pub(super) fn below(bound: u64) -> u64 {
    with(|executor| executor.rng.below(bound))
}

pub(super) fn chance(per_mille: u64) -> bool {
    below(1_000) < per_mille
}

pub(super) fn pick<T: Clone>(choices: &[T]) -> T {
    choices[with(|executor| executor.rng.index(choices.len()))].clone()
}

/// Adds to the fingerprint of the run.
pub(super) fn fingerprint(event: impl Hash) {
    with(|executor| event.hash(&mut executor.hasher));
}

/// Counts an event for the report.
pub(super) fn count(event: &'static str) {
    with(|executor| *executor.report.counts.entry(event).or_default() += 1);
}

/// Ends the run after the present poll. The first finding counts.
pub(super) fn fail(check: &'static str, text: String) {
    tracing::error!(check, "{text}");
    with(|executor| {
        executor.report.finding.get_or_insert(Finding { check, text });
    });
}
