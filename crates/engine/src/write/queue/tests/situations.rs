//! Tests of the commit queue in single scenarios, with real threads.
//!
//! A job is a number, and its result is twice that number. The tests play futures by hand: `queued` or `full`
//! offers a job with its bytes, and `poll` asks for the result. Unless a test starts the commit task, a poll
//! leads a group itself if nobody else leads.
//!
//! Most tests first block the queue with a [`BusyLeader`], so that jobs pile up in a known order.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};

use pentad_testkit::PATIENCE;

use crate::env::lock::Mutex;
use crate::write::queue::{Closed, Leader, Offered, Queue, Ticket, WaiterId};

/// The result of a job is the message of the panic if its leader has panicked.
type Jobs = Queue<u64, Result<u64, String>>;
type QueuedTicket = crate::env::sync::Arc<Ticket<Result<u64, String>>>;

/// A job that makes the leader of its group panic, with the message "job 13".
const PANICKING: u64 = 13;

/// A leader that doubles each job and records the groups.
#[derive(Default)]
struct Doubler {
    groups: Mutex<Vec<Vec<u64>>>,
    leading: AtomicBool,
}

impl Leader<u64, Result<u64, String>> for Doubler {
    fn lead(&self, jobs: &[u64], results: &mut Vec<Result<u64, String>>) {
        assert!(!self.leading.swap(true, Ordering::SeqCst), "there are two leaders");
        self.groups.lock().unwrap().push(jobs.to_vec());
        self.leading.store(false, Ordering::SeqCst);
        assert!(!jobs.contains(&PANICKING), "job 13");
        results.extend(jobs.iter().map(|job| Ok(job * 2)));
    }

    fn panicked(&self, message: &str) -> Result<u64, String> {
        Err(message.to_owned())
    }
}

/// Stands for the task of a future, and counts how often it was woken.
#[derive(Default)]
struct TestWaker {
    woken: AtomicUsize,
}

impl Wake for TestWaker {
    fn wake(self: Arc<Self>) {
        self.woken.fetch_add(1, Ordering::SeqCst);
    }
}

impl TestWaker {
    fn woken(&self) -> usize {
        self.woken.load(Ordering::SeqCst)
    }
}

fn test_waker() -> (Arc<TestWaker>, Waker) {
    let task = Arc::<TestWaker>::default();
    (Arc::clone(&task), Waker::from(task))
}

fn offer(queue: &Jobs, job: u64, bytes: u64, waker: &Waker) -> Offered<u64, Result<u64, String>> {
    queue.offer(job, bytes, None, &mut Context::from_waker(waker), &Doubler::default()).unwrap()
}

/// Offers a job that the queue must admit.
fn queued(queue: &Jobs, job: u64, bytes: u64, waker: &Waker) -> QueuedTicket {
    match offer(queue, job, bytes, waker) {
        Offered::Queued(ticket) => ticket,
        Offered::Full(..) => panic!("there is space for job {job}"),
    }
}

/// Offers a job for which the queue must have no space, and returns the id under which the future waits.
fn full(queue: &Jobs, job: u64, bytes: u64, waker: &Waker) -> WaiterId {
    match offer(queue, job, bytes, waker) {
        Offered::Full(returned_job, waiter) => {
            assert_eq!(returned_job, job, "the job comes back");
            waiter
        }
        Offered::Queued(_) => panic!("there is no space for job {job}"),
    }
}

fn poll(queue: &Jobs, ticket: &QueuedTicket, waker: &Waker, leader: &Doubler) -> Poll<Result<u64, String>> {
    queue.poll(ticket, &mut Context::from_waker(waker), leader)
}

/// Runs `work` on another thread and fails if it takes too long.
fn with_timeout<T: Send + 'static>(what: &str, work: impl FnOnce() -> T + Send + 'static) -> T {
    let (done, result) = channel();
    let thread = std::thread::Builder::new().spawn(move || done.send(work()).unwrap()).unwrap();
    let result = result.recv_timeout(PATIENCE).unwrap_or_else(|error| panic!("{what}: {error}"));
    thread.join().unwrap();
    result
}

/// A thread that holds the leadership of a queue, as maintenance does, so that no job is executed.
struct BusyLeader {
    release: Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl BusyLeader {
    /// Returns when the thread has the leadership.
    fn start(queue: &Arc<Jobs>) -> Self {
        let (release, released): (_, Receiver<()>) = channel();
        let (begin, begun) = channel();
        let queue = Arc::clone(queue);
        let thread = std::thread::Builder::new()
            .spawn(move || {
                queue.exclusive(|| {
                    begin.send(()).unwrap();
                    released.recv().unwrap();
                });
            })
            .unwrap();
        begun.recv_timeout(PATIENCE).unwrap();
        Self { release, thread }
    }

    /// Returns when the thread has given up the leadership, and has notified the next leader.
    fn step_down(self) {
        self.release.send(()).unwrap();
        self.thread.join().unwrap();
    }
}

#[test]
fn a_caller_leads_its_own_job_and_a_poll_leads_without_a_commit_task() {
    let queue = Jobs::new(100);
    let leader = Doubler::default();
    assert_eq!(queue.run(4, 1, &leader), Ok(Ok(8)));
    let (task, waker) = test_waker();
    let ticket = queued(&queue, 5, 1, &waker);
    assert_eq!(poll(&queue, &ticket, &waker, &leader), Poll::Ready(Ok(10)));
    assert_eq!(*leader.groups.lock().unwrap(), [[4], [5]]);
    assert!(task.woken() <= 1, "the poll that leads needs no wake-up, and certainly not two");
}

#[test]
fn jobs_of_one_caller_are_one_group_as_far_as_its_bytes_go() {
    let queue = Jobs::new(100);
    let leader = Doubler::default();
    assert_eq!(queue.run_all(vec![1, 2, 3], |_| 1, &leader), Ok(vec![Ok(2), Ok(4), Ok(6)]));
    assert_eq!(queue.run_all(Vec::new(), |_| 1, &leader), Ok(Vec::new()));

    // Two of these jobs fill a group, so the third needs another group.
    let half = crate::write::queue::group::GROUP_BYTES_MAX / 2;
    assert_eq!(queue.run_all(vec![4, 5, 6], |_| half, &leader), Ok(vec![Ok(8), Ok(10), Ok(12)]));
    assert_eq!(*leader.groups.lock().unwrap(), [vec![1, 2, 3], vec![4, 5], vec![6]]);

    assert_eq!(queue.run(7, 1, &leader), Ok(Ok(14)), "the space was released");
    queue.close(&leader);
    assert_eq!(queue.run_all(vec![8], |_| 1, &leader), Err(Closed));
}

#[test]
fn a_ticket_serves_the_next_caller_only_after_its_result_was_taken() {
    let queue = Jobs::new(100);
    let leader = Doubler::default();
    let waker = Waker::noop();

    // One poll executes both jobs, but takes only the result of the second.
    let unread = queued(&queue, 1, 1, waker);
    let read = queued(&queue, 2, 1, waker);
    assert_eq!(poll(&queue, &read, waker, &leader), Poll::Ready(Ok(4)));

    // Only the ticket whose result was taken is used again.
    let reused = queued(&queue, 3, 1, waker);
    let fresh = queued(&queue, 4, 1, waker);
    assert!(Arc::ptr_eq(&reused, &read) && !Arc::ptr_eq(&fresh, &unread));

    assert_eq!(poll(&queue, &reused, waker, &leader), Poll::Ready(Ok(6)));
    assert_eq!(poll(&queue, &fresh, waker, &leader), Poll::Ready(Ok(8)));
    assert_eq!(poll(&queue, &unread, waker, &leader), Poll::Ready(Ok(2)));
}

#[test]
fn waiting_jobs_form_one_group_in_order() {
    let queue = Arc::new(Jobs::new(100));
    let leader = Doubler::default();
    let busy_leader = BusyLeader::start(&queue);
    let (task, waker) = test_waker();
    let tickets: Vec<_> = (1..=3).map(|job| queued(&queue, job, 1, &waker)).collect();
    for ticket in &tickets {
        assert!(poll(&queue, ticket, &waker, &leader).is_pending());
    }

    busy_leader.step_down();
    assert_eq!(task.woken(), 3, "without a thread every future is woken, because any may be dropped");
    assert_eq!(poll(&queue, &tickets[2], &waker, &leader), Poll::Ready(Ok(6)));
    assert_eq!(*leader.groups.lock().unwrap(), [[1, 2, 3]]);
    assert_eq!(poll(&queue, &tickets[0], &waker, &leader), Poll::Ready(Ok(2)));
}

/// The queue once woke only the first future. If that one had been dropped, nobody ever led the next one.
#[test]
fn a_dropped_future_in_front_does_not_keep_the_wake_up_from_the_one_behind() {
    let queue = Arc::new(Jobs::new(100));
    let leader = Doubler::default();
    let busy_leader = BusyLeader::start(&queue);
    let (_, front_waker) = test_waker();
    let front = queued(&queue, 1, 1, &front_waker);
    assert!(poll(&queue, &front, &front_waker, &leader).is_pending());
    let (task, waker) = test_waker();
    let behind = queued(&queue, 2, 1, &waker);
    assert!(poll(&queue, &behind, &waker, &leader).is_pending());
    drop(front);

    busy_leader.step_down();
    assert_eq!(task.woken(), 1, "the second future is woken");
    assert_eq!(poll(&queue, &behind, &waker, &leader), Poll::Ready(Ok(4)));
    assert_eq!(*leader.groups.lock().unwrap(), [[1, 2]], "the dropped one is committed as well");
}

/// The job of a dropped future stays in the queue. A caller that needed its space once waited for ever,
/// because nobody else was there to execute the job.
#[test]
fn a_caller_that_needs_space_executes_the_waiting_jobs() {
    let queue = Arc::new(Jobs::new(10));
    let busy_leader = BusyLeader::start(&queue);
    let (_, waker) = test_waker();
    drop(queued(&queue, 1, 10, &waker));

    busy_leader.step_down();
    // The job of the dropped future fills the queue, so a blocking caller must execute it to get in.
    let callers_queue = Arc::clone(&queue);
    let result = with_timeout("the caller gets in", move || callers_queue.run(2, 10, &Doubler::default()));
    assert_eq!(result, Ok(Ok(4)));

    // The offer of a future does the same.
    drop(queued(&queue, 3, 10, &waker));
    let next = queued(&queue, 4, 10, &waker);
    assert_eq!(poll(&queue, &next, &waker, &Doubler::default()), Poll::Ready(Ok(8)), "a future does too");
}

#[test]
fn futures_that_wait_for_space_are_all_woken_and_leak_no_waker() {
    let queue = Arc::new(Jobs::new(10));
    let leader = Doubler::default();
    let busy_leader = BusyLeader::start(&queue);
    let (_, waker) = test_waker();

    // The first job fills the queue, and two futures wait for space. One will be dropped.
    let first = queued(&queue, 1, 10, &waker);
    let (dropped, dropped_waker) = test_waker();
    let (patient, patient_waker) = test_waker();
    let dropped_id = full(&queue, 2, 1, &dropped_waker);
    let mut patient_id = Some(full(&queue, 3, 1, &patient_waker));

    // The patient future is polled many times, each time under the same id.
    for _ in 0..100 {
        let offered = queue.offer(3, 1, patient_id.take(), &mut Context::from_waker(&patient_waker), &leader);
        match offered {
            Ok(Offered::Full(3, waiter)) => patient_id = Some(waiter),
            other => panic!("{other:?}"),
        }
    }
    // This test holds two references to each task: its own `Arc` and the waker. Any third one is in the
    // queue.
    assert_eq!(Arc::strong_count(&patient), 3, "one waker is held however often a future is polled");
    queue.cancel_wait(dropped_id);
    assert_eq!(Arc::strong_count(&dropped), 2, "none is held of a future that was dropped");

    busy_leader.step_down();
    // Executing the first job frees its space, which wakes only the future that still waits.
    assert_eq!(poll(&queue, &first, &waker, &leader), Poll::Ready(Ok(2)));
    assert_eq!((dropped.woken(), patient.woken()), (0, 1));
    match queue.offer(3, 1, patient_id, &mut Context::from_waker(&patient_waker), &leader) {
        Ok(Offered::Queued(ticket)) => {
            assert_eq!(poll(&queue, &ticket, &patient_waker, &leader), Poll::Ready(Ok(6)));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_long_job_is_admitted_while_there_is_any_space() {
    let queue = Arc::new(Jobs::new(10));
    let busy_leader = BusyLeader::start(&queue);
    let (_, waker) = test_waker();
    // With 9 of its 10 bytes taken, the queue admits 1,000 more. After that, it has no space even for one.
    queued(&queue, 1, 9, &waker);
    queued(&queue, 2, 1000, &waker);
    queue.cancel_wait(full(&queue, 3, 1, &waker));

    busy_leader.step_down();
}

#[test]
fn f25_a_leader_that_panics_leaves_nobody_waiting() {
    let queue = Arc::new(Jobs::new(100));
    let leader = Arc::new(Doubler::default());
    let busy_leader = BusyLeader::start(&queue);
    let (task, waker) = test_waker();

    // A future and two threads wait, so that all three jobs share the group that panics.
    let future = queued(&queue, 12, 1, &waker);
    assert!(poll(&queue, &future, &waker, &leader).is_pending());
    let callers: Vec<_> = [PANICKING, 14]
        .map(|job| {
            let queue = Arc::clone(&queue);
            let leader = Arc::clone(&leader);
            std::thread::Builder::new().spawn(move || queue.run(job, 1, &*leader)).unwrap()
        })
        .into();
    while queue.state.lock().unwrap().waiting.len() < 3 {
        std::thread::yield_now();
    }

    busy_leader.step_down();
    for caller in callers {
        let result = with_timeout("a caller gets the error of the panic", move || caller.join().unwrap());
        assert_eq!(result, Ok(Err("job 13".to_owned())));
    }
    assert!(task.woken() > 0);
    assert_eq!(poll(&queue, &future, &waker, &leader), Poll::Ready(Err("job 13".to_owned())));

    assert_eq!(queue.run(1, 1, &*leader), Ok(Ok(2)), "the leadership was given back");
    assert_eq!(queue.state.lock().unwrap().bytes, 0, "the space was released");
}

#[test]
fn f25_the_commit_task_outlives_a_panic_of_its_leader() {
    static QUEUE: LazyLock<Jobs> = LazyLock::new(|| Jobs::new(100));
    let queue = &*QUEUE;
    let commit_task = Jobs::start_task(&Arc::new(Doubler::default()), |_| &QUEUE).unwrap();

    // The first job panics on the commit task, which must then execute the second job as usual.
    for (job, expected) in [(PANICKING, Err("job 13".to_owned())), (1, Ok(2))] {
        let (task, waker) = test_waker();
        let ticket = queued(queue, job, 1, &waker);
        let result = loop {
            match poll(queue, &ticket, &waker, &Doubler::default()) {
                Poll::Ready(result) => break result,
                Poll::Pending => {
                    // Waits for the wakeup. If the commit task has died, the next poll leads instead.
                    while task.woken() == 0 && queue.state.lock().unwrap().commit_task.is_some() {}
                }
            }
        };
        assert_eq!(result, expected);
    }
    assert!(queue.state.lock().unwrap().commit_task.is_some());

    with_timeout("the task ends", move || commit_task.stop());
    assert!(queue.state.lock().unwrap().commit_task.is_none(), "futures lead themselves again");
}

#[test]
fn work_that_panics_gives_the_leadership_back() {
    let queue = Jobs::new(100);
    let work = || queue.exclusive(|| panic!("in the middle of it"));
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).unwrap_err();
    assert_eq!(queue.run(1, 1, &Doubler::default()), Ok(Ok(2)));
}

/// A waker whose call closes the queue, as in a cancelled task that owns the last handle of the store.
struct Closer {
    queue: Arc<Jobs>,
    has_closed: AtomicBool,
}

impl Wake for Closer {
    fn wake(self: Arc<Self>) {
        self.queue.close(&Doubler::default());
        self.has_closed.store(true, Ordering::SeqCst);
    }
}

/// A leader once called wakers before it had given up the leadership, and some of them under the queue's
/// lock.
#[test]
fn a_waker_may_close_the_queue() {
    for waits_for_space in [false, true] {
        let queue = Arc::new(Jobs::new(10));
        let closer = Arc::new(Closer { queue: Arc::clone(&queue), has_closed: AtomicBool::new(false) });
        let waker = Waker::from(Arc::clone(&closer));
        with_timeout("the waker returns", move || {
            let busy_leader = BusyLeader::start(&queue);
            // The future with the closing waker waits behind a first job: for space, or for its result.
            let bytes = if waits_for_space { 10 } else { 1 };
            let (_, quiet) = test_waker();
            let first = queued(&queue, 1, bytes, &quiet);
            if waits_for_space {
                full(&queue, 2, 1, &waker);
            } else {
                let ticket = queued(&queue, 2, 1, &waker);
                assert!(poll(&queue, &ticket, &waker, &Doubler::default()).is_pending());
            }

            busy_leader.step_down();
            drop(poll(&queue, &first, &quiet, &Doubler::default()));
            assert_eq!(queue.run(3, 1, &Doubler::default()), Err(Closed));
        });
        assert!(closer.has_closed.load(Ordering::SeqCst));
    }
}

/// A waker that panics, as a defective executor's may.
struct PanickingWaker;

impl Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        panic!("in a waker");
    }
}

#[test]
fn a_waker_that_panics_hurts_nobody_else() {
    let queue = Arc::new(Jobs::new(100));
    let busy_leader = BusyLeader::start(&queue);
    // The waker that panics is called first. The waker behind it must still be called.
    let panicking = Waker::from(Arc::new(PanickingWaker));
    let first = queued(&queue, 1, 1, &panicking);
    assert!(poll(&queue, &first, &panicking, &Doubler::default()).is_pending());
    let (task, waker) = test_waker();
    let second = queued(&queue, 2, 1, &waker);
    assert!(poll(&queue, &second, &waker, &Doubler::default()).is_pending());

    busy_leader.step_down();
    assert_eq!(task.woken(), 1);
    assert_eq!(queue.run(3, 1, &Doubler::default()), Ok(Ok(6)));
    assert_eq!(poll(&queue, &second, &waker, &Doubler::default()), Poll::Ready(Ok(4)));
}

#[test]
fn a_close_finishes_the_waiting_jobs_and_refuses_new_ones() {
    let queue = Arc::new(Jobs::new(10));
    let leader = Doubler::default();
    let busy_leader = BusyLeader::start(&queue);
    let (_, waker) = test_waker();

    // One job fills the queue. A future and a thread find no space.
    let ticket = queued(&queue, 1, 10, &waker);
    let (waiting, waiting_waker) = test_waker();
    let waiter = full(&queue, 2, 1, &waiting_waker);
    let callers_queue = Arc::clone(&queue);
    let caller =
        std::thread::Builder::new().spawn(move || callers_queue.run(3, 1, &Doubler::default())).unwrap();

    // The close refuses both at once, although the queue still has its leader.
    let closers_queue = Arc::clone(&queue);
    let closer = std::thread::Builder::new().spawn(move || closers_queue.close(&Doubler::default())).unwrap();
    assert_eq!(
        with_timeout("a caller that waits for space returns", move || caller.join().unwrap()),
        Err(Closed)
    );
    while waiting.woken() == 0 {
        std::thread::yield_now();
    }
    let offered = queue.offer(2, 1, Some(waiter), &mut Context::from_waker(&waiting_waker), &leader);
    assert_eq!(offered.unwrap_err(), Closed);

    busy_leader.step_down();
    // The close executes the admitted job before it returns.
    with_timeout("the close returns", move || closer.join().unwrap());
    assert_eq!(poll(&queue, &ticket, &waker, &leader), Poll::Ready(Ok(2)));
    assert_eq!(queue.run(4, 1, &leader), Err(Closed));
}
