//! How a member waits in the leader's queue of turns.
//!
//! Invariant: each wait has a connection of its own, so the other commits of the process go on. The turn ends with
//! that connection, also if the process is killed.

use std::any::Any;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::thread::Builder;
use std::time::Duration;

use pentad_turns::{Claim, Ticket, turn_of_thread};

use super::member::{Member, lock};
use super::request::{self, Purpose};
use crate::env::lock::Mutex;
use crate::error::{Error, Result};
use crate::write::batch::Batch;
use crate::write::executor::Executor;
use crate::write::future::CommitFuture;
use crate::write::job::{Job, JobResult};
use crate::write::turns::written_keys;

/// The most such connections of a member. Further transactions get no turn, and further writes go ahead.
const CONNECTIONS_MAX: usize = 128;

/// A turn, or the right of a write to go next.
pub(crate) struct Turn {
    pub(crate) id: u64,
    /// Its drop leaves the queue.
    pub(crate) guard: Box<dyn Any + Send + Sync>,
}

impl Turn {
    pub(super) fn of(ticket: Ticket) -> Self {
        Self { id: ticket.id(), guard: Box::new(ticket) }
    }
}

/// Lets the leader return `job`. The function takes the returned batch.
fn allow_return(job: &mut Job) -> impl FnOnce() -> Option<Batch> + use<> {
    let returned = Arc::default();
    if let Job::Commit(batch) = job {
        batch.admission.returned = Some(Arc::clone(&returned));
    }
    move || lock(&returned).take()
}

impl Member {
    /// Runs a job. If a turn holds it back, waits for that turn and sends the job again.
    pub(super) fn commit(&self, mut job: Job) -> JobResult {
        let (returned, result) = (allow_return(&mut job), self.run(job));
        let Some(batch) = returned() else { return result };
        let _next = self.ask_blocking(&self.claim_of([&batch]), Purpose::Write)?;
        self.run(Job::Commit(Box::new(batch)))
    }

    /// The same without blocking.
    pub(super) async fn submit(self: Arc<Self>, mut job: Job) -> JobResult {
        let (returned, result) = (allow_return(&mut job), CommitFuture::new(self.clone(), job).await);
        let Some(batch) = returned() else { return result };
        // The thread also sends the job, because turns would wait for a future that nobody polls.
        let awaited = Arc::new(());
        let caller = Arc::downgrade(&awaited);
        self.on_thread(move |member| {
            let _next = member.ask_blocking(&member.claim_of([&batch]), Purpose::Write)?;
            if caller.strong_count() == 0 {
                return result;
            }
            member.run(Job::Commit(Box::new(batch)))
        })
        .await
    }

    /// These jobs keep their order, so they wait together before the first is sent.
    pub(super) fn commit_all(&self, jobs: Vec<Job>) -> Result<Vec<JobResult>> {
        self.check_writable()?;
        let _next = match turn_of_thread() {
            Some(_) => None,
            None => self.ask_blocking(&self.claim_of(jobs.iter().filter_map(Job::batch)), Purpose::Write)?,
        };
        self.run_all(jobs)
    }

    fn claim_of<'b>(&self, batches: impl IntoIterator<Item = &'b Batch>) -> Claim {
        Claim::new(written_keys(&self.follower.current().store.state, batches), Duration::ZERO, false)
    }

    /// Waits for a turn, first behind the other transactions of this process.
    pub(super) fn turn_blocking(&self, claim: &Claim) -> Result<Option<Turn>> {
        self.check_writable()?;
        let _first = self.own_turns.turn(claim).inspect(Ticket::wait);
        self.ask_blocking(claim, Purpose::Turn)
    }

    /// The same without blocking. If the future is dropped, the turn ends as soon as it begins.
    pub(super) async fn turn(self: &Arc<Self>, claim: Claim) -> Result<Option<Turn>> {
        self.check_writable()?;
        let first = self.own_turns.turn(&claim);
        if let Some(first) = &first {
            first.ready().await;
        }
        self.on_thread(move |member| member.ask_blocking(&claim, Purpose::Turn)).await
    }

    /// Waits in the leader's queue.
    fn ask_blocking(&self, claim: &Claim, purpose: Purpose) -> Result<Option<Turn>> {
        self.check_writable()?;
        let (counted, mut connection) = (Arc::clone(&self.waits), None);
        if Arc::strong_count(&counted) > CONNECTIONS_MAX + 1 {
            return Ok(None);
        }
        let id = self.call(&mut connection, None, false, |connection, _| {
            request::send_claim(connection, claim, purpose)
        })?;
        Ok(id.map(|id| Turn { id, guard: Box::new((connection, counted)) }))
    }

    /// Runs `work` on a new thread.
    async fn on_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let answer = Arc::new(Mutex::new((None, Waker::noop().clone())));
        let (member, reply) = (Arc::clone(self), Arc::clone(&answer));
        let run = move || {
            let answered = (Some(work(&member)), Waker::noop().clone());
            let (_, waker) = std::mem::replace(&mut *lock(&reply), answered);
            waker.wake();
        };
        let started = Builder::new().name("pentad-turn".to_owned()).spawn(run);
        started.map_err(|e| Error::io("start a thread for", &self.follower.dir, &e))?;
        poll_fn(|context| {
            let (answered, _) = std::mem::replace(&mut *lock(&answer), (None, context.waker().clone()));
            answered.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
