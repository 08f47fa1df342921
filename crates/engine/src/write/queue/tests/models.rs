//! Loom models of the commit queue. Loom runs each model in every interleaving of its threads.
//!
//! A job is a number, and its result is twice that number. A model fails if a caller gets a wrong result, if
//! two threads lead at once, or if a wakeup is lost, which Loom reports as a deadlock.
//!
//! The caller that has the leadership executes the waiting jobs of all callers. A thread blocks in
//! `Queue::run`. The function [`submit`] plays a future instead. Most models give every job one byte, so a
//! queue of [`TINY`] bytes is full with a single job.

use std::sync::Arc as PlainArc;
use std::task::{Context, Poll, Wake, Waker};

use loom::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use loom::sync::{Arc, Condvar, Mutex};
use loom::thread;

use crate::write::queue::commit_task::Linger;
use crate::write::queue::{Closed, Leader, Offered, Queue};

/// The result of a job is `None` if its leader has panicked.
type Jobs = Queue<u64, Option<u64>>;

/// A job that seems quick, but must go through the queue.
const DECLINED: u64 = 55;
/// A job that makes the leader of its group panic.
const PANICKING: u64 = 13;
/// The jobs above this number need a sync.
const UNSYNCED_MAX: u64 = 100;

/// The bytes of a queue that has space for all short jobs of a model.
const ROOMY: u64 = 100;
/// The bytes of a queue that any job fills.
const TINY: u64 = 1;
/// The bytes of a short job.
const ONE_BYTE: u64 = 1;

/// A leader that doubles each job and counts the jobs. Fails if there are two leaders at once.
#[derive(Default)]
struct Doubler {
    leading: AtomicBool,
    done: AtomicUsize,
}

impl Doubler {
    fn enter(&self) {
        assert!(!self.leading.swap(true, Ordering::Relaxed), "there are two leaders");
    }

    fn leave(&self) {
        self.leading.store(false, Ordering::Relaxed);
    }
}

impl Leader<u64, Option<u64>> for Doubler {
    fn lead(&self, jobs: &[u64], results: &mut Vec<Option<u64>>) {
        self.enter();
        assert!(!jobs.is_empty(), "a group has a job");
        self.done.fetch_add(jobs.len(), Ordering::Relaxed);
        self.leave();
        if jobs.contains(&PANICKING) {
            // Not `panic!`, because Loom's hook would report its message as a failed model.
            std::panic::resume_unwind(Box::new("job 13"));
        }
        results.extend(jobs.iter().map(|job| Some(job * 2)));
    }

    fn try_lead(&self, job: &u64, result: &mut Option<Option<u64>>) {
        let mut results = Vec::new();
        if *job != DECLINED {
            self.lead(&[*job], &mut results);
        }
        // For the declined job, this is `None`.
        *result = results.pop();
    }

    fn is_quick(&self, job: &u64) -> bool {
        !self.waits_for_disk(job)
    }

    fn waits_for_disk(&self, job: &u64) -> bool {
        *job > UNSYNCED_MAX
    }

    fn panicked(&self, message: &str) -> Option<u64> {
        assert_eq!(message, "job 13", "nothing else panics a leader");
        None
    }
}

/// Drives a future like an executor with one task: polls only after a wakeup.
struct TestWaker {
    woken: Mutex<bool>,
    changed: Condvar,
}

impl Wake for TestWaker {
    fn wake(self: PlainArc<Self>) {
        *self.woken.lock().unwrap() = true;
        self.changed.notify_one();
    }
}

impl TestWaker {
    fn new() -> PlainArc<Self> {
        PlainArc::new(Self { woken: Mutex::new(false), changed: Condvar::new() })
    }

    fn wait(&self) {
        let mut woken = self.woken.lock().unwrap();
        while !*woken {
            woken = self.changed.wait(woken).unwrap();
        }
        *woken = false;
    }
}

/// Plays a future that commits a job. It offers and polls again only after a wakeup, so a lost wakeup blocks
/// it.
fn submit(queue: &Jobs, leader: &Doubler, job: u64, bytes: u64) -> Result<Option<u64>, Closed> {
    let task = TestWaker::new();
    let waker = Waker::from(PlainArc::clone(&task));
    let mut context = Context::from_waker(&waker);
    let mut waiter = None;
    let ticket = loop {
        match queue.offer(job, bytes, waiter.take(), &mut context, leader)? {
            Offered::Queued(ticket) => break ticket,
            Offered::Full(_, waiter_id) => waiter = Some(waiter_id),
        }
        task.wait();
    };
    loop {
        match queue.poll(&ticket, &mut context, leader) {
            Poll::Ready(result) => return Ok(result),
            Poll::Pending => task.wait(),
        }
    }
}

/// A future that is polled once and then dropped in whatever state it is.
fn submit_and_drop(queue: &Jobs, leader: &Doubler, job: u64, bytes: u64) {
    let waker = Waker::from(TestWaker::new());
    let mut context = Context::from_waker(&waker);
    match queue.offer(job, bytes, None, &mut context, leader) {
        Ok(Offered::Queued(ticket)) => drop(queue.poll(&ticket, &mut context, leader)),
        Ok(Offered::Full(_, waiter)) => queue.cancel_wait(waiter),
        Err(Closed) => {}
    }
}

/// A queue for `bytes_max` bytes and its leader, for the threads of a model to share.
fn queue_and_leader(bytes_max: u64) -> (Arc<Jobs>, Arc<Doubler>) {
    (Arc::new(Jobs::new(bytes_max)), Arc::new(Doubler::default()))
}

/// Runs `work` on another thread of the model.
fn spawn(
    queue: &Arc<Jobs>,
    leader: &Arc<Doubler>,
    work: impl FnOnce(&Jobs, &Doubler) + 'static,
) -> thread::JoinHandle<()> {
    let queue = Arc::clone(queue);
    let leader = Arc::clone(leader);
    thread::spawn(move || work(&queue, &leader))
}

/// Runs maintenance on another thread. It counts as a leader, so it fails if a group runs at the same time.
fn spawn_maintenance(queue: &Arc<Jobs>, leader: &Arc<Doubler>) -> thread::JoinHandle<()> {
    spawn(queue, leader, |queue, leader| {
        queue.exclusive(|| {
            leader.enter();
            leader.leave();
        });
    })
}

/// A model of the commit task, which runs only after a wakeup. Returns a function that stops it.
fn start_task(queue: &Arc<Jobs>, leader: &Arc<Doubler>) -> impl FnOnce() + use<> {
    let task = TestWaker::new();
    let is_stopped = Arc::new(AtomicBool::new(false));
    let waker = Waker::from(PlainArc::clone(&task));
    let stop_flag = Arc::clone(&is_stopped);
    queue.attach(waker.clone());
    let worker = spawn(queue, leader, move |queue, leader| {
        task.wait();
        while !is_stopped.load(Ordering::Relaxed) {
            queue.serve(leader, &mut Linger::default());
            task.wait();
        }
    });
    move || {
        stop_flag.store(true, Ordering::Relaxed);
        waker.wake();
        worker.join().unwrap();
    }
}

/// Three threads commit at once, and each job is executed exactly once.
#[test]
fn loom_callers_get_their_own_results_under_one_leader() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let second =
            spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, ONE_BYTE, leader), Ok(Some(4))));
        let third =
            spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, ONE_BYTE, leader), Ok(Some(6))));
        assert_eq!(queue.run(1, ONE_BYTE, &*leader), Ok(Some(2)));
        second.join().unwrap();
        third.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), 3);
    });
}

/// While a caller waits for its first job, another caller may execute its second job.
#[test]
fn loom_a_caller_of_many_jobs_gets_all_results_under_any_leader() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let other =
            spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, ONE_BYTE, leader), Ok(Some(6))));
        // Each job is longer than half a group, so the two need two groups.
        let job_bytes = crate::write::queue::group::GROUP_BYTES_MAX / 2 + 1;
        assert_eq!(queue.run_all(vec![1, 2], |_| job_bytes, &*leader), Ok(vec![Some(2), Some(4)]));
        other.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), 3);
    });
}

/// All three jobs need a sync. So the leader of a later group waits a moment for the callers of the earlier
/// one. The second thread never comes back, and the leader must go on without it.
#[test]
fn loom_a_leader_stops_waiting_for_callers_that_do_not_come() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let second = spawn(&queue, &leader, |queue, leader| {
            assert_eq!(queue.run(102, ONE_BYTE, leader), Ok(Some(204)));
        });
        assert_eq!(queue.run(101, ONE_BYTE, &*leader), Ok(Some(202)));
        assert_eq!(queue.run(103, ONE_BYTE, &*leader), Ok(Some(206)));
        second.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), 3);
    });
}

/// Each job fills the queue, so threads and a future wait for space. A job of 5 bytes exceeds the whole
/// queue.
#[test]
fn loom_callers_that_wait_for_space_are_admitted() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(TINY);
        let second = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, 5, leader), Ok(Some(4))));
        let third = spawn(&queue, &leader, |queue, leader| {
            assert_eq!(submit(queue, leader, 3, ONE_BYTE), Ok(Some(6)))
        });
        assert_eq!(queue.run(1, ONE_BYTE, &*leader), Ok(Some(2)));
        second.join().unwrap();
        third.join().unwrap();
    });
}

/// Without a commit task, two futures and a thread must pass the leadership among themselves.
#[test]
fn loom_futures_without_a_thread_lead_each_other() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let second = spawn(&queue, &leader, |queue, leader| {
            assert_eq!(submit(queue, leader, 2, ONE_BYTE), Ok(Some(4)))
        });
        let third =
            spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, ONE_BYTE, leader), Ok(Some(6))));
        assert_eq!(submit(&queue, &leader, 1, ONE_BYTE), Ok(Some(2)));
        second.join().unwrap();
        third.join().unwrap();
    });
}

/// The commit task and a blocking thread compete for the leadership, and the future gets its result from
/// either.
#[test]
fn loom_the_commit_task_serves_futures_and_callers_until_it_is_stopped() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let stop_task = start_task(&queue, &leader);
        let second =
            spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, ONE_BYTE, leader), Ok(Some(4))));
        assert_eq!(submit(&queue, &leader, 1, ONE_BYTE), Ok(Some(2)));
        second.join().unwrap();
        queue.stop();
        stop_task();
    });
}

/// The commit task stops at any moment. If it has not executed the job, the future must be woken to lead.
#[test]
fn loom_a_task_that_stops_leaves_no_future_behind() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(TINY);
        let stop_task = start_task(&queue, &leader);
        let stopping = spawn(&queue, &leader, |queue, _| {
            stop_task();
            queue.stop();
        });
        assert_eq!(submit(&queue, &leader, 1, ONE_BYTE), Ok(Some(2)));
        stopping.join().unwrap();
    });
}

/// A dropped future may be first in the queue when maintenance steps down. The future behind it must still
/// finish.
#[test]
fn loom_a_dropped_future_loses_no_wakeup() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let dropped = spawn(&queue, &leader, |queue, leader| submit_and_drop(queue, leader, 1, ONE_BYTE));
        let maintenance = spawn_maintenance(&queue, &leader);
        assert_eq!(submit(&queue, &leader, 2, ONE_BYTE), Ok(Some(4)));
        dropped.join().unwrap();
        maintenance.join().unwrap();
    });
}

/// A future gives up its wait for space, or leaves its job in the full queue. The other callers must still
/// finish.
#[test]
fn loom_a_future_dropped_while_it_waits_for_space_loses_no_wakeup() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(TINY);
        let dropped = spawn(&queue, &leader, |queue, leader| submit_and_drop(queue, leader, 1, ONE_BYTE));
        let third =
            spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, ONE_BYTE, leader), Ok(Some(6))));
        assert_eq!(submit(&queue, &leader, 2, ONE_BYTE), Ok(Some(4)));
        dropped.join().unwrap();
        third.join().unwrap();
    });
}

/// No group runs during maintenance, and the callers that came meanwhile finish afterwards.
#[test]
fn loom_maintenance_runs_alone_and_passes_the_leadership_on() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let maintenance = spawn_maintenance(&queue, &leader);
        let second =
            spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, ONE_BYTE, leader), Ok(Some(4))));
        assert_eq!(queue.run(1, ONE_BYTE, &*leader), Ok(Some(2)));
        maintenance.join().unwrap();
        second.join().unwrap();
    });
}

/// A leader that pauses in the group of job 1, and checks that no job is executed during the pause.
struct Pausing<'a> {
    queue: &'a Jobs,
    inner: &'a Doubler,
}

impl Leader<u64, Option<u64>> for Pausing<'_> {
    fn lead(&self, jobs: &[u64], results: &mut Vec<Option<u64>>) {
        if jobs.contains(&1) {
            let done = self.inner.done.load(Ordering::Relaxed);
            self.queue.pause(|| ());
            assert_eq!(self.inner.done.load(Ordering::Relaxed), done, "a job has overtaken the paused one");
        }
        self.inner.lead(jobs, results);
    }

    fn panicked(&self, message: &str) -> Option<u64> {
        self.inner.panicked(message)
    }
}

/// Maintenance may run during the pause of a group, but job 2 may not.
#[test]
fn loom_a_paused_leader_admits_maintenance_and_no_job() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(ROOMY);
        let maintenance = spawn_maintenance(&queue, &leader);
        let second = spawn(&queue, &leader, |queue, inner| {
            assert_eq!(queue.run(2, ONE_BYTE, &Pausing { queue, inner }), Ok(Some(4)));
        });
        assert_eq!(queue.run(1, ONE_BYTE, &Pausing { queue: &queue, inner: &leader }), Ok(Some(2)));
        maintenance.join().unwrap();
        second.join().unwrap();
    });
}

/// A job that races with the close is either executed before the close returns, or refused.
#[test]
fn loom_a_close_waits_for_admitted_jobs_and_admits_no_more() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(TINY);
        let caller = spawn(&queue, &leader, |queue, leader| match queue.run(2, ONE_BYTE, leader) {
            Ok(result) => assert_eq!(result, Some(4)),
            Err(Closed) => assert_eq!(queue.run(2, ONE_BYTE, leader), Err(Closed)),
        });
        let future = spawn(&queue, &leader, |queue, leader| match submit(queue, leader, 1, ONE_BYTE) {
            Ok(result) => assert_eq!(result, Some(2)),
            Err(Closed) => {}
        });
        queue.close(&*leader);
        let done = leader.done.load(Ordering::Relaxed);
        assert_eq!(queue.run(3, ONE_BYTE, &*leader), Err(Closed));
        caller.join().unwrap();
        future.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), done, "nothing was led after the close");
    });
}

/// The quick job succeeds, is declined, or panics. A caller that came meanwhile must be woken in each case.
#[test]
fn loom_a_quick_job_hands_the_leadership_on_and_a_close_waits_for_it() {
    for job in [1, DECLINED, PANICKING] {
        loom::model(move || {
            let (queue, leader) = queue_and_leader(ROOMY);
            let quick = spawn(&queue, &leader, move |queue, leader| match queue.try_run(job, leader) {
                Ok(result) => assert_eq!(result, (job == 1).then_some(2)),
                Err(returned_job) => assert_eq!(returned_job, job),
            });
            assert_eq!(queue.run(102, ONE_BYTE, &*leader), Ok(Some(204)));
            queue.close(&*leader);
            let done = leader.done.load(Ordering::Relaxed);
            quick.join().unwrap();
            assert_eq!(leader.done.load(Ordering::Relaxed), done, "nothing was led after the close");
        });
    }
}

/// Every job in the group of a panic gets the result of the panic, and the callers of later groups still
/// finish.
#[test]
fn loom_f25_a_leader_that_panics_leaves_nobody_waiting() {
    loom::model(|| {
        let (queue, leader) = queue_and_leader(TINY);
        let second = spawn(&queue, &leader, |queue, leader| {
            assert_eq!(queue.run(PANICKING, ONE_BYTE, leader), Ok(None))
        });
        let third = spawn(&queue, &leader, |queue, leader| {
            assert_eq!(submit(queue, leader, PANICKING, ONE_BYTE), Ok(None))
        });
        let result = queue.run(1, ONE_BYTE, &*leader).unwrap();
        std::assert_matches!(result, None | Some(2), "led alone or in the group of 13");
        second.join().unwrap();
        third.join().unwrap();
    });
}
