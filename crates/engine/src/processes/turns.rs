//! How a member waits in the leader's queue of turns.
//!
//! Beyond 128 turns, a member's optimistic transactions get none. Beyond 64 waiting writes, those to the same
//! namespaces share one thread and one connection. Like a client, a member queues its own transactions before
//! it asks.
//!
//! A member with version 1 of the protocol asks for no turns. After every third conflict in a row, the leader
//! gives it one on the keys that it writes. That turn lasts until its next request, or for a second.
//!
//! Invariant: no wait uses the connection of the commits, so the other commits of the process go on. A turn ends with
//! its own connection, also if the process is killed.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, PoisonError, Weak};
use std::task::{Poll, Waker};
use std::thread::Builder;
use std::time::Duration;

use pentad_turns::{Claim, KeySet, Ticket, turn_of_thread};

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
/// The leader keeps a whole request in memory.
const REQUEST_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Waits {
    /// Counts the connections for ordinary turns: each of them holds a clone.
    turns: Arc<()>,
    /// Counts the writes that wait alone: each of them holds a clone.
    single_writes: Arc<()>,
    /// Each group has one thread and one connection.
    groups: Mutex<BTreeMap<Group, Vec<Waiter>>>,
}

/// Clones `counter`, unless `limit` clones exist already.
fn take_one(counter: &Arc<()>, limit: usize) -> Option<Arc<()>> {
    let taken = Arc::clone(counter);
    (Arc::strong_count(&taken) <= limit + 1).then_some(taken)
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    namespaces: Vec<String>,
    is_impatient: bool,
}

/// A write that the leader has returned. Its caller owns it, so a dropped future frees the batch.
#[derive(Debug)]
struct ReturnedWrite {
    batch: Mutex<Option<Batch>>,
    answer: Answer<JobResult>,
}

type Waiter = Weak<ReturnedWrite>;

/// The thread on which a returned write waits, if it waits alone.
#[derive(Clone, Copy)]
enum WaitOn {
    ThisThread,
    NewThread,
}

/// The result of another thread.
#[derive(Debug)]
struct Answer<T> {
    slot: Mutex<Slot<T>>,
    is_set: Condvar,
}

#[derive(Debug)]
struct Slot<T> {
    value: Option<T>,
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

pub(crate) struct Turn {
    pub(crate) id: u64,
    /// Dropping the guard leaves the queue.
    pub(crate) guard: Box<dyn Any + Send + Sync>,
}

impl Turn {
    pub(super) fn of(ticket: Ticket) -> Self {
        Self { id: ticket.id(), guard: Box::new(ticket) }
    }
}

/// Lets the leader return `job`. The resulting function takes the batch, if it was returned.
fn allow_return(job: &mut Job) -> impl FnOnce() -> Option<Batch> + use<> {
    let returned = Arc::default();
    if let Job::Commit(batch) = job {
        batch.admission.returned = Some(Arc::clone(&returned));
    }
    move || lock(&returned).take()
}

/// As many of the first jobs as suit one request.
fn first_request(jobs: &[Job]) -> &[Job] {
    let mut bytes = 0;
    let fitting = jobs.iter().take(JOBS_MAX).take_while(|job| {
        bytes += job.bytes();
        bytes <= REQUEST_BYTES_MAX
    });
    &jobs[..fitting.count().max(1)]
}

impl Member {
    /// Runs a job. If a turn holds it back, waits for that turn and sends the job again.
    pub(super) fn commit(self: &Arc<Self>, mut job: Job) -> JobResult {
        let returned = allow_return(&mut job);
        let result = self.run(job);
        match returned() {
            Some(batch) => self.send_later(batch, WaitOn::ThisThread)?.answer.wait(),
            None => result,
        }
    }

    /// Runs a job without blocking the thread. If a turn holds it back, waits for that turn and sends the job again.
    pub(super) async fn submit(self: Arc<Self>, mut job: Job) -> JobResult {
        let returned = allow_return(&mut job);
        let result = CommitFuture::new(self.clone(), job).await;
        let Some(batch) = returned() else { return result };
        let write = self.send_later(batch, WaitOn::NewThread)?;
        write.answer.get().await
    }

    /// Lets a returned batch wait. The waiting thread also sends it, because nobody may poll the future of its caller.
    fn send_later(self: &Arc<Self>, mut batch: Batch, wait_on: WaitOn) -> Result<Arc<ReturnedWrite>> {
        // A write that waits has lost its turn.
        batch.in_turn(None);
        let claim = self.claim_of([&batch]).impatient(batch.admission.is_impatient);
        let write = Arc::new(ReturnedWrite { batch: Mutex::new(Some(batch)), answer: Answer::new() });
        let waiter = Arc::downgrade(&write);
        let Some(counted) = take_one(&self.waits.single_writes, SINGLE_WRITES_MAX) else {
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

    fn join_group(self: &Arc<Self>, claim: &Claim, waiter: Waiter) -> Result<()> {
        let namespaces = claim.namespaces().map(|(name, _)| name.to_owned()).collect();
        let group = Group { namespaces, is_impatient: claim.is_impatient() };
        let mut groups = lock(&self.waits.groups);
        if !groups.contains_key(&group) {
            let mut keys = KeySet::default();
            for name in &group.namespaces {
                keys.add_namespace(name);
            }
            let claim = Claim::new(keys, Duration::ZERO, false).impatient(group.is_impatient);
            let member = Arc::clone(self);
            let group = group.clone();
            self.spawn(move || {
                let take_waiters = || lock(&member.waits.groups).remove(&group).unwrap_or_default();
                member.wait_and_send(&claim, take_waiters);
            })?;
        }
        let waiters = groups.entry(group).or_default();
        if waiters.len() == waiters.capacity() {
            waiters.retain(|waiter| waiter.strong_count() > 0);
        }
        waiters.push(waiter);
        Ok(())
    }

    /// Waits for the keys of `claim`, and gives each waiter its result.
    fn wait_and_send(&self, claim: &Claim, take_waiters: impl FnOnce() -> Vec<Waiter>) {
        let mut next = self.wait_to_write(claim);
        let mut waiters = take_waiters();
        loop {
            let writes = Vec::from_iter(waiters.iter().filter_map(Weak::upgrade));
            match next.and_then(|_connection| self.send_again(&writes)) {
                Ok(returned) if returned.is_empty() => return,
                Ok(returned) => waiters = returned,
                Err(error) => {
                    for write in &writes {
                        write.answer.set(Err(error.clone()));
                    }
                    return;
                }
            }
            drop(writes);
            next = self.wait_to_write(claim);
        }
    }

    /// Sends writes that have waited. Returns those that meet another lock, as they may after a change of the leader.
    fn send_again(&self, writes: &[Arc<ReturnedWrite>]) -> Result<Vec<Waiter>> {
        let mut jobs = Vec::new();
        let mut returns = Vec::new();
        for write in writes {
            let mut batch = lock(&write.batch).take().expect("a write without a result has its batch");
            batch.admission.has_waited = true;
            let mut job = Job::Commit(Box::new(batch));
            returns.push(allow_return(&mut job));
            jobs.push(job);
        }
        let mut waiters = Vec::new();
        for ((write, returned), result) in writes.iter().zip(returns).zip(self.run_all(jobs)?) {
            match returned() {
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
    pub(super) fn commit_all(&self, jobs: &[Job]) -> Result<Vec<JobResult>> {
        self.check_writable()?;
        let wait = |jobs: &[Job]| self.wait_to_write(&self.claim_of(jobs.iter().filter_map(Job::batch)));
        // The caller's own turn would hold the wait back.
        let mut next = if turn_of_thread().is_some() { None } else { wait(jobs)? };
        let mut results = Vec::with_capacity(jobs.len());
        let mut send_rest = || {
            while let rest @ [_, ..] = &jobs[results.len()..] {
                self.check_writable()?;
                let mut answers = self.send_jobs(first_request(rest))?;
                let sent = answers.len();
                let answered = answers.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
                answers.truncate(answered);
                // A job must not run after a later one that has its result.
                results
                    .extend(answers.into_iter().map(|answer| answer.unwrap_or_else(|| Err(turned_away()))));
                if answered < sent {
                    drop(next.take());
                    next = wait(&rest[answered..])?;
                }
            }
            Ok(())
        };
        if let Err(error) = send_rest() {
            results.resize(jobs.len(), Err(error));
        }
        Ok(results)
    }

    fn claim_of<'b>(&self, batches: impl IntoIterator<Item = &'b Batch>) -> Claim {
        Claim::new(written_keys(&self.follower.current().store.state, batches), Duration::ZERO, false)
    }

    /// Waits until the keys of `claim` may be written. Later turns on these keys wait until the result is dropped.
    fn wait_to_write(&self, claim: &Claim) -> Result<Option<Connection>> {
        match self.ask(claim, Purpose::Write)? {
            (None, Some(connection)) if connection.protocol.has_leases() => Err(turned_away()),
            (_, connection) => Ok(connection),
        }
    }

    /// Waits for a turn, first behind the other transactions of this process.
    pub(super) fn turn_blocking(self: &Arc<Self>, claim: &Claim) -> Result<Option<Turn>> {
        self.check_writable()?;
        let first = self.own_turns.turn(&claim.clone().with_lease(None));
        if let Some(first) = &first {
            first.wait();
        }
        self.ask_for_turn(claim)
    }

    /// Waits for a turn without blocking the thread, first behind the other transactions of this process. If the future
    /// is dropped, the turn ends as soon as it begins.
    pub(super) async fn turn(self: &Arc<Self>, claim: Claim) -> Result<Option<Turn>> {
        self.check_writable()?;
        let first = self.own_turns.turn(&claim.clone().with_lease(None));
        if let Some(first) = &first {
            first.ready().await;
        }
        let answer = Arc::new(Answer::new());
        let reply = Arc::clone(&answer);
        let member = Arc::clone(self);
        self.spawn(move || reply.set(member.ask_for_turn(&claim)))?;
        answer.get().await
    }

    fn ask_for_turn(self: &Arc<Self>, claim: &Claim) -> Result<Option<Turn>> {
        if let Some(lease) = claim.lease() {
            return self.lock(claim, lease);
        }
        let Some(counted) = take_one(&self.waits.turns, TURNS_MAX) else { return Ok(None) };
        let (id, connection) = self.ask(claim, Purpose::Turn)?;
        Ok(id.map(|id| Turn { id, guard: Box::new((connection, counted)) }))
    }

    /// Waits in the leader's queue.
    fn ask(&self, claim: &Claim, purpose: Purpose) -> Result<(Option<u64>, Option<Connection>)> {
        self.check_writable()?;
        let mut connection = None;
        let id = self.call(&mut connection, None, RequestKind::Claim, |connection, _| {
            request::send_claim(connection, claim, purpose)
        })?;
        Ok((id, connection))
    }

    pub(super) fn spawn(&self, work: impl FnOnce() + Send + 'static) -> Result<()> {
        let started = Builder::new().name("pentad-turn".to_owned()).spawn(work);
        started.map(drop).map_err(|e| Error::io("start a thread for", &self.follower.dir, &e))
    }
}
