//! Tests of tasks. Each test has its own pool.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::time::Duration;

use pentad_testkit::PATIENCE;

use super::{Handle, Lane, Pool, Task};

/// Gives a wrong run the time to begin.
const GRACE: Duration = Duration::from_millis(100);

fn task(pool: &Arc<Pool>, lane: Lane, work: impl FnMut() -> Option<Duration> + Send + 'static) -> Task {
    Task(Arc::new(Handle { pool: Arc::clone(pool), id: pool.add(lane, Box::new(work)) }))
}

/// A woken task that reports each run, and then waits for its result.
struct Probe {
    task: Task,
    runs: Receiver<()>,
    results: Sender<Option<Duration>>,
}

impl Probe {
    fn new(pool: &Arc<Pool>, lane: Lane) -> Self {
        let (report, runs) = channel();
        let (results, result) = channel();
        let task = task(pool, lane, move || report.send(()).ok().and_then(|()| result.recv().ok()?));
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
    probe.results.send(Some(Duration::from_millis(1))).unwrap();
    probe.expect_run();
    for _ in 0..3 {
        probe.task.wake();
    }
    probe.results.send(None).unwrap();
    probe.expect_run();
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
        scope.spawn(|| {
            std::thread::sleep(GRACE);
            probe.results.send(None).unwrap();
        });
        probe.task.stop();
        assert_eq!(probe.runs.try_recv(), Err(TryRecvError::Disconnected));
    });
    probe.task.wake();
    probe.task.stop();
}

#[test]
fn a_task_ends_when_it_stops_itself_or_panics() {
    for panics in [false, true] {
        let (give, own) = channel::<Task>();
        let (report, runs) = channel();
        let task = task(&Pool::new(), Lane::Urgent, move || {
            report.send(()).unwrap();
            assert!(!panics, "a defect in the work");
            own.recv().unwrap().stop();
            Some(Duration::ZERO)
        });
        give.send(task.clone()).unwrap();
        task.wake();
        assert_eq!(
            [(); 2].map(|()| runs.recv_timeout(PATIENCE)),
            [Ok(()), Err(RecvTimeoutError::Disconnected)]
        );
    }
}

#[test]
fn a_full_lane_delays_only_its_own_tasks() {
    let pool = Pool::new();
    let limit = std::thread::available_parallelism().unwrap().get().max(4);
    let running =
        |lane, count| (0..count).map(|_| Probe::new(&pool, lane)).inspect(Probe::expect_run).collect();
    let mut bulk: Vec<_> = running(Lane::Bulk, limit);
    assert!(!pool.has_backlog(Lane::Bulk));
    let cancelled = Probe::new(&pool, Lane::Bulk);
    let late = Probe::new(&pool, Lane::Bulk);
    let _others = [running(Lane::Urgent, limit + 1), running(Lane::Index, 1)];
    assert!(late.runs.recv_timeout(GRACE).is_err() && pool.has_backlog(Lane::Bulk));
    cancelled.task.stop();
    bulk.pop();
    late.expect_run();
}

#[test]
fn urgent_tasks_run_while_the_system_refuses_threads_and_others_run_afterwards() {
    let pool = Pool::new();
    let first = task(&pool, Lane::Urgent, || None);
    pool.lock().refuses_threads = true;
    first.reserve_threads().unwrap_err();
    pool.lock().refuses_threads = false;
    first.reserve_threads().unwrap();
    pool.lock().refuses_threads = true;
    let bulk = Probe::new(&pool, Lane::Bulk);
    for _ in 0..3 {
        Probe::new(&pool, Lane::Urgent).expect_run();
    }
    bulk.runs.recv_timeout(GRACE).unwrap_err();
    pool.lock().refuses_threads = false;
    bulk.expect_run();
}
