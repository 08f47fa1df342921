//! Batches the commands of many connections into one transaction.
//!
//! Read-modify-write commands such as INCR would conflict with each other, and each would wait for its own
//! sync. So the connections with the same token and namespace share a queue, and all queued commands run in
//! one transaction. Invariant: the commands of a connection take effect in their order.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::{Consistency, Error, ErrorKind, Keyspace, Result, Transaction};
use tokio::sync::{mpsc, oneshot};

use crate::commands::{Access, Command, perform, set_depends};
use crate::refusal::{Refusal, text_of};
use crate::reply::Reply;

/// The capacity of the job queue; further connections wait.
const WAITING_MAX: usize = 1_024;
/// The limits on words and bytes of a batch with more than one job.
const BATCH_WORDS_MAX: usize = 10_000;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The bytes of values that a batch reads and writes before its remaining commands move to the next batch.
const VALUE_BYTES_MAX: u64 = 16 << 20;
/// The same limit for one MULTI block, which cannot be split.
const BLOCK_BYTES_MAX: u64 = 256 << 20;

/// A command and its arguments.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub(crate) command: &'static Command,
    pub(crate) arguments: Vec<Bytes>,
}

impl Invocation {
    /// Whether the command writes depending on the current state.
    pub(crate) fn is_update(&self) -> bool {
        self.command.access == Access::Updates && (self.command.name != "set" || set_depends(&self.arguments))
    }
}

/// A key of WATCH, with the commit that had written it; `None` if it did not exist.
pub(crate) type Watched = (Bytes, Option<u64>);

/// Commands of one connection.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    /// Each has a reply of its own, and fails alone. There may be fewer replies than commands; the other
    /// commands were not executed.
    Each(Vec<Invocation>),
    /// A MULTI block: one reply, and no other command in between.
    Block { watched: Vec<Watched>, commands: Vec<Invocation> },
}

impl Job {
    fn commands(&self) -> &[Invocation] {
        match self {
            Self::Each(commands) | Self::Block { commands, .. } => commands,
        }
    }

    /// Whether the job reads nothing.
    fn is_blind(&self) -> bool {
        let is_blind =
            |invocation: &Invocation| invocation.command.access != Access::Reads && !invocation.is_update();
        matches!(self, Self::Each(commands) if commands.iter().all(is_blind))
    }

    fn replies(&self) -> usize {
        if let Self::Each(commands) = self { commands.len() } else { 1 }
    }

    /// The replies if the whole job fails.
    pub(crate) fn failed(&self, error: &Error) -> Vec<Reply> {
        vec![Reply::Error(text_of(error)); self.replies()]
    }

    fn words(&self) -> usize {
        self.commands().iter().map(|invocation| invocation.arguments.len()).sum()
    }

    fn bytes(&self) -> usize {
        self.commands().iter().flat_map(|invocation| &invocation.arguments).map(Bytes::len).sum()
    }
}

struct Waiting {
    job: Job,
    done: oneshot::Sender<Vec<Reply>>,
}

/// The queue of a token and a namespace.
#[derive(Debug)]
pub(crate) struct Batcher {
    waiting: mpsc::Sender<Waiting>,
    keyspace: Arc<dyn Keyspace>,
}

impl Batcher {
    /// A queue for commands on `keyspace`. It ends with its last user.
    pub(crate) fn start(keyspace: Arc<dyn Keyspace>) -> Self {
        let (waiting, jobs) = mpsc::channel(WAITING_MAX);
        tokio::spawn(work(jobs, Arc::clone(&keyspace)));
        Self { waiting, keyspace }
    }

    /// Queues a job that may depend on the current state, and returns its replies.
    pub(crate) async fn queue(&self, job: Job) -> Vec<Reply> {
        let replies = job.replies();
        let (done, answer) = oneshot::channel();
        if self.waiting.send(Waiting { job, done }).await.is_ok()
            && let Ok(answer) = answer.await
        {
            return answer;
        }
        let error = Error::new(ErrorKind::Other, "the node is shutting down").with_unknown_outcome(true);
        vec![Reply::Error(text_of(&error)); replies]
    }

    /// Runs a job at once, and returns its replies. The job only reads, or writes unconditionally.
    pub(crate) async fn answer(&self, job: Job) -> Vec<Reply> {
        execute_batch(&self.keyspace, std::slice::from_ref(&job)).await.pop().unwrap_or_default()
    }
}

async fn work(mut jobs: mpsc::Receiver<Waiting>, keyspace: Arc<dyn Keyspace>) {
    let mut next = None;
    loop {
        let first = match next.take() {
            Some(first) => first,
            None => match jobs.recv().await {
                Some(first) => first,
                None => return,
            },
        };
        let Waiting { job, done } = first;
        let (mut words, mut bytes) = (job.words(), job.bytes());
        let (mut batch, mut waiting) = (vec![job], vec![done]);
        while words < BATCH_WORDS_MAX && bytes < BATCH_BYTES_MAX {
            let Ok(more) = jobs.try_recv() else { break };
            (words, bytes) = (words + more.job.words(), bytes + more.job.bytes());
            if words > BATCH_WORDS_MAX || bytes > BATCH_BYTES_MAX {
                next = Some(more);
                break;
            }
            batch.push(more.job);
            waiting.push(more.done);
        }
        for (done, replies) in waiting.into_iter().zip(execute_batch(&keyspace, &batch).await) {
            // The connection may have ended.
            drop(done.send(replies));
        }
    }
}

/// The replies to each of the jobs, all of them in one transaction if that is possible.
async fn execute_batch(keyspace: &Arc<dyn Keyspace>, jobs: &[Job]) -> Vec<Vec<Reply>> {
    match together(keyspace, jobs).await {
        Ok(replies) => replies,
        // One job may have caused the failure, for example with a key that is too long.
        Err(error) if jobs.len() > 1 && !error.is_outcome_unknown() => {
            let mut replies = Vec::with_capacity(jobs.len());
            for job in jobs {
                let alone = together(keyspace, std::slice::from_ref(job)).await;
                replies.extend(alone.unwrap_or_else(|error| vec![job.failed(&error)]));
            }
            replies
        }
        Err(error) => jobs.iter().map(|job| job.failed(&error)).collect(),
    }
}

async fn together(keyspace: &Arc<dyn Keyspace>, jobs: &[Job]) -> Result<Vec<Vec<Reply>>> {
    let consistency =
        if jobs.iter().all(Job::is_blind) { Consistency::Eventual } else { Consistency::Linearizable };
    let mut keys = Transaction::begin_with(Arc::clone(keyspace), consistency).await?;
    loop {
        let (mut replies, mut reply_bytes) = (Vec::with_capacity(jobs.len()), 0);
        for job in jobs {
            replies.push(run(&mut keys, job, &mut reply_bytes).await?);
        }
        match keys.commit().await {
            Err(error) if error.kind() == ErrorKind::Conflict => keys = keys.again().await?,
            committed => return committed.map(|_| replies),
        }
    }
}

async fn run(keys: &mut Transaction, job: &Job, reply_bytes: &mut u64) -> Result<Vec<Reply>> {
    let is_block = matches!(job, Job::Block { .. });
    if let Job::Block { watched, .. } = job {
        for (key, version) in watched {
            // An entry without stored metadata was written by an earlier command of this batch.
            let found = keys.info(key).await?.map(|entry| entry.stored.map(|info| info.sequence));
            if found != version.map(Some) {
                return Ok(vec![Reply::NullArray]);
            }
        }
    }
    let mut replies = Vec::with_capacity(job.commands().len());
    for Invocation { command, arguments } in job.commands() {
        let bytes = *reply_bytes + keys.written_bytes();
        if !is_block && bytes > VALUE_BYTES_MAX {
            break;
        }
        if bytes > BLOCK_BYTES_MAX {
            let text = format!("a MULTI block reads and writes more than {BLOCK_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        // The commit depends on the plain reads of a block too.
        for key in command.keys_in(arguments).filter(|_| is_block && command.access == Access::Reads) {
            keys.info(key).await?;
        }
        let reply = match perform(command, arguments, keys).await {
            Err(Refusal::Store(error)) => return Err(error),
            reply => reply.unwrap_or_else(Reply::from),
        };
        *reply_bytes += reply.value_bytes();
        replies.push(reply);
    }
    Ok(if is_block { vec![Reply::Array(replies)] } else { replies })
}
