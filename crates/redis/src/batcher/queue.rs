//! [`Queue`]: decides which jobs share a batch, and when it begins.
//!
//! Invariants: batches begin in the order of their jobs. One batch runs at a time, unless it is slow. No job waits for
//! a request that has not arrived yet.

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
/// A batch that runs longer counts as slow. It may be waiting for a turn, so the next batch begins beside it.
const EXCLUSIVE_TIME_MAX: Duration = Duration::from_millis(500);
/// The most slow batches that a queue runs at once.
const SLOW_BATCHES_MAX: usize = 8;
/// How often a busy queue polls the connections before a batch. More rounds delay it, and make it hardly larger.
const GATHER_ROUNDS_MAX: usize = 2;

/// A job in the queue.
struct QueuedJob {
    job: Job,
    bytes: usize,
    queued_at: Instant,
    done: oneshot::Sender<Job>,
}

impl QueuedJob {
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

    fn push(&mut self, waiting: QueuedJob) {
        self.jobs.push(waiting.job);
        self.senders.push(waiting.done);
    }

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
    /// Whether the last batch had several jobs.
    is_busy: bool,
    /// All batches share this timer. A new one would wake the runtime's driver for each batch.
    timer: Pin<Box<Sleep>>,
    slow_batches: Arc<Semaphore>,
}

impl Runner {
    fn new() -> Self {
        Self {
            is_busy: false,
            timer: Box::pin(sleep(EXCLUSIVE_TIME_MAX)),
            slow_batches: Arc::new(Semaphore::new(SLOW_BATCHES_MAX)),
        }
    }

    /// Runs a batch. Returns a permit if the batch is not done, and should go on beside the next one.
    async fn until_slow(&mut self, running: impl Future<Output = ()>) -> Option<OwnedSemaphorePermit> {
        self.timer.as_mut().reset(Instant::now() + EXCLUSIVE_TIME_MAX);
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

/// The jobs of a token and a namespace that may write.
pub(super) struct Queue {
    waiting: mpsc::Sender<QueuedJob>,
    context: Arc<Context>,
    runner: Arc<Mutex<Runner>>,
}

impl Queue {
    /// Starts the task of a queue. It ends with the queue.
    pub(super) fn start(context: Arc<Context>) -> Self {
        let (waiting, jobs) = mpsc::channel(WAITING_MAX);
        let runner = Arc::new(Mutex::new(Runner::new()));
        tokio::spawn(work(jobs, Arc::clone(&context), Arc::clone(&runner)));
        Self { waiting, context, runner }
    }

    /// Runs a job of `bytes` bytes in a batch.
    pub(super) async fn answer(&self, job: &mut Job, bytes: usize) {
        // A lone write runs in the task of its connection, which saves two wakeups.
        if let Some(runner) = self.runner.try_lock().ok().filter(|runner| !runner.is_busy) {
            return Box::pin(self.write_alone(job, runner)).await;
        }
        let count = job.steps.len();
        let queued_at = Instant::now();
        // The future of `send` would hold several copies of the job.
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
        let error = Error::new(ErrorKind::Other, "the node is shutting down").with_unknown_outcome(true);
        job.replies = vec![Reply::Error(text_of(&error)); count];
    }

    /// Runs a job as a batch. `runner` holds the next batch back, unless this one is slow.
    async fn write_alone(&self, job: &mut Job, mut runner: MutexGuard<'_, Runner>) {
        let mut running = pin!(execute(&self.context, std::slice::from_mut(job)));
        if let Some(_permit) = runner.until_slow(&mut running).await {
            drop(runner);
            running.await;
        }
    }
}

/// The task of a queue: collects the waiting jobs into batches, and runs them.
async fn work(mut jobs: mpsc::Receiver<QueuedJob>, context: Arc<Context>, runner: Arc<Mutex<Runner>>) {
    // The first job of the next batch. A job that did not fit into its batch waits here.
    let mut next = None;
    loop {
        if next.is_none() {
            next = jobs.recv().await;
        }
        let Some(first) = next.take() else { return };
        let mut runner = runner.lock().await;
        if first.queued_at.elapsed() > WAIT_MAX {
            first
                .fail(&overloaded("the command has waited too long for earlier writes; nothing was written"));
            continue;
        }
        if runner.is_busy {
            gather(&jobs).await;
        }
        let mut bytes = first.bytes;
        let mut batch = Batch::with_capacity(1 + jobs.len());
        batch.push(first);
        while let Ok(waiting) = jobs.try_recv() {
            bytes += waiting.bytes;
            if bytes > BATCH_BYTES_MAX {
                next = Some(waiting);
                break;
            }
            // The commit counts against the rate of the token only once, and this job makes no other call.
            if waiting.job.is_blind()
                && let Err(error) = context.caller.may_call()
            {
                waiting.fail(&error);
                continue;
            }
            batch.push(waiting);
        }
        runner.is_busy = batch.jobs.len() > 1;
        let mut running = Box::pin(batch.run(Arc::clone(&context)));
        if let Some(permit) = runner.until_slow(&mut running).await {
            tokio::spawn(async move {
                running.await;
                drop(permit);
            });
        }
    }
}

/// Lets the connections send their replies, and queue the requests that have arrived. A commit costs as much processor
/// time as many requests, so larger batches are faster.
async fn gather<T>(jobs: &mpsc::Receiver<T>) {
    for _ in 0..GATHER_ROUNDS_MAX {
        let count_before = jobs.len();
        // Tokio polls the sockets before it resumes this task, but resumes it before the tasks of those sockets.
        tokio::task::yield_now().await;
        yield_to_ready_tasks().await;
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

    /// Regression: after a single yield the batch began before the connections had read their requests.
    #[cfg(unix)]
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn requests_that_have_arrived_join_the_batch() {
        use std::io::Write as _;

        use tokio::io::AsyncReadExt as _;

        const CLIENTS: usize = 8;
        let on_worker = tokio::spawn(async {
            let (waiting, jobs) = mpsc::channel(CLIENTS);
            let mut clients = Vec::new();
            for _ in 0..CLIENTS {
                let (client, connection) = std::os::unix::net::UnixStream::pair().unwrap();
                connection.set_nonblocking(true).unwrap();
                let mut connection = tokio::net::UnixStream::from_std(connection).unwrap();
                let waiting = waiting.clone();
                tokio::spawn(async move { waiting.send(connection.read_u8().await).await });
                clients.push(client);
            }
            gather(&jobs).await;
            assert_eq!(jobs.len(), 0);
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
        assert!((1..WAITING_MAX).contains(&jobs.len()));
    }

    #[tokio::test]
    async fn each_batch_has_its_full_time_before_it_counts_as_slow() {
        let mut runner = Runner::new();
        for _ in 0..2 {
            let begun = Instant::now();
            assert!(runner.until_slow(pending()).await.is_some());
            assert!(begun.elapsed() >= EXCLUSIVE_TIME_MAX);
        }
    }
}
