//! `Queue`: the jobs that wait for the committer, the task that makes all commits of a store.
//!
//! A *turn* is a short lease on keys, with which a contended transaction can finish. A commit may run only
//! when its *ticket* in the queue of turns is ready. Most commits have waited for that before they arrive
//! here. A batch of `Store::submit` arrives without a ticket, and waits in this queue:
//!
//! ```text
//! channel ─┬─ commit without a ticket, or close ──▶ waiting ── ticket is ready ─┬─▶ runnable ──▶ committer
//!          └─ any other job ────────────────────────────────────────────────────┘
//! ```
//!
//! Invariant: jobs leave the queue in their order, unless a turn holds back a batch of `Store::submit`. Then
//! only later batches of `Store::submit` wait behind that batch. A close ends all turns.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};

use pentad_keyspace::turns::{self, FENCE, Ticket};
use pentad_keyspace::{Batch, Expect, Outcome, Step};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::batch::weight;
use super::layout::Space;
use crate::error::Result;

/// The most commits of a group, which shares one write.
const GROUP_COMMITS_MAX: usize = 4_096;
/// A group that has this many bytes takes no further commit.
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
    /// Removes the expired entries and the rows of dropped namespaces.
    Sweep(Answer<()>),
    /// Takes one step of the build of the indexes, which then continues between commits.
    Index(Answer<()>),
    /// Raises the store to the newest format.
    Upgrade(Answer<()>),
    Close(Answer<()>),
}

/// A commit in the queue. Its batch begins in the namespace `space`.
pub(super) struct Submitted {
    pub(super) space: Space,
    pub(super) batch: Batch,
    pub(super) answer: Answer<Outcome>,
    /// The commit's share of [`WAITING_BYTES_MAX`], which its drop gives back.
    pub(super) _queue_permit: Option<OwnedSemaphorePermit>,
    /// `None` until the batch has entered the queue of turns. Only batches of the main keyspace arrive
    /// without it.
    pub(super) ticket: Option<Ticket>,
}

/// Enters a batch of the keyspace `namespace` into the queue of turns.
///
/// The commit of an exclusive transaction has a *fence*: a condition that never holds. If no other write has
/// changed a key of the transaction's turn, this function removes the fence, so that the commit can succeed.
pub(super) fn ticket_for(turns: &turns::Queue, namespace: &str, batch: &mut Batch) -> Ticket {
    let is_fence = |step: &Step| matches!(step, Step::When { expect: Expect::Unmodified(FENCE), .. });
    let has_fence = batch.turn.is_some() && batch.steps.iter().any(is_fence);
    // A commit does not wait for the turn of its own transaction.
    let own_turn = batch.turn.or_else(turns::turn_of_thread);
    let ticket = turns.write(own_turn, has_fence, || batch.written_keys(namespace));
    if ticket.lifts_fence() {
        batch.steps.retain(|step| !is_fence(step));
    }
    ticket
}

pub(super) struct Queue {
    turns: turns::Queue,
    /// The jobs that can run.
    runnable: VecDeque<Job>,
    /// A commit that waits for a turn, and the commits behind it.
    waiting: VecDeque<Job>,
}

impl Queue {
    pub(super) fn new(turns: turns::Queue) -> Self {
        Self { turns, runnable: VecDeque::new(), waiting: VecDeque::new() }
    }

    /// Takes the jobs that have arrived. If `may_wait` is set, it waits until a job can run. Returns false
    /// when all handles of the store are gone.
    pub(super) async fn receive(
        &mut self,
        requests: &mut mpsc::UnboundedReceiver<Job>,
        may_wait: bool,
    ) -> bool {
        poll_fn(|context| {
            self.release(context);
            // The bound keeps busy senders from holding the committer in this loop.
            for _ in 0..requests.len() {
                let Ok(job) = requests.try_recv() else { break };
                self.push(job, context);
            }
            while may_wait && self.runnable.is_empty() {
                let Some(job) = std::task::ready!(requests.poll_recv(context)) else {
                    return Poll::Ready(false);
                };
                self.push(job, context);
            }
            Poll::Ready(true)
        })
        .await
    }

    /// Adds a job that has arrived.
    fn push(&mut self, job: Job, context: &Context<'_>) {
        match job {
            Job::Commit(Submitted { ticket: None, .. }) => self.push_waiting(job, context),
            Job::Close(_) => {
                // The end of the turns frees the waiting commits, and the close runs after them.
                self.turns.close();
                self.push_waiting(job, context);
            }
            _ => self.runnable.push_back(job),
        }
    }

    fn push_waiting(&mut self, job: Job, context: &Context<'_>) {
        self.waiting.push_back(job);
        self.release(context);
    }

    /// Moves jobs from `waiting` to `runnable`, up to the first commit that must wait for a turn. The ticket
    /// of that commit wakes the task of `context`.
    fn release(&mut self, context: &Context<'_>) {
        while let Some(job) = self.waiting.front_mut() {
            if let Job::Commit(Submitted { batch, ticket, .. }) = job {
                let main_keyspace = "";
                let ticket = ticket.get_or_insert_with(|| ticket_for(&self.turns, main_keyspace, batch));
                if ticket.poll(context).is_pending() {
                    return;
                }
            }
            if let Some(job) = self.waiting.pop_front() {
                self.runnable.push_back(job);
            }
        }
    }

    /// The first job that can run.
    pub(super) fn pop(&mut self) -> Option<Job> {
        self.runnable.pop_front()
    }

    /// The commit `first`, and the commits behind it that can share its write.
    pub(super) fn group(&mut self, first: Submitted) -> Vec<Submitted> {
        let mut bytes = weight(&first.batch);
        let mut group = vec![first];
        while group.len() < GROUP_COMMITS_MAX && bytes < GROUP_BYTES_MAX {
            let next_job = self.runnable.pop_front_if(|job| matches!(job, Job::Commit(_)));
            let Some(Job::Commit(next)) = next_job else { break };
            bytes += weight(&next.batch);
            group.push(next);
        }
        group
    }
}
