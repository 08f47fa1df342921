//! `Queue`: the jobs that wait for the committer.
//!
//! Invariant: jobs leave the queue in their order, unless a turn holds back a batch of `Store::submit`. Then only
//! later such batches wait behind it, and a close ends the turn.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};

use pentad_keyspace::turns::{self, FENCE, Ticket};
use pentad_keyspace::{Batch, Expect, Outcome, Step};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::batch::weight;
use super::layout::Space;
use crate::error::Result;

/// The most commits and bytes of a group.
const GROUP_COMMITS_MAX: usize = 4_096;
const GROUP_BYTES_MAX: u64 = 32 << 20;
/// The most bytes of the commits in the queue. A larger commit waits alone.
pub(super) const WAITING_BYTES_MAX: u32 = 128 << 20;

/// The channel for the result of a request.
pub(super) type Answer<T> = oneshot::Sender<Result<T>>;

/// Sends an answer. The caller may have stopped waiting, which is no error.
pub(super) fn reply<T>(answer: Answer<T>, result: Result<T>) {
    let _nobody_waits = answer.send(result);
}

/// Work for the committer.
pub(super) enum Job {
    Commit(Submitted),
    CreateNamespace(String, Answer<Space>),
    /// Drops the commits below a sequence from the batch log.
    Prune(u64, Answer<u64>),
    /// Makes all commits with [`Durability::Memory`](crate::Durability::Memory) durable.
    Sync(Answer<()>),
    /// Removes the entries that no view shows.
    Sweep(Answer<()>),
    /// Takes one step of the build of the indexes, which then continues between commits.
    Index(Answer<()>),
    /// Raises the store to the newest format.
    Upgrade(Answer<()>),
    Close(Answer<()>),
}

/// A batch that begins in `space`.
pub(super) struct Submitted {
    pub(super) space: Space,
    pub(super) batch: Batch,
    pub(super) answer: Answer<Outcome>,
    /// The commit's share of [`WAITING_BYTES_MAX`].
    pub(super) _room: Option<OwnedSemaphorePermit>,
    /// `None` until the batch has entered the queue of turns. Only batches of the main keyspace arrive without it.
    pub(super) ticket: Option<Ticket>,
}

/// Enters a batch of the keyspace `namespace` into the queue of turns.
pub(super) fn ticket_for(turns: &turns::Queue, namespace: &str, batch: &mut Batch) -> Ticket {
    let is_fence = |step: &Step| matches!(step, Step::When { expect: Expect::Unmodified(FENCE), .. });
    let has_fence = batch.turn.is_some() && batch.steps.iter().any(is_fence);
    let ticket =
        turns.write(batch.turn.or_else(turns::turn_of_thread), has_fence, || batch.written_keys(namespace));
    if ticket.lifts_fence() {
        batch.steps.retain(|step| !is_fence(step));
    }
    ticket
}

pub(super) struct Queue {
    turns: turns::Queue,
    /// The jobs that can run.
    jobs: VecDeque<Job>,
    /// A commit that waits for a turn, and the commits behind it.
    held: VecDeque<Job>,
}

impl Queue {
    pub(super) fn new(turns: turns::Queue) -> Self {
        Self { turns, jobs: VecDeque::new(), held: VecDeque::new() }
    }

    /// Takes the jobs that have arrived. If `may_wait` is set, it waits until a job can run. Returns false when all
    /// handles of the store are gone.
    pub(super) async fn receive(
        &mut self,
        requests: &mut mpsc::UnboundedReceiver<Job>,
        may_wait: bool,
    ) -> bool {
        poll_fn(|context| {
            self.release(context);
            for _ in 0..requests.len() {
                let Ok(job) = requests.try_recv() else { break };
                self.push(job, context);
            }
            while may_wait && self.jobs.is_empty() {
                let Some(job) = std::task::ready!(requests.poll_recv(context)) else {
                    return Poll::Ready(false);
                };
                self.push(job, context);
            }
            Poll::Ready(true)
        })
        .await
    }

    /// Enters a job. A commit without a ticket and a close go through `held`, and keep their order there.
    fn push(&mut self, job: Job, context: &Context<'_>) {
        match job {
            Job::Commit(Submitted { ticket: None, .. }) => {}
            Job::Close(_) => self.turns.close(),
            _ => return self.jobs.push_back(job),
        }
        self.held.push_back(job);
        self.release(context);
    }

    /// Moves the first held jobs to `jobs`, up to the first commit that must wait for a turn.
    fn release(&mut self, context: &Context<'_>) {
        let is_ready = |job: &mut Job| {
            let Job::Commit(Submitted { batch, ticket, .. }) = job else { return true };
            ticket.get_or_insert_with(|| ticket_for(&self.turns, "", batch)).poll(context).is_ready()
        };
        while let Some(job) = self.held.pop_front_if(is_ready) {
            self.jobs.push_back(job);
        }
    }

    /// The first job that can run.
    pub(super) fn pop(&mut self) -> Option<Job> {
        self.jobs.pop_front()
    }

    /// The commit `first`, and the commits behind it that can share its write.
    pub(super) fn group(&mut self, first: Submitted) -> Vec<Submitted> {
        let mut bytes = weight(&first.batch);
        let mut group = vec![first];
        while group.len() < GROUP_COMMITS_MAX
            && bytes < GROUP_BYTES_MAX
            && matches!(self.jobs.front(), Some(Job::Commit(_)))
            && let Some(Job::Commit(next)) = self.pop()
        {
            bytes += weight(&next.batch);
            group.push(next);
        }
        group
    }
}
