//! The jobs that wait for the committer, and the groups that it makes of them.
//!
//! A commit enters the queue only when its ticket is ready, so no turn holds back a job here.
//!
//! Up to 128 MiB of commits wait in the queue. Further callers wait outside it, and can overtake each other.
//!
//! Invariant: jobs leave the queue in their order. A close ends all turns when it arrives.

use std::collections::VecDeque;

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
    Upgrade(Answer<()>),
    Close(Answer<()>),
}

/// A commit in the queue. Its batch begins in the namespace `space`.
pub(super) struct Submitted {
    pub(super) space: Space,
    pub(super) batch: Batch,
    pub(super) answer: Answer<Outcome>,
    /// The commit's share of [`WAITING_BYTES_MAX`], which its drop gives back.
    pub(super) _queue_permit: OwnedSemaphorePermit,
    pub(super) ticket: Ticket,
}

/// Enters a batch of the keyspace `namespace` into the queue of turns.
///
/// If the batch has a fence and its lock is intact, this function removes the fence, so that the commit can
/// succeed.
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
    requests: mpsc::UnboundedReceiver<Job>,
    /// The jobs that were taken from `requests`.
    arrived: VecDeque<Job>,
    turns: turns::Queue,
}

impl Queue {
    pub(super) fn new(requests: mpsc::UnboundedReceiver<Job>, turns: turns::Queue) -> Self {
        Self { requests, arrived: VecDeque::new(), turns }
    }

    /// Waits for the next job; `None` when all handles of the store are gone.
    pub(super) async fn next(&mut self) -> Option<Job> {
        if self.arrived.is_empty() {
            let job = self.requests.recv().await?;
            self.push(job);
        }
        self.try_next()
    }

    pub(super) fn try_next(&mut self) -> Option<Job> {
        // The bound keeps busy senders from holding the committer in this loop.
        for _ in 0..self.requests.len() {
            let Ok(job) = self.requests.try_recv() else { break };
            self.push(job);
        }
        self.arrived.pop_front()
    }

    fn push(&mut self, job: Job) {
        if matches!(job, Job::Close(_)) {
            self.turns.close();
        }
        self.arrived.push_back(job);
    }

    /// Refuses later jobs. Their senders get the error that the store is closed.
    pub(super) fn close(&mut self) {
        self.requests.close();
    }

    /// The commit `first`, and the commits behind it that can share its write.
    pub(super) fn group(&mut self, first: Submitted) -> Vec<Submitted> {
        let mut bytes = weight(&first.batch);
        let mut group = vec![first];
        while group.len() < GROUP_COMMITS_MAX && bytes < GROUP_BYTES_MAX {
            let next_job = self.arrived.pop_front_if(|job| matches!(job, Job::Commit(_)));
            let Some(Job::Commit(next)) = next_job else { break };
            bytes += weight(&next.batch);
            group.push(next);
        }
        group
    }
}
