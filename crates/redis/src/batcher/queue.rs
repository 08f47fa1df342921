//! [`Queue`]: decides which jobs share a batch, and when it begins.
//!
//! Only the holder of the [`Runner`] starts a batch. A job takes one of two ways:
//!
//! - If the runner is free and the last batch had a single job, the connection takes the runner and runs its
//!   job itself.
//! - Otherwise the job goes into a channel. The queue's task takes the runner, collects the waiting jobs into
//!   a batch, runs it, and sends each job back with its replies.
//!
//! A batch that takes more than half a second is *slow*. It gives the runner up, and goes on beside the next
//! batches. If `SLOW_BATCHES_MAX` of those run already, it keeps the runner until one of them ends, or it
//! ends itself.
//!
//! The queue's task may fail a job without running it: if the job has waited for more than `WAIT_MAX`, or if
//! its token has exceeded its rate of calls.
//!
//! A busy queue polls the connections up to twice before each batch, so requests that have arrived share its
//! sync.
//!
//! Invariants: the jobs in the channel begin in their order. A connection that takes the free runner can
//! overtake them; that is harmless, because a connection has one job at a time. One batch runs at a time,
//! unless it is slow. No job waits for a request that has not arrived yet.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use pentad_keyspace::{Error, ErrorKind};
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, Sleep, sleep};

use super::{BATCH_BYTES_MAX, Job, WAIT_MAX, execute};
use crate::databases::Context;
use crate::refusal::{overloaded, text_of};
use crate::reply::Reply;

/// The capacity of the job queue; further connections wait.
const WAITING_MAX: usize = 1_024;
/// A batch that runs longer counts as slow. It may be waiting for another transaction on its keys, so the
/// next batch begins beside it.
const SLOW_BATCH_TIME: Duration = Duration::from_millis(500);
/// The most slow batches that a queue runs at once.
const SLOW_BATCHES_MAX: usize = 8;
/// How often a busy queue lets the connections run before a batch. More rounds would delay the batch, and
/// make it hardly larger.
const GATHER_ROUNDS_MAX: usize = 2;

struct QueuedJob {
    job: Job,
    /// The size of the job's commands.
    bytes: usize,
    queued_at: Instant,
    /// Returns the job to its connection.
    done: oneshot::Sender<Job>,
}

impl QueuedJob {
    /// Returns the job to its connection with `error` as its replies.
    fn fail(mut self, error: &Error) {
        self.job.fail(error);
        // The connection may have ended.
        drop(self.done.send(self.job));
    }
}

/// Jobs that run together, and the channels that return them to their connections.
struct Batch {
    jobs: Vec<Job>,
    senders: Vec<oneshot::Sender<Job>>,
}

impl Batch {
    fn with_capacity(count: usize) -> Self {
        Self { jobs: Vec::with_capacity(count), senders: Vec::with_capacity(count) }
    }

    fn push(&mut self, queued: QueuedJob) {
        self.jobs.push(queued.job);
        self.senders.push(queued.done);
    }

    /// Executes the jobs, and returns each to its connection.
    async fn run(mut self, context: Arc<Context>) {
        execute(&context, &mut self.jobs).await;
        for (done, job) in self.senders.into_iter().zip(self.jobs) {
            // The connection may have ended.
            drop(done.send(job));
        }
    }
}

/// The right to run the next batch.
struct Runner {
    /// Whether the last batch of the queue's task had several jobs. More jobs are then likely to arrive, so
    /// all jobs go through the channel.
    is_busy: bool,
    /// Fires when the running batch becomes slow. All batches share this timer, because a new timer would
    /// wake the runtime's driver for each batch.
    timer: Pin<Box<Sleep>>,
    /// Has one permit for each slow batch that may run.
    slow_batches: Arc<Semaphore>,
}

impl Runner {
    fn new() -> Self {
        Self {
            is_busy: false,
            timer: Box::pin(sleep(SLOW_BATCH_TIME)),
            slow_batches: Arc::new(Semaphore::new(SLOW_BATCHES_MAX)),
        }
    }

    /// Polls the batch `running`. Returns `None` when it is done. If it becomes slow first, this returns a
    /// permit as soon as one is free. The caller then has to finish the batch, and hold the permit meanwhile.
    async fn until_slow(&mut self, running: impl Future<Output = ()>) -> Option<OwnedSemaphorePermit> {
        self.timer.as_mut().reset(Instant::now() + SLOW_BATCH_TIME);
        let permit = async {
            self.timer.as_mut().await;
            Arc::clone(&self.slow_batches).acquire_owned().await
        };
        tokio::select! {
            biased;
            () = running => None,
            Ok(permit) = permit => Some(permit),
        }
    }
}

/// The queue for the writing jobs of one token and one namespace.
pub(super) struct Queue {
    waiting: mpsc::Sender<QueuedJob>,
    context: Arc<Context>,
    runner: Arc<Mutex<Runner>>,
}

impl Queue {
    /// Starts the task of a queue. The task ends when the queue is dropped.
    pub(super) fn start(context: Arc<Context>) -> Self {
        let (waiting, jobs) = mpsc::channel(WAITING_MAX);
        let runner = Arc::new(Mutex::new(Runner::new()));
        tokio::spawn(run_batches(jobs, Arc::clone(&context), Arc::clone(&runner)));
        Self { waiting, context, runner }
    }

    /// Runs a job of `bytes` bytes in a batch. The job moves through the channel, and is back in `job` at the
    /// end. If it gets lost on the way, `job` holds only an error reply for each of its steps.
    pub(super) async fn answer(&self, job: &mut Job, bytes: usize) {
        // A lone write runs in the task of its connection, which saves two wakeups.
        if let Some(runner) = self.idle_runner() {
            return Box::pin(self.run_in_connection(job, runner)).await;
        }
        let step_count = job.steps.len();
        let queued_at = Instant::now();
        // The slot is reserved apart from the send, because the future of `send` would hold several copies of
        // the job.
        let slot = match self.waiting.try_reserve() {
            Ok(slot) => Some(slot),
            Err(_) => Box::pin(self.waiting.reserve()).await.ok(),
        };
        let (done, answer) = oneshot::channel();
        if let Some(slot) = slot {
            slot.send(QueuedJob { job: std::mem::take(job), bytes, queued_at, done });
            if let Ok(answered) = answer.await {
                *job = answered;
                return;
            }
        }
        // The queue's task or the batch is gone, and may have committed the job before.
        let error = Error::new(ErrorKind::Other, "the node is shutting down").with_unknown_outcome(true);
        job.replies = vec![Reply::Error(text_of(&error)); step_count];
    }

    /// Takes the runner, unless another batch holds it or the queue is busy.
    fn idle_runner(&self) -> Option<MutexGuard<'_, Runner>> {
        let runner = self.runner.try_lock().ok()?;
        if runner.is_busy { None } else { Some(runner) }
    }

    /// Runs a job as a batch of its own. `runner` holds the next batch back, until this batch ends or becomes
    /// slow.
    async fn run_in_connection(&self, job: &mut Job, mut runner: MutexGuard<'_, Runner>) {
        let mut running = pin!(execute(&self.context, std::slice::from_mut(job)));
        if let Some(_permit) = runner.until_slow(&mut running).await {
            drop(runner);
            running.await;
        }
    }
}

/// The task of a queue: collects the waiting jobs into batches, and runs them.
async fn run_batches(mut jobs: mpsc::Receiver<QueuedJob>, context: Arc<Context>, runner: Arc<Mutex<Runner>>) {
    // The first job of the next batch. A job that did not fit into its batch waits here.
    let mut next = None;
    loop {
        if next.is_none() {
            next = jobs.recv().await;
        }
        let Some(first) = next.take() else { return };
        let mut runner = runner.lock().await;
        if first.queued_at.elapsed() > WAIT_MAX {
            let error = overloaded("the command has waited too long for earlier writes; nothing was written");
            first.fail(&error);
            continue;
        }
        if runner.is_busy {
            gather(&jobs).await;
        }
        let (batch, left_over) = fill_batch(first, &mut jobs, &context);
        next = left_over;
        runner.is_busy = batch.jobs.len() > 1;
        let mut running = Box::pin(batch.run(Arc::clone(&context)));
        if let Some(permit) = runner.until_slow(&mut running).await {
            // The batch is slow, and goes on in a task of its own.
            tokio::spawn(async move {
                running.await;
                drop(permit);
            });
        }
    }
}

/// Builds a batch from `first` and the jobs that wait in the channel. If a job does not fit, the batch ends
/// before it, and that job is returned too.
fn fill_batch(
    first: QueuedJob,
    jobs: &mut mpsc::Receiver<QueuedJob>,
    context: &Context,
) -> (Batch, Option<QueuedJob>) {
    let mut batch_bytes = first.bytes;
    let mut batch = Batch::with_capacity(1 + jobs.len());
    batch.push(first);
    while let Ok(queued) = jobs.try_recv() {
        batch_bytes += queued.bytes;
        if batch_bytes > BATCH_BYTES_MAX {
            return (batch, Some(queued));
        }
        // A token may have a limit on its rate of calls, and the whole commit counts as one call. A job that
        // reads nothing makes no other call, so it is counted here.
        if queued.job.is_blind()
            && let Err(error) = context.caller.may_call()
        {
            queued.fail(&error);
            continue;
        }
        batch.push(queued);
    }
    (batch, None)
}

/// Lets the connections send their replies, and queue the requests that have arrived. A commit costs as much
/// processor time as many requests, so larger batches are faster.
async fn gather<T>(jobs: &mpsc::Receiver<T>) {
    for _ in 0..GATHER_ROUNDS_MAX {
        let count_before = jobs.len();
        // During the first yield Tokio polls the sockets, but it resumes this task before the tasks of those
        // sockets. The second yield lets them run.
        tokio::task::yield_now().await;
        yield_to_ready_tasks().await;
        // A round that has brought no job ends the wait.
        if jobs.len() == count_before {
            return;
        }
    }
}

/// Moves this task to the end of its worker's queue.
async fn yield_to_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    /// A single yield would begin the batch before the connections have read their requests.
    #[cfg(unix)]
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn requests_that_have_arrived_join_the_batch() {
        use std::io::Write as _;

        use tokio::io::AsyncReadExt as _;

        const CLIENTS: usize = 8;
        let on_worker = tokio::spawn(async {
            let (waiting, jobs) = mpsc::channel(CLIENTS);
            // Each connection is a task that queues a job when a byte arrives on its socket.
            let mut clients = Vec::new();
            for _ in 0..CLIENTS {
                let (client, connection) = std::os::unix::net::UnixStream::pair().unwrap();
                connection.set_nonblocking(true).unwrap();
                let mut connection = tokio::net::UnixStream::from_std(connection).unwrap();
                let waiting = waiting.clone();
                tokio::spawn(async move { waiting.send(connection.read_u8().await).await });
                clients.push(client);
            }

            // The connections begin to wait for their sockets.
            gather(&jobs).await;
            assert_eq!(jobs.len(), 0);

            // All requests arrive, and one `gather` has to see them all.
            for client in &mut clients {
                client.write_all(b"x").unwrap();
            }
            gather(&jobs).await;
            jobs.len()
        });
        assert_eq!(on_worker.await.unwrap(), CLIENTS);
    }

    #[tokio::test]
    async fn a_batch_begins_although_jobs_keep_coming() {
        let (waiting, jobs) = mpsc::channel(WAITING_MAX);
        tokio::spawn(async move {
            while waiting.send(()).await.is_ok() {
                tokio::task::yield_now().await;
            }
        });
        gather(&jobs).await;
        // `gather` has returned long before the channel is full.
        assert!((1..WAITING_MAX).contains(&jobs.len()));
    }

    #[tokio::test]
    async fn each_batch_has_its_full_time_before_it_counts_as_slow() {
        let mut runner = Runner::new();
        // The second round shows that the shared timer is reset.
        for _ in 0..2 {
            let begun = Instant::now();
            assert!(runner.until_slow(pending()).await.is_some());
            assert!(begun.elapsed() >= SLOW_BATCH_TIME);
        }
    }
}
