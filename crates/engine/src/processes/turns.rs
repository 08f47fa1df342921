//! How the writes and transactions of a member wait for turns.
//!
//! All commits of a member share one connection, so no commit may wait there. A write takes these steps:
//!
//! 1. The member sends the batch. If a turn holds it back, the leader *returns* it without a result.
//! 2. The member opens another connection, and waits there in the leader's queue for the keys of the batch.
//! 3. It sends the batch again. The other connection stays open meanwhile, which keeps later turns waiting.
//!
//! Beyond 64 waiting writes, those to the same namespaces share one thread and one connection. The jobs of
//! `commit_all` must keep their order, so they take step 2 before they are sent, and wait together.
//!
//! An *impatient* write does not wait for a long lock: the leader *turns it away*, and the write fails.
//!
//! A transaction first waits behind the other transactions of its process. It then asks the leader for its
//! turn, on a connection of its own. Beyond 128 turns, a member's optimistic transactions get none.
//!
//! Invariant: no wait uses the connection of the commits, so the other commits of the process go on. A turn
//! ends with its own connection, also if the process is killed.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, PoisonError, Weak};
use std::task::{Poll, Waker};
use std::thread::Builder;
use std::time::Duration;

use pentad_core::turns::{Claim, KeySet, Ticket, turn_of_thread};

use super::member::{Member, RequestKind, lock};
use super::request::{self, Connection, JOBS_MAX, Purpose};
use crate::env::lock::{Condvar, Mutex};
use crate::error::{Error, Result};
use crate::write::batch::Batch;
use crate::write::executor::Executor;
use crate::write::future::CommitFuture;
use crate::write::job::{Job, JobResult};
use crate::write::turns::{turned_away, written_keys};

/// The most connections for ordinary turns. Further transactions get no turn.
const TURNS_MAX: usize = 128;
/// The most writes that wait alone. Further writes wait in groups, for their whole namespaces.
const SINGLE_WRITES_MAX: usize = 64;
/// The most bytes of jobs in a request of [`Member::commit_all`], because the leader keeps a whole request in
/// memory.
const REQUEST_BYTES_MAX: u64 = 8 << 20;

/// The turns and the waiting writes of a member.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// Counts the connections for ordinary turns: each of them holds a clone.
    turns: Arc<()>,
    /// Counts the writes that wait alone: each of them holds a clone.
    single_writes: Arc<()>,
    /// The writes that wait in groups. Each group has one thread and one connection.
    groups: Mutex<BTreeMap<Group, Vec<Waiter>>>,
}

/// Clones `counter`, unless `limit` clones exist already. The clone counts until it is dropped.
fn count_one_more(counter: &Arc<()>, limit: usize) -> Option<Arc<()>> {
    let clone = Arc::clone(counter);
    // The strong count includes `counter` itself.
    let clones = Arc::strong_count(&clone) - 1;
    (clones <= limit).then_some(clone)
}

/// The properties that the writes of one group have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    namespaces: Vec<String>,
    /// Whether a long exclusive transaction fails the writes, instead of holding them back.
    is_impatient: bool,
}

/// A write that the leader has returned. Its caller owns it, so a dropped future frees the batch.
#[derive(Debug)]
struct ReturnedWrite {
    /// `None` while the batch is being sent again, and after that has given a result.
    batch: Mutex<Option<Batch>>,
    answer: Answer<JobResult>,
}

/// The waiting thread's reference to a returned write. It is dead if the caller has given up.
type Waiter = Weak<ReturnedWrite>;

/// The thread on which a returned write waits, if it waits alone.
#[derive(Clone, Copy)]
enum WaitOn {
    ThisThread,
    NewThread,
}

/// A result that one thread sets once. Another thread waits for it, or a future awaits it.
#[derive(Debug)]
struct Answer<T> {
    slot: Mutex<Slot<T>>,
    is_set: Condvar,
}

#[derive(Debug)]
struct Slot<T> {
    value: Option<T>,
    /// The waker of the future that last found no value.
    waker: Waker,
}

impl<T> Answer<T> {
    fn new() -> Self {
        Self { slot: Mutex::new(Slot { value: None, waker: Waker::noop().clone() }), is_set: Condvar::new() }
    }

    fn set(&self, value: T) {
        let filled = Slot { value: Some(value), waker: Waker::noop().clone() };
        let Slot { waker, .. } = std::mem::replace(&mut *lock(&self.slot), filled);
        self.is_set.notify_all();
        waker.wake();
    }

    async fn get(&self) -> T {
        poll_fn(|context| {
            let mut slot = lock(&self.slot);
            slot.waker = context.waker().clone();
            slot.value.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn wait(&self) -> T {
        let mut slot = lock(&self.slot);
        loop {
            if let Some(value) = slot.value.take() {
                return value;
            }
            slot = self.is_set.wait(slot).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// A granted turn.
pub(crate) struct Turn {
    /// The id by which the commit of the transaction names its turn.
    pub(crate) id: u64,
    /// Dropping the guard leaves the queue.
    pub(crate) guard: Box<dyn Any + Send + Sync>,
}

impl Turn {
    /// Wraps a ticket from a queue in this process.
    pub(crate) fn of(ticket: Ticket) -> Self {
        Self { id: ticket.id(), guard: Box::new(ticket) }
    }
}

/// The leader's reply at the end of a wait in its queue.
struct ClaimReply {
    /// The id of the granted ticket. `None` if the leader refused the claim.
    ticket_id: Option<u64>,
    /// The ticket lasts until this connection is dropped.
    connection: Option<Connection>,
}

/// The claim of a write to `keys`. Only a turn has a length, or can be a lock.
fn write_claim(keys: KeySet) -> Claim {
    Claim::new(keys, Duration::ZERO)
}

/// Lets the leader return `job`. Call the resulting function after the job has run: it gives the batch if the
/// leader returned it. The result of the job is then a conflict that only stands in for the missing answer,
/// and the caller must ignore it.
fn allow_return(job: &mut Job) -> impl FnOnce() -> Option<Batch> + use<> {
    let returned = Arc::default();
    if let Job::Commit(batch) = job {
        batch.admission.returned = Some(Arc::clone(&returned));
    }
    move || lock(&returned).take()
}

/// The longest prefix of `jobs` that fits into one request, but at least one job.
fn first_request(jobs: &[Job]) -> &[Job] {
    let mut bytes = 0;
    let mut count = 0_usize;
    for job in jobs.iter().take(JOBS_MAX) {
        bytes += job.bytes();
        if bytes > REQUEST_BYTES_MAX {
            break;
        }
        count += 1;
    }
    &jobs[..count.max(1)]
}

impl Member {
    /// Runs a job. If a turn holds it back, waits for that turn and sends the job again.
    pub(crate) fn commit(self: &Arc<Self>, mut job: Job) -> JobResult {
        let take_returned = allow_return(&mut job);
        let result = self.run(job);
        match take_returned() {
            Some(batch) => self.send_later(batch, WaitOn::ThisThread)?.answer.wait(),
            None => result,
        }
    }

    /// Runs a job without blocking the thread. If a turn holds it back, waits for that turn and sends the job
    /// again.
    pub(crate) async fn submit(self: Arc<Self>, mut job: Job) -> JobResult {
        let take_returned = allow_return(&mut job);
        let result = CommitFuture::new(self.clone(), job).await;
        let Some(batch) = take_returned() else { return result };
        let write = self.send_later(batch, WaitOn::NewThread)?;
        write.answer.get().await
    }

    /// Lets a returned batch wait for its keys, alone or in a group. The waiting thread also sends the batch
    /// again, because the caller's future might not be polled at that time.
    fn send_later(self: &Arc<Self>, mut batch: Batch, wait_on: WaitOn) -> Result<Arc<ReturnedWrite>> {
        // A write that waits has lost its turn.
        batch.in_turn(None);
        let claim = self.claim_of([&batch]).impatient(batch.admission.is_impatient);
        let write = Arc::new(ReturnedWrite { batch: Mutex::new(Some(batch)), answer: Answer::new() });
        let waiter = Arc::downgrade(&write);
        let Some(counted) = count_one_more(&self.waits.single_writes, SINGLE_WRITES_MAX) else {
            self.join_group(&claim, waiter)?;
            return Ok(write);
        };
        let member = Arc::clone(self);
        let send = move || {
            member.wait_and_send(&claim, || vec![waiter]);
            drop(counted);
        };
        match wait_on {
            WaitOn::ThisThread => send(),
            WaitOn::NewThread => self.spawn(send)?,
        }
        Ok(write)
    }

    /// Adds a write to the group of its namespaces, and starts the thread of that group if the group is new.
    fn join_group(self: &Arc<Self>, claim: &Claim, waiter: Waiter) -> Result<()> {
        let namespaces = claim.namespaces().map(|(name, _)| name.to_owned()).collect();
        let group = Group { namespaces, is_impatient: claim.is_impatient() };
        let mut groups = lock(&self.waits.groups);
        if !groups.contains_key(&group) {
            self.start_group(group.clone())?;
        }
        let waiters = groups.entry(group).or_default();
        // Before the list grows, it drops the writes whose callers have given up.
        if waiters.len() == waiters.capacity() {
            waiters.retain(|waiter| waiter.strong_count() > 0);
        }
        waiters.push(waiter);
        Ok(())
    }

    /// Starts the thread that waits for the whole namespaces of `group`, and then sends all writes that have
    /// joined.
    fn start_group(self: &Arc<Self>, group: Group) -> Result<()> {
        let mut keys = KeySet::default();
        for name in &group.namespaces {
            keys.add_namespace(name);
        }
        let claim = write_claim(keys).impatient(group.is_impatient);
        let member = Arc::clone(self);
        self.spawn(move || {
            let take_waiters = || lock(&member.waits.groups).remove(&group).unwrap_or_default();
            member.wait_and_send(&claim, take_waiters);
        })
    }

    /// Waits for the keys of `claim`, sends the writes, and gives each its result. Repeats this for writes
    /// that are returned again.
    ///
    /// `take_waiters` is called after the first wait, so that writes can join a group until then.
    fn wait_and_send(&self, claim: &Claim, take_waiters: impl FnOnce() -> Vec<Waiter>) {
        let mut admission = self.wait_to_write(claim);
        let mut waiters = take_waiters();
        loop {
            let writes = Vec::from_iter(waiters.iter().filter_map(Weak::upgrade));
            // The connection stays open during the send, so that later turns keep waiting.
            let sent = admission.and_then(|_connection| self.send_again(&writes));
            match sent {
                Ok(returned) if returned.is_empty() => return,
                Ok(returned) => waiters = returned,
                Err(error) => {
                    for write in &writes {
                        write.answer.set(Err(error.clone()));
                    }
                    return;
                }
            }
            // Only the callers own the writes during the wait, so that they can still give up.
            drop(writes);
            admission = self.wait_to_write(claim);
        }
    }

    /// Sends writes that have waited, and sets their results. Returns the writes that the leader returns once
    /// more: after a change of the leader, they may meet the lock of another exclusive transaction.
    fn send_again(&self, writes: &[Arc<ReturnedWrite>]) -> Result<Vec<Waiter>> {
        let mut jobs = Vec::new();
        let mut return_takers = Vec::new();
        for write in writes {
            let mut batch = lock(&write.batch).take().expect("a write without a result has its batch");
            batch.admission.has_waited = true;
            let mut job = Job::Commit(Box::new(batch));
            return_takers.push(allow_return(&mut job));
            jobs.push(job);
        }
        let mut waiters = Vec::new();
        let results = self.run_all(jobs)?;
        for ((write, take_returned), result) in writes.iter().zip(return_takers).zip(results) {
            match take_returned() {
                Some(batch) => {
                    *lock(&write.batch) = Some(batch);
                    waiters.push(Arc::downgrade(write));
                }
                None => write.answer.set(result),
            }
        }
        Ok(waiters)
    }

    /// Runs `jobs`. They keep their order, so they wait together, and share no request with other jobs.
    pub(crate) fn commit_all(&self, jobs: &[Job]) -> Result<Vec<JobResult>> {
        self.check_writable()?;
        // If this thread has a turn, that turn would hold the wait back.
        let mut admission = if turn_of_thread().is_some() { None } else { self.wait_for_keys_of(jobs)? };
        let mut results = Vec::with_capacity(jobs.len());
        if let Err(error) = self.send_in_order(jobs, &mut admission, &mut results) {
            // The jobs that have no result yet all get the error.
            results.resize(jobs.len(), Err(error));
        }
        Ok(results)
    }

    /// Sends `jobs` request by request, and appends their results. `admission` is the connection of the last
    /// wait for their keys.
    fn send_in_order(
        &self,
        jobs: &[Job],
        admission: &mut Option<Connection>,
        results: &mut Vec<JobResult>,
    ) -> Result<()> {
        while results.len() < jobs.len() {
            let pending = &jobs[results.len()..];
            self.check_writable()?;
            // A job has no answer if the leader has returned it.
            let mut answers = self.send_jobs(first_request(pending))?;
            let sent = answers.len();
            // Only the jobs after the last answered job can be sent again. An earlier returned job fails,
            // because it must not run after a later job. With the answers `[Some, None, Some, None]`, three
            // jobs are settled, the second of them with an error, and the fourth is sent again.
            let settled = answers.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
            answers.truncate(settled);
            for answer in answers {
                results.push(answer.unwrap_or_else(|| Err(turned_away())));
            }
            if settled < sent {
                // The old place in the leader's queue is given up before the new wait.
                drop(admission.take());
                *admission = self.wait_for_keys_of(&pending[settled..])?;
            }
        }
        Ok(())
    }

    fn wait_for_keys_of(&self, jobs: &[Job]) -> Result<Option<Connection>> {
        self.wait_to_write(&self.claim_of(jobs.iter().filter_map(Job::batch)))
    }

    /// The claim on the keys that `batches` may change.
    fn claim_of<'b>(&self, batches: impl IntoIterator<Item = &'b Batch>) -> Claim {
        write_claim(written_keys(&self.follower.current().store.state, batches))
    }

    /// Waits until the keys of `claim` may be written, and returns the *admission*: the connection that holds
    /// the place in the leader's queue. Later turns on these keys wait until it is dropped. Fails if the
    /// leader turns the claim away.
    fn wait_to_write(&self, claim: &Claim) -> Result<Option<Connection>> {
        let ClaimReply { ticket_id, connection } = self.ask(claim, Purpose::Write)?;
        if ticket_id.is_none() {
            return Err(turned_away());
        }
        Ok(connection)
    }

    /// Waits for a turn, first behind the other transactions of this process.
    pub(crate) fn turn_blocking(self: &Arc<Self>, claim: &Claim) -> Result<Option<Turn>> {
        self.check_writable()?;
        // The local ticket lasts until the leader has answered. So only one transaction on each key asks at a
        // time.
        let local_ticket = self.own_turns.turn(&claim.clone().with_lease(None));
        if let Some(ticket) = &local_ticket {
            ticket.wait();
        }
        self.ask_for_turn(claim)
    }

    /// Waits for a turn without blocking the thread, first behind the other transactions of this process. If
    /// the future is dropped, the turn ends as soon as it begins.
    pub(crate) async fn turn(self: &Arc<Self>, claim: Claim) -> Result<Option<Turn>> {
        self.check_writable()?;
        let local_ticket = self.own_turns.turn(&claim.clone().with_lease(None));
        if let Some(ticket) = &local_ticket {
            ticket.ready().await;
        }
        let answer = Arc::new(Answer::new());
        let reply = Arc::clone(&answer);
        let member = Arc::clone(self);
        self.spawn(move || reply.set(member.ask_for_turn(&claim)))?;
        answer.get().await
    }

    /// Waits in the leader for a turn. After `None`, the transaction has no turn.
    fn ask_for_turn(self: &Arc<Self>, claim: &Claim) -> Result<Option<Turn>> {
        // Only an exclusive transaction has a lease. Its turn is a lock, which a thread must keep renewing.
        if let Some(lease) = claim.lease() {
            return self.lock(claim, lease);
        }
        let Some(counted) = count_one_more(&self.waits.turns, TURNS_MAX) else { return Ok(None) };
        let ClaimReply { ticket_id, connection } = self.ask(claim, Purpose::Turn)?;
        Ok(ticket_id.map(|id| Turn { id, guard: Box::new((connection, counted)) }))
    }

    /// Waits in the leader's queue, on a new connection.
    fn ask(&self, claim: &Claim, purpose: Purpose) -> Result<ClaimReply> {
        self.check_writable()?;
        let mut connection = None;
        // Only the connection of the commits names a slot.
        let slot = None;
        let ticket_id =
            self.call(&mut connection, slot, RequestKind::Claim, |connection, _is_repeated| {
                request::send_claim(connection, claim, purpose)
            })?;
        Ok(ClaimReply { ticket_id, connection })
    }

    /// Runs `work` on a new, detached thread.
    pub(super) fn spawn(&self, work: impl FnOnce() + Send + 'static) -> Result<()> {
        let started = Builder::new().name("pentad-turn".to_owned()).spawn(work);
        started.map(drop).map_err(|e| Error::io("start a thread for", &self.follower.dir, &e))
    }
}
