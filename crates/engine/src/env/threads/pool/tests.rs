//! Tests of background tasks. Each test has its own pool.
//!
//! Most tests use a `Probe`, a task whose every run blocks until the test supplies its result. So the test
//! decides how long a run takes, and whether the task then sleeps (`None`) or runs again after a delay.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::time::Duration;

use pentad_testkit::PATIENCE;

use super::{Handle, Lane, Pool, Task};

/// How long a test waits to show that a run does not begin.
const GRACE: Duration = Duration::from_millis(100);

fn task(pool: &Arc<Pool>, lane: Lane, work: impl FnMut() -> Option<Duration> + Send + 'static) -> Task {
    Task(Arc::new(Handle { pool: Arc::clone(pool), id: pool.add(lane, Box::new(work)) }))
}

/// A woken task that reports each run, and then waits for its result.
struct Probe {
    task: Task,
    /// Receives a message when a run begins. It disconnects when the pool drops the work.
    runs: Receiver<()>,
    /// Ends a run with this result. Dropping the probe ends the run too.
    results: Sender<Option<Duration>>,
}

impl Probe {
    fn new(pool: &Arc<Pool>, lane: Lane) -> Self {
        let (report_run, runs) = channel();
        let (results, next_result) = channel::<Option<Duration>>();
        let task = task(pool, lane, move || {
            report_run.send(()).ok()?;
            next_result.recv().ok()?
        });
        task.wake();
        Self { task, runs, results }
    }

    #[track_caller]
    fn expect_run(&self) {
        self.runs.recv_timeout(PATIENCE).unwrap();
    }
}

#[test]
fn a_task_runs_after_its_delay_and_once_after_wakeups_during_a_run() {
    let probe = Probe::new(&Pool::new(), Lane::Urgent);
    probe.expect_run();

    // A delay leads to the next run without a wakeup.
    probe.results.send(Some(Duration::from_millis(1))).unwrap();
    probe.expect_run();

    // Three wakeups during that run cause one more run, although the task asks to sleep.
    for _ in 0..3 {
        probe.task.wake();
    }
    probe.results.send(None).unwrap();
    probe.expect_run();

    // No further run follows, until a wakeup cuts the endless delay short.
    probe.results.send(Some(Duration::MAX)).unwrap();
    assert_eq!(probe.runs.recv_timeout(GRACE), Err(RecvTimeoutError::Timeout));
    probe.task.wake();
    probe.expect_run();
}

#[test]
fn a_stop_waits_for_the_running_call_and_drops_the_work() {
    let probe = Probe::new(&Pool::new(), Lane::Bulk);
    probe.expect_run();

    std::thread::scope(|scope| {
        // The run ends only after a pause, so `stop` has to wait for it.
        scope.spawn(|| {
            std::thread::sleep(GRACE);
            probe.results.send(None).unwrap();
        });
        probe.task.stop();
        assert_eq!(probe.runs.try_recv(), Err(TryRecvError::Disconnected));
    });

    // Both calls are harmless on a stopped task.
    probe.task.wake();
    probe.task.stop();
}

#[test]
fn a_task_ends_when_it_stops_itself_or_panics() {
    for panics in [false, true] {
        // The work gets a handle of its own task through a channel.
        let (send_handle, own_handle) = channel::<Task>();
        let (report_run, runs) = channel();
        let task = task(&Pool::new(), Lane::Urgent, move || {
            report_run.send(()).unwrap();
            assert!(!panics, "a defect in the work");
            own_handle.recv().unwrap().stop();
            Some(Duration::ZERO)
        });
        send_handle.send(task.clone()).unwrap();
        task.wake();

        // The work runs once and is then dropped, although it may have asked to run again at once.
        assert_eq!(runs.recv_timeout(PATIENCE), Ok(()));
        assert_eq!(runs.recv_timeout(PATIENCE), Err(RecvTimeoutError::Disconnected));
    }
}

#[test]
fn a_full_lane_delays_only_its_own_tasks() {
    let pool = Pool::new();
    let limit = std::thread::available_parallelism().unwrap().get().max(4);
    let start_running = |lane: Lane, count: usize| {
        let mut probes = Vec::new();
        for _ in 0..count {
            let probe = Probe::new(&pool, lane);
            probe.expect_run();
            probes.push(probe);
        }
        probes
    };

    // The bulk lane becomes full, and two further tasks queue up.
    let mut bulk = start_running(Lane::Bulk, limit);
    assert!(!pool.has_backlog(Lane::Bulk));
    let cancelled = Probe::new(&pool, Lane::Bulk);
    let late = Probe::new(&pool, Lane::Bulk);

    // The other lanes still run their tasks, and the urgent lane has no limit.
    let _others = [start_running(Lane::Urgent, limit + 1), start_running(Lane::Index, 1)];
    assert!(late.runs.recv_timeout(GRACE).is_err());
    assert!(pool.has_backlog(Lane::Bulk));

    // The first queued task is stopped, so the worker that becomes free takes the second.
    cancelled.task.stop();
    bulk.pop();
    late.expect_run();
}

#[test]
fn urgent_tasks_run_while_the_system_refuses_threads_and_others_run_afterwards() {
    let pool = Pool::new();
    // This task never runs. The pool keeps its reserved threads only while it has a task.
    let first = task(&pool, Lane::Urgent, || None);

    // The reservation reports a refusal, and can be repeated.
    pool.lock().refuses_threads = true;
    first.reserve_threads().unwrap_err();
    pool.lock().refuses_threads = false;
    first.reserve_threads().unwrap();

    // The reserved worker runs urgent tasks one after the other, but the bulk lane gets no worker.
    pool.lock().refuses_threads = true;
    let bulk = Probe::new(&pool, Lane::Bulk);
    for _ in 0..3 {
        Probe::new(&pool, Lane::Urgent).expect_run();
    }
    bulk.runs.recv_timeout(GRACE).unwrap_err();

    // The timer thread retries by itself.
    pool.lock().refuses_threads = false;
    bulk.expect_run();
}
