//! Batches the commands of many connections into one transaction.
//!
//! Commands such as INCR would conflict with each other, and each write would take an entry of the Raft log. So
//! the connections with the same token and namespace share a queue, and all queued commands run in one
//! transaction.
//!
//! Invariants: the commands of a connection take effect in their order. A command that the store refuses fails
//! alone, or with its MULTI block. No command runs again after a commit with an unknown outcome. A job leaves its batch
//! before the commit if it is large, runs a slow script, lacks memory for its replies or meets a long lock, so that no
//! other job waits for it.

mod gets;
mod job;
mod puts;
mod queue;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pentad_keyspace::files::SIZE_REFUSAL;
use pentad_keyspace::{Consistency, Error, ErrorKind, Result};
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_server::Guest;
use pentad_server::accounts::{Account, off_workers};

pub(crate) use self::job::{Deferral, Job, Step, WatchedKey};
use self::queue::Queue;
use crate::commands::{Access, perform};
use crate::databases::{Attempt, Context, ScriptTime};
use crate::invocation::Invocation;
use crate::refusal::{Refusal, text_of};
use crate::reply::Reply;
use crate::scripts::{self, Interpreter};
use crate::server::Shared;

/// How long a job waits in the queue, or for a lock. Its client may have left long before.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);
/// The limit on the commands of a batch. A larger job runs alone.
pub(crate) const BATCH_BYTES_MAX: usize = 2 << 20;
/// The bytes of values that a batch reads and writes before its remaining commands move to the next batch.
const VALUE_BYTES_MAX: usize = 16 << 20;
/// The most bytes of values that one MULTI block or script reads and writes. Neither can be split across batches.
const BLOCK_BYTES_MAX: usize = 256 << 20;
/// How long the scripts of a job may run in a batch. The reads of a bucket need more time.
const SCRIPT_TIME_MAX: Duration = Duration::from_millis(50);
const BUCKET_SCRIPT_TIME_MAX: Duration = Duration::from_secs(1);

/// Runs the jobs of a token and a namespace.
pub(crate) struct Batcher {
    queue: Queue,
    context: Arc<Context>,
}

impl Batcher {
    /// Starts a queue. It ends with its last user.
    pub(crate) fn start(shared: &Arc<Shared>, caller: &Guest, namespace: &str) -> Self {
        let shared = Arc::clone(shared);
        let caller = caller.preparing_writes().waiting_for_locks();
        let selected = caller.keyspace_of(namespace);
        let context = Arc::new(Context {
            shared,
            caller,
            selected,
            has_namespace: namespace.is_empty().into(),
            has_conflicts: false.into(),
            interpreter: Interpreter::default(),
            slow_interpreter: Interpreter::default(),
        });
        Self { queue: Queue::start(Arc::clone(&context)), context }
    }

    /// Gives a job its replies, or defers it. Only a job that may write waits in the queue.
    pub(crate) async fn answer(&self, job: &mut Job) {
        let bytes = job.bytes();
        let is_large = bytes > BATCH_BYTES_MAX;
        let lists_keys = job.commands().any(|invocation| invocation.command.name == "keys");
        if is_large || lists_keys || job.runs_alone {
            job.runs_alone = true;
            return off_workers(|| is_large, self.execute_alone(job)).await;
        }
        if job.is_read_only() {
            return self.execute_alone(job).await;
        }
        self.queue.answer(job, bytes).await;
    }

    /// Runs a job outside the queue. The future is boxed, or each caller would copy it for queued jobs too.
    fn execute_alone(&self, job: &mut Job) -> impl Future<Output = ()> {
        Box::pin(execute(&self.context, std::slice::from_mut(job)))
    }
}

/// Gives each job its replies, all of them from one transaction if that is possible.
async fn execute(context: &Arc<Context>, jobs: &mut [Job]) {
    let Err(error) = execute_together(context, jobs).await else { return };
    if is_turned_away(&error.to_string()) && !error.is_outcome_unknown() {
        for job in undeferred(jobs) {
            job.defer(Deferral::Lock);
        }
        return;
    }
    // Alone, each write would wait for space again. Reads and deletes need none.
    if is_disk_full(&error) && !error.is_outcome_unknown() && refuse_growth(jobs, &error) {
        return Box::pin(execute(context, jobs)).await;
    }
    // Find the command that has caused the error: first run each job alone, and then each of its steps.
    match jobs {
        [_, _, ..] if may_concern_one(&error) => {
            for job in jobs {
                Box::pin(execute(context, std::slice::from_mut(job))).await;
            }
        }
        [job] if may_concern_one(&error) && job.steps.len() > 1 => {
            let steps = std::mem::take(&mut job.steps);
            let mut replies = Vec::new();
            for step in &steps {
                job.steps = vec![step.clone()];
                Box::pin(execute(context, std::slice::from_mut(job))).await;
                job.earlier_bytes += job.replies.iter().map(Reply::bytes).sum::<usize>();
                replies.append(&mut job.replies);
                if job.deferral.is_some() || job.earlier_bytes > VALUE_BYTES_MAX {
                    break;
                }
            }
            job.steps = steps;
            job.replies = replies;
        }
        _ => {
            for job in undeferred(jobs) {
                job.fail(&error);
            }
        }
    }
}

/// The jobs that have not left their batch.
fn undeferred(jobs: &mut [Job]) -> impl Iterator<Item = &mut Job> {
    jobs.iter_mut().filter(|job| job.deferral.is_none())
}

/// Fails the commands that may need disk space, and returns whether there were any.
fn refuse_growth(jobs: &mut [Job], error: &Error) -> bool {
    let mut has_refused = false;
    let steps = jobs.iter_mut().flat_map(|job| &mut job.steps);
    for Invocation { command, failure, .. } in steps.flat_map(Step::commands_mut) {
        let deletes = matches!(command.name, "del" | "unlink" | "getdel" | "flushdb" | "flushall");
        if command.writes() && !deletes && failure.is_none() {
            *failure = Some(text_of(error));
            has_refused = true;
        }
    }
    has_refused
}

/// Whether a single command may have caused an error that has written nothing.
fn may_concern_one(error: &Error) -> bool {
    let concerns_all =
        matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed) || is_disk_full(error);
    !concerns_all && !error.is_outcome_unknown()
}

/// Whether the disk is full. A size bound causes the same kind of error, but the bound refuses at once, and a smaller
/// write may still fit. Only the message tells the two apart, because the error may come from another node.
fn is_disk_full(error: &Error) -> bool {
    error.kind() == ErrorKind::DiskFull && !text_of(error).contains(SIZE_REFUSAL)
}

/// Runs all jobs at once: on the fast path for GET or for puts if the jobs fit it, and otherwise in a transaction.
async fn execute_together(context: &Arc<Context>, jobs: &mut [Job]) -> Result<()> {
    if let [job] = jobs
        && job.deferral.is_none()
        && gets::takes(context, job)
    {
        match gets::answer(context, job).await {
            // A transaction fails each command alone, and reads a database without a namespace as empty.
            Err(error) if may_concern_one(&error) => {}
            // A snapshot from the leader may have replaced the store.
            Err(error) if error.kind() == ErrorKind::Closed => {}
            answered => return answered,
        }
    }
    // Boxed, because each caller up to the connection would copy these large futures for every request.
    match Box::pin(puts::answer(context, jobs)).await {
        Ok(true) => Ok(()),
        // The namespace of the database was dropped, and a transaction creates it again.
        Err(error) if error.kind() != ErrorKind::KeyNotFound => Err(error),
        Ok(false) | Err(_) => Box::pin(transact(context, jobs)).await,
    }
}

/// Runs the jobs in one transaction, and repeats it until it commits or all jobs are deferred.
async fn transact(context: &Arc<Context>, jobs: &mut [Job]) -> Result<()> {
    let is_read_only = jobs.iter().all(Job::is_read_only);
    let consistency = if is_read_only {
        Consistency::Linearizable
    } else if jobs.iter().all(Job::is_blind) {
        Consistency::Eventual
    } else {
        context.caller.consistency_for_update()
    };
    let mut has_conflicts = false;
    'begin: loop {
        if jobs.iter().all(|job| job.deferral.is_some()) {
            return Ok(());
        }
        let mut attempt = Attempt::begin(context, consistency, is_read_only).await?;
        attempt.is_single = is_read_only && is_single_command(jobs);
        loop {
            for job in undeferred(jobs) {
                if !run(&mut attempt, job).await? {
                    continue 'begin;
                }
            }
            if attempt.commit().await? {
                if !is_read_only {
                    context.has_conflicts.store(has_conflicts, Ordering::Relaxed);
                }
                return Ok(());
            }
            has_conflicts = true;
        }
    }
}

/// Whether the jobs hold only one command, which is no script and depends on no watched key.
fn is_single_command(jobs: &[Job]) -> bool {
    let [job] = jobs else { return false };
    let [step] = &job.steps[..] else { return false };
    step.watched().is_empty() && matches!(step.commands(), [only] if only.command.access != Access::Script)
}

/// Runs the steps of a job. Returns false if the attempt has to be dropped: a command has failed halfway, or the job
/// is deferred.
async fn run(attempt: &mut Attempt, job: &mut Job) -> Result<bool> {
    let is_local = attempt.context.selected.capabilities().history;
    attempt.script_time = match (job.runs_alone, is_local) {
        (true, _) => ScriptTime::Full,
        (false, true) => ScriptTime::Left(SCRIPT_TIME_MAX),
        (false, false) => ScriptTime::Left(BUCKET_SCRIPT_TIME_MAX),
    };
    job.replies.clear();
    job.replies.reserve(job.steps.len());
    for (at, step) in job.steps.iter_mut().enumerate() {
        if attempt.bytes() > VALUE_BYTES_MAX && (at > 0 || !matches!(step, Step::Block(..))) {
            break;
        }
        if !run_step(attempt, step, &mut job.replies).await? {
            if attempt.script_time == ScriptTime::Exceeded {
                job.defer(Deferral::SlowScript);
            }
            return Ok(false);
        }
    }
    Ok(job.reserve_replies())
}

/// Runs one step, and adds its reply to `replies`. Returns false if the attempt has to be dropped.
async fn run_step(attempt: &mut Attempt, step: &mut Step, replies: &mut Vec<Reply>) -> Result<bool> {
    let failure = step.commands().iter().find_map(|invocation| invocation.failure.clone());
    let ready_reply =
        if let Step::Answered(reply) = step { Some(reply.clone()) } else { failure.map(Reply::Error) };
    if let Some(reply) = ready_reply {
        replies.push(reply);
        return Ok(true);
    }
    for WatchedKey { namespace, key, version, .. } in step.watched() {
        if !attempt.database(namespace).await?.has_version(key, *version).await? {
            replies.push(Reply::NullArray);
            return Ok(true);
        }
    }
    let first = replies.len();
    for invocation in step.commands_mut() {
        check_size(attempt)?;
        let outcome = match invocation.command.access {
            Access::Script => Box::pin(scripts::perform(invocation, attempt)).await,
            _ => perform(invocation, attempt).await,
        };
        let reply = match outcome {
            _ if attempt.script_time == ScriptTime::Exceeded => return Ok(false),
            Err(Refusal::Store(error)) if may_concern_one(&error) => {
                invocation.failure = Some(text_of(&error));
                return Ok(false);
            }
            Err(Refusal::Store(error)) => return Err(error),
            reply => reply.unwrap_or_else(Reply::from),
        };
        attempt.held_bytes += reply.bytes();
        replies.push(reply);
    }
    if let Step::Block(..) = step {
        let all = replies.split_off(first);
        replies.push(Reply::Array(all));
    }
    Ok(true)
}

pub(crate) fn block_bytes_max(account: &Account) -> usize {
    BLOCK_BYTES_MAX.min(account.call_bytes_max())
}

/// Ends a block or a script that holds too much memory.
pub(crate) fn check_size(attempt: &Attempt) -> Result<()> {
    let bytes_max = block_bytes_max(attempt.context.caller.account());
    if attempt.bytes() <= bytes_max {
        return Ok(());
    }
    let text = format!("a MULTI block or a script reads and writes more than {bytes_max} bytes");
    Err(Error::new(ErrorKind::LimitExceeded, text))
}
