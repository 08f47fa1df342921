//! Batches the commands of many connections into one transaction.
//!
//! Commands such as INCR would conflict with each other, and each write would take an entry of the Raft log.
//! So the connections with the same token and namespace share a [`Batcher`].
//!
//! A connection hands its pipelined commands over as a *job*. Each *step* of the job is a command or a MULTI
//! block, and gets one reply. A *batch* is the jobs that run together.
//!
//! 1. [`Batcher::answer`] puts a job that may write into a queue, which forms the batches. A job is a batch
//!    of its own if it only reads, is larger than a batch, has KEYS, or was deferred for a slow script.
//! 2. `execute_together` runs a batch on a fast path if it has only GETs or only simple puts, and otherwise
//!    in a transaction. After a conflict, the transaction runs all commands again.
//! 3. If the batch fails, `execute` runs smaller and smaller parts of it, to find the command at fault.
//!
//! A job may come back *deferred*: it has left its batch before the commit, and its connection submits it
//! again later. That happens if the job runs a slow script, lacks memory for its replies or meets a long
//! lock, so that no other job waits for it. A job may also come back with replies for only its first steps,
//! or for none, because its batch was full. The connection then submits the remaining steps.
//!
//! An `Attempt` cannot undo a single command. So commands run again in three cases, and each run replaces
//! their replies:
//!
//! | cause | where | what runs again |
//! | --- | --- | --- |
//! | the commit meets a conflict | `transact` | all jobs, on a newer view |
//! | the store fails a command, or a job is deferred | `transact` | all but that step or job |
//! | the whole batch fails, and has written nothing | `execute` | each job alone, then each step alone |
//!
//! Invariants: the commands of a connection take effect in their order. A command that the store refuses
//! fails alone, or with its MULTI block. No command runs again after a commit with an unknown outcome.

mod gets;
mod job;
mod puts;
mod queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pentad_keyspace::files::SIZE_REFUSAL;
use pentad_keyspace::{Consistency, Error, ErrorKind, Result};
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_server::Guest;
use pentad_server::accounts::{Account, off_workers};

pub(crate) use self::job::{Deferral, Job, Step, WatchedKey};
use self::queue::Queue;
use crate::commands::{Access, perform};
use crate::databases::{Attempt, Context, Mode, ScriptTime};
use crate::invocation::Invocation;
use crate::refusal::{Refusal, text_of};
use crate::reply::Reply;
use crate::scripts::{self, Interpreter};
use crate::server::Shared;

/// The longest wait of a job in the queue, or for a lock. A longer wait is useless, because its client may
/// have left.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);
/// The most bytes of commands in a batch. A larger job runs alone.
pub(crate) const BATCH_BYTES_MAX: usize = 2 << 20;
/// The bytes of values that a batch reads and writes before its remaining commands move to the next batch.
const VALUE_BYTES_MAX: usize = 16 << 20;
/// The most bytes of values that one MULTI block or script reads and writes. Neither can be split across
/// batches.
const BLOCK_BYTES_MAX: usize = 256 << 20;
/// How long the scripts of a job may run in a batch, before the job is deferred to run alone.
const SCRIPT_TIME_MAX: Duration = Duration::from_millis(50);
/// The time for the scripts of a job if the store is in a bucket, where reads are slow.
const BUCKET_SCRIPT_TIME_MAX: Duration = Duration::from_secs(1);

/// Runs the jobs of a token and a namespace.
pub(crate) struct Batcher {
    queue: Queue,
    context: Arc<Context>,
}

impl Batcher {
    /// Starts the queue for the token of `caller` and for `namespace`. The queue's task ends when the batcher
    /// is dropped.
    pub(crate) fn start(shared: &Arc<Shared>, caller: &Guest, namespace: &str) -> Self {
        let shared = Arc::clone(shared);
        // The commands may look up the metadata of the keys that they write. A long lock fails a commit at
        // once, because the connection does the waiting.
        let caller = caller.preparing_writes().waiting_for_locks();
        let selected = caller.keyspace_of(namespace);
        let context = Arc::new(Context {
            shared,
            caller,
            selected,
            has_namespace: AtomicBool::new(namespace.is_empty()),
            has_conflicts: AtomicBool::new(false),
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
            // A large job keeps this thread busy, so another thread takes over the other tasks of the worker.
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
    let has_written_nothing = !error.is_outcome_unknown();

    // An exclusive transaction has locked the namespace, and the store has *turned the commit away* instead
    // of letting it wait. Each connection waits for the end of the lock itself.
    if is_turned_away(&error.to_string()) && has_written_nothing {
        for job in undeferred(jobs) {
            job.defer(Deferral::Lock);
        }
        return;
    }

    // On a full disk, each write that ran alone would wait for space again. So all such writes fail at once,
    // and the batch runs again for its reads and deletes, which need no space.
    if is_disk_full(&error) && has_written_nothing {
        let has_refused = refuse_growth(jobs, &error);
        if has_refused {
            return Box::pin(execute(context, jobs)).await;
        }
    }

    // Find the command that has caused the error: first run each job alone, and then each of its steps.
    match jobs {
        [_, _, ..] if may_stem_from_one_command(&error) => {
            for job in jobs {
                Box::pin(execute(context, std::slice::from_mut(job))).await;
            }
        }
        [job] if may_stem_from_one_command(&error) && job.steps.len() > 1 => {
            execute_step_by_step(context, job).await
        }
        _ => {
            for job in undeferred(jobs) {
                job.fail(&error);
            }
        }
    }
}

/// Runs each step of `job` as a batch of its own. Stops early if the job is deferred, or its replies get too
/// large.
async fn execute_step_by_step(context: &Arc<Context>, job: &mut Job) {
    // The job holds one step at a time, and gets all steps and replies back at the end.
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

/// The jobs that have not left their batch.
fn undeferred(jobs: &mut [Job]) -> impl Iterator<Item = &mut Job> {
    jobs.iter_mut().filter(|job| job.deferral.is_none())
}

/// Marks the commands that may need disk space as failed, so that the next run skips them. Returns whether it
/// has marked any.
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

/// Whether a single command may have caused `error`, and nothing was written. The other commands can then run
/// again without that command.
fn may_stem_from_one_command(error: &Error) -> bool {
    let concerns_all =
        matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Closed) || is_disk_full(error);
    !concerns_all && !error.is_outcome_unknown()
}

/// Whether the disk is full. A configured limit on the size of the store causes the same kind of error. But
/// that limit refuses at once, and a smaller write may still fit. Only the message tells the two apart,
/// because the error may come from another node.
fn is_disk_full(error: &Error) -> bool {
    error.kind() == ErrorKind::DiskFull && !text_of(error).contains(SIZE_REFUSAL)
}

/// Runs all jobs at once: on the fast path for GET or for puts if the jobs fit it, and otherwise in a
/// transaction.
async fn execute_together(context: &Arc<Context>, jobs: &mut [Job]) -> Result<()> {
    // `gets::takes` is true for a job of plain GET commands.
    if let [job] = jobs
        && job.deferral.is_none()
        && gets::takes(context, job)
    {
        // The two empty arms below fall through, so that the job runs in a transaction.
        match gets::answer(context, job).await {
            // A transaction fails each command alone, and reads a database without a namespace as empty.
            Err(error) if may_stem_from_one_command(&error) => {}
            // A snapshot from the leader may have closed and replaced the store, so the job gets another try.
            Err(error) if error.kind() == ErrorKind::Closed => {}
            answered => return answered,
        }
    }
    // Boxed, because each caller up to the connection would copy these large futures for every request.
    match Box::pin(puts::answer(context, jobs)).await {
        Ok(puts::FastPath::Answered) => Ok(()),
        Err(error) if error.kind() != ErrorKind::KeyNotFound => Err(error),
        // `KeyNotFound` means that the namespace of the database was dropped. A transaction creates it again.
        Ok(puts::FastPath::NeedsTransaction) | Err(_) => Box::pin(transact(context, jobs)).await,
    }
}

/// Runs the jobs in one transaction, and repeats it until it commits or all jobs are deferred.
async fn transact(context: &Arc<Context>, jobs: &mut [Job]) -> Result<()> {
    let is_read_only = jobs.iter().all(Job::is_read_only);
    let consistency = if is_read_only {
        Consistency::Linearizable
    } else if jobs.iter().all(Job::is_blind) {
        // These jobs read nothing, so a stale view does no harm.
        Consistency::Eventual
    } else {
        context.caller.consistency_for_update()
    };
    let mut has_conflicts = false;
    // The outer loop drops an attempt with its buffered writes, and begins a new one. The inner loop repeats
    // the commands after a conflict, for which `commit` has moved the attempt to a newer view.
    'new_attempt: loop {
        if jobs.iter().all(|job| job.deferral.is_some()) {
            return Ok(());
        }
        let mode = if is_read_only { Mode::ReadOnly } else { Mode::ReadWrite };
        let mut attempt = Attempt::begin(context, consistency, mode).await?;
        attempt.is_single = is_read_only && is_single_command(jobs);
        loop {
            for job in undeferred(jobs) {
                if run_job(&mut attempt, job).await? == Progress::DropAttempt {
                    continue 'new_attempt;
                }
            }
            let is_committed = attempt.commit().await?;
            if is_committed {
                if !is_read_only {
                    // After a conflict, the next increments skip their fast path, because only a transaction
                    // queues for contended keys. A commit without a conflict allows the fast path again.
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

/// The state of an attempt after a job or a step has run in it.
#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Continue,
    /// The attempt may hold writes that must not be committed: a command has failed halfway, or the job is
    /// deferred.
    DropAttempt,
}

/// Runs the steps of a job in `attempt`, and replaces the job's replies.
async fn run_job(attempt: &mut Attempt, job: &mut Job) -> Result<Progress> {
    // Only a store in a bucket cannot read older commits, so that capability identifies it.
    let is_bucket = !attempt.context.selected.capabilities().history;
    attempt.script_time = if job.runs_alone {
        ScriptTime::Full
    } else if is_bucket {
        ScriptTime::Left(BUCKET_SCRIPT_TIME_MAX)
    } else {
        ScriptTime::Left(SCRIPT_TIME_MAX)
    };
    job.replies.clear();
    job.replies.reserve(job.steps.len());
    for (index, step) in job.steps.iter_mut().enumerate() {
        // A full attempt leaves the remaining steps for a later batch, except for a block that begins a job.
        let is_leading_block = index == 0 && matches!(step, Step::Block(..));
        if attempt.bytes() > VALUE_BYTES_MAX && !is_leading_block {
            break;
        }
        if run_step(attempt, step, &mut job.replies).await? == Progress::DropAttempt {
            if attempt.script_time == ScriptTime::Exceeded {
                job.defer(Deferral::SlowScript);
            }
            return Ok(Progress::DropAttempt);
        }
    }
    // Without memory for its replies, the job is deferred.
    let has_memory = job.reserve_replies();
    Ok(if has_memory { Progress::Continue } else { Progress::DropAttempt })
}

async fn run_step(attempt: &mut Attempt, step: &mut Step, replies: &mut Vec<Reply>) -> Result<Progress> {
    if let Some(reply) = reply_without_running(step) {
        replies.push(reply);
        return Ok(Progress::Continue);
    }
    // If a watched key has changed, EXEC runs nothing and replies with a null array.
    for WatchedKey { namespace, key, version, .. } in step.watched() {
        let is_unchanged = attempt.database(namespace).await?.has_version(key, *version).await?;
        if !is_unchanged {
            replies.push(Reply::NullArray);
            return Ok(Progress::Continue);
        }
    }

    let first_reply_index = replies.len();
    for invocation in step.commands_mut() {
        check_size(attempt)?;
        let outcome = match invocation.command.access {
            Access::Script => Box::pin(scripts::perform(invocation, attempt)).await,
            _ => perform(invocation, attempt).await,
        };
        if attempt.script_time == ScriptTime::Exceeded {
            return Ok(Progress::DropAttempt);
        }
        let reply = match outcome {
            // The next attempt skips this step, and replies with the failure.
            Err(Refusal::Store(error)) if may_stem_from_one_command(&error) => {
                invocation.failure = Some(text_of(&error));
                return Ok(Progress::DropAttempt);
            }
            Err(Refusal::Store(error)) => return Err(error),
            // Any other refusal, such as a syntax error, is an ordinary error reply.
            reply => reply.unwrap_or_else(Reply::from),
        };
        attempt.held_bytes += reply.bytes();
        replies.push(reply);
    }
    // The replies of a block's commands become one array.
    if let Step::Block(..) = step {
        let block_replies = replies.split_off(first_reply_index);
        replies.push(Reply::Array(block_replies));
    }
    Ok(Progress::Continue)
}

/// The reply of a step that is answered already, or that has a command which failed in an earlier attempt.
fn reply_without_running(step: &Step) -> Option<Reply> {
    if let Step::Answered(reply) = step {
        return Some(reply.clone());
    }
    let failure = step.commands().iter().find_map(|invocation| invocation.failure.clone())?;
    Some(Reply::Error(failure))
}

/// The most bytes that a MULTI block or a script may hold: a fixed limit, or the server's memory budget for
/// calls if that is smaller.
pub(crate) fn block_bytes_max(account: &Account) -> usize {
    BLOCK_BYTES_MAX.min(account.call_bytes_max())
}

/// Fails if the attempt holds more memory than a block or a script may use.
pub(crate) fn check_size(attempt: &Attempt) -> Result<()> {
    let bytes_max = block_bytes_max(attempt.context.caller.account());
    if attempt.bytes() <= bytes_max {
        return Ok(());
    }
    let text = format!("a MULTI block or a script reads and writes more than {bytes_max} bytes");
    Err(Error::new(ErrorKind::LimitExceeded, text))
}
