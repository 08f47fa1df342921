//! Loom models of the queue.

use std::sync::Arc as PlainArc;
use std::task::{Context, Poll, Wake, Waker};

use loom::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use loom::sync::{Arc, Condvar, Mutex};
use loom::thread;

use crate::write::queue::commit_task::Linger;
use crate::write::queue::{Closed, Leader, Offered, Queue};

type Jobs = Queue<u64, Option<u64>>;

/// A job that seems quick, but must go through the queue.
const DECLINED: u64 = 55;

/// Doubles each job and counts them. Fails if there are two leaders at once. Panics at job 13.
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
        if jobs.contains(&13) {
            // Not `panic!`, because Loom's hook would report its message as a failed model.
            std::panic::resume_unwind(Box::new("job 13"));
        }
        results.extend(jobs.iter().map(|job| Some(job * 2)));
    }

    fn try_lead(&self, job: &u64) -> Option<Option<u64>> {
        let mut results = Vec::new();
        if *job != DECLINED {
            self.lead(&[*job], &mut results);
        }
        results.pop()
    }

    fn is_quick(&self, job: &u64) -> bool {
        !self.waits_for_disk(job)
    }

    fn waits_for_disk(&self, job: &u64) -> bool {
        *job > 100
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

/// A submitted job, completed by wakeups alone.
fn submit(queue: &Jobs, leader: &Doubler, job: u64, bytes: u64) -> Result<Option<u64>, Closed> {
    let task = TestWaker::new();
    let waker = Waker::from(PlainArc::clone(&task));
    let mut context = Context::from_waker(&waker);
    let mut waiter = None;
    let ticket = loop {
        match queue.offer(job, bytes, waiter.take(), &mut context, leader)? {
            Offered::Queued(ticket) => break ticket,
            Offered::Full(_, kept) => waiter = Some(kept),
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

fn shared(bytes_max: u64) -> (Arc<Jobs>, Arc<Doubler>) {
    (Arc::new(Jobs::new(bytes_max)), Arc::new(Doubler::default()))
}

fn spawn(
    queue: &Arc<Jobs>,
    leader: &Arc<Doubler>,
    work: impl FnOnce(&Jobs, &Doubler) + 'static,
) -> thread::JoinHandle<()> {
    let queue = Arc::clone(queue);
    let leader = Arc::clone(leader);
    thread::spawn(move || work(&queue, &leader))
}

/// A model of the commit task, which runs only after a wakeup. Returns a function that stops it.
fn start_task(queue: &Arc<Jobs>, leader: &Arc<Doubler>) -> impl FnOnce() + use<> {
    let task = TestWaker::new();
    let is_stopped = Arc::new(AtomicBool::new(false));
    let waker = Waker::from(PlainArc::clone(&task));
    let stop = Arc::clone(&is_stopped);
    queue.attach(waker.clone());
    let worker = spawn(queue, leader, move |queue, leader| {
        task.wait();
        while !is_stopped.load(Ordering::Relaxed) {
            queue.serve(leader, &mut Linger::default());
            task.wait();
        }
    });
    move || {
        stop.store(true, Ordering::Relaxed);
        waker.wake();
        worker.join().unwrap();
    }
}

#[test]
fn loom_callers_get_their_own_results_under_one_leader() {
    loom::model(|| {
        let (queue, leader) = shared(100);
        let second = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, 1, leader), Ok(Some(4))));
        let third = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, 1, leader), Ok(Some(6))));
        assert_eq!(queue.run(1, 1, &*leader), Ok(Some(2)));
        second.join().unwrap();
        third.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), 3);
    });
}

/// While a caller waits for its first job, another one may execute the rest.
#[test]
fn loom_a_caller_of_many_jobs_gets_all_results_under_any_leader() {
    loom::model(|| {
        let (queue, leader) = shared(100);
        let other = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, 1, leader), Ok(Some(6))));
        // Each job is longer than half a group, so the two need two groups.
        let half = crate::write::queue::group::GROUP_BYTES_MAX / 2 + 1;
        assert_eq!(queue.run_all(vec![1, 2], |_| half, &*leader), Ok(vec![Some(2), Some(4)]));
        other.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), 3);
    });
}

/// The leader of the second group remembers the caller of the first one and gives it a chance to come back.
#[test]
fn loom_a_leader_stops_waiting_for_callers_that_do_not_come() {
    loom::model(|| {
        let (queue, leader) = shared(1000);
        let second = spawn(&queue, &leader, |queue, leader| {
            assert_eq!(queue.run(102, 1, leader), Ok(Some(204)));
        });
        assert_eq!(queue.run(101, 1, &*leader), Ok(Some(202)));
        assert_eq!(queue.run(103, 1, &*leader), Ok(Some(206)));
        second.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), 3);
    });
}

#[test]
fn loom_callers_that_wait_for_space_are_admitted() {
    loom::model(|| {
        let (queue, leader) = shared(1);
        let second = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, 5, leader), Ok(Some(4))));
        let third =
            spawn(&queue, &leader, |queue, leader| assert_eq!(submit(queue, leader, 3, 1), Ok(Some(6))));
        assert_eq!(queue.run(1, 1, &*leader), Ok(Some(2)));
        second.join().unwrap();
        third.join().unwrap();
    });
}

#[test]
fn loom_futures_without_a_thread_lead_each_other() {
    loom::model(|| {
        let (queue, leader) = shared(100);
        let second =
            spawn(&queue, &leader, |queue, leader| assert_eq!(submit(queue, leader, 2, 1), Ok(Some(4))));
        let third = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, 1, leader), Ok(Some(6))));
        assert_eq!(submit(&queue, &leader, 1, 1), Ok(Some(2)));
        second.join().unwrap();
        third.join().unwrap();
    });
}

#[test]
fn loom_the_commit_task_serves_futures_and_callers_until_it_is_stopped() {
    loom::model(|| {
        let (queue, leader) = shared(100);
        let stop_task = start_task(&queue, &leader);
        let second = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, 1, leader), Ok(Some(4))));
        assert_eq!(submit(&queue, &leader, 1, 1), Ok(Some(2)));
        second.join().unwrap();
        queue.stop();
        stop_task();
    });
}

#[test]
fn loom_a_task_that_stops_leaves_no_future_behind() {
    loom::model(|| {
        let (queue, leader) = shared(1);
        let stop_task = start_task(&queue, &leader);
        let stopping = spawn(&queue, &leader, |queue, _| {
            stop_task();
            queue.stop();
        });
        assert_eq!(submit(&queue, &leader, 1, 1), Ok(Some(2)));
        stopping.join().unwrap();
    });
}

#[test]
fn loom_a_dropped_future_loses_no_wakeup() {
    loom::model(|| {
        let (queue, leader) = shared(100);
        let dropped = spawn(&queue, &leader, |queue, leader| submit_and_drop(queue, leader, 1, 1));
        let maintenance = spawn(&queue, &leader, |queue, leader| {
            queue.exclusive(|| {
                leader.enter();
                leader.leave();
            });
        });
        assert_eq!(submit(&queue, &leader, 2, 1), Ok(Some(4)));
        dropped.join().unwrap();
        maintenance.join().unwrap();
    });
}

#[test]
fn loom_a_future_dropped_while_it_waits_for_space_loses_no_wakeup() {
    loom::model(|| {
        let (queue, leader) = shared(1);
        let dropped = spawn(&queue, &leader, |queue, leader| submit_and_drop(queue, leader, 1, 1));
        let third = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(3, 1, leader), Ok(Some(6))));
        assert_eq!(submit(&queue, &leader, 2, 1), Ok(Some(4)));
        dropped.join().unwrap();
        third.join().unwrap();
    });
}

#[test]
fn loom_maintenance_runs_alone_and_passes_the_leadership_on() {
    loom::model(|| {
        let (queue, leader) = shared(100);
        let maintenance = spawn(&queue, &leader, |queue, leader| {
            queue.exclusive(|| {
                leader.enter();
                leader.leave();
            });
        });
        let second = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(2, 1, leader), Ok(Some(4))));
        assert_eq!(queue.run(1, 1, &*leader), Ok(Some(2)));
        maintenance.join().unwrap();
        second.join().unwrap();
    });
}

/// Pauses in the middle of job 1.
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

#[test]
fn loom_a_paused_leader_admits_maintenance_and_no_job() {
    loom::model(|| {
        let (queue, leader) = shared(100);
        let maintenance = spawn(&queue, &leader, |queue, leader| {
            queue.exclusive(|| {
                leader.enter();
                leader.leave();
            });
        });
        let second = spawn(&queue, &leader, |queue, inner| {
            assert_eq!(queue.run(2, 1, &Pausing { queue, inner }), Ok(Some(4)));
        });
        assert_eq!(queue.run(1, 1, &Pausing { queue: &queue, inner: &leader }), Ok(Some(2)));
        maintenance.join().unwrap();
        second.join().unwrap();
    });
}

#[test]
fn loom_a_close_waits_for_admitted_jobs_and_admits_no_more() {
    loom::model(|| {
        let (queue, leader) = shared(1);
        let caller = spawn(&queue, &leader, |queue, leader| match queue.run(2, 1, leader) {
            Ok(result) => assert_eq!(result, Some(4)),
            Err(Closed) => assert_eq!(queue.run(2, 1, leader), Err(Closed)),
        });
        let future = spawn(&queue, &leader, |queue, leader| match submit(queue, leader, 1, 1) {
            Ok(result) => assert_eq!(result, Some(2)),
            Err(Closed) => {}
        });
        queue.close(&*leader);
        let done = leader.done.load(Ordering::Relaxed);
        assert_eq!(queue.run(3, 1, &*leader), Err(Closed));
        caller.join().unwrap();
        future.join().unwrap();
        assert_eq!(leader.done.load(Ordering::Relaxed), done, "nothing was led after the close");
    });
}

/// The quick job succeeds, is declined, or panics. A caller that came meanwhile must be woken in each case.
#[test]
fn loom_a_quick_job_hands_the_leadership_on_and_a_close_waits_for_it() {
    for job in [1, DECLINED, 13] {
        loom::model(move || {
            let (queue, leader) = shared(100);
            let quick = spawn(&queue, &leader, move |queue, leader| match queue.try_run(job, leader) {
                Ok(result) => assert_eq!(result, (job == 1).then_some(2)),
                Err(back) => assert_eq!(back, job),
            });
            assert_eq!(queue.run(102, 1, &*leader), Ok(Some(204)));
            queue.close(&*leader);
            let done = leader.done.load(Ordering::Relaxed);
            quick.join().unwrap();
            assert_eq!(leader.done.load(Ordering::Relaxed), done, "nothing was led after the close");
        });
    }
}

#[test]
fn loom_f25_a_leader_that_panics_leaves_nobody_waiting() {
    loom::model(|| {
        let (queue, leader) = shared(1);
        let second = spawn(&queue, &leader, |queue, leader| assert_eq!(queue.run(13, 1, leader), Ok(None)));
        let third =
            spawn(&queue, &leader, |queue, leader| assert_eq!(submit(queue, leader, 13, 1), Ok(None)));
        let result = queue.run(1, 1, &*leader).unwrap();
        assert!(matches!(result, None | Some(2)), "led alone or in the group of 13");
        second.join().unwrap();
        third.join().unwrap();
    });
}
