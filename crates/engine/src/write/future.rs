//! Commits without blocking, as a plain future.
//!
//! Invariant: a dropped future never delays other callers. Its job, once queued, is still executed.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::batch::Outcome;
use super::committer::Committer;
use super::job::{Job, JobResult};
use super::queue::{Closed, Offered, Ticket, WaiterId};
use crate::env::sync;
use crate::error::{Error, Result};

/// The future of a commit. It needs no runtime.
///
/// Nothing happens before the first poll. Then the store's commit thread does the work, and polling never
/// waits for the disk. In a store without threads of its own
/// ([`Environment::background`](crate::env::Environment)), the poll does the work. After a dropped future
/// the outcome is unknown, but the commit takes place completely or not at all.
#[must_use = "a commit starts when its future is polled"]
pub struct CommitFuture {
    state: State,
}

enum State {
    /// Refused before it was queued.
    Failed(Error),
    /// Not queued yet. It has an id if it waits for space in the queue.
    New(Arc<Committer>, Job, Option<WaiterId>),
    Queued(Arc<Committer>, sync::Arc<Ticket<Job, JobResult>>),
    Done,
}

impl CommitFuture {
    pub(crate) fn new(committer: Arc<Committer>, job: Result<Job>) -> Self {
        Self { state: job.map_or_else(State::Failed, |job| State::New(committer, job, None)) }
    }
}

impl Future for CommitFuture {
    type Output = Result<Outcome>;

    /// # Panics
    ///
    /// When polled again after it was ready.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            match std::mem::replace(&mut self.state, State::Done) {
                State::Failed(error) => return Poll::Ready(Err(error)),
                State::New(committer, job, waiter) => {
                    let bytes = job.bytes();
                    match committer.queue.offer(job, bytes, waiter, context, &*committer) {
                        Ok(Offered::Queued(ticket)) => self.state = State::Queued(committer, ticket),
                        Ok(Offered::Full(job, waiter)) => {
                            self.state = State::New(committer, job, Some(waiter));
                            return Poll::Pending;
                        }
                        Err(Closed) => return Poll::Ready(Err(committer.state.lifecycle.closed_error())),
                    }
                }
                State::Queued(committer, ticket) => {
                    let result = committer.queue.poll(&ticket, context, &*committer);
                    if result.is_pending() {
                        self.state = State::Queued(committer, ticket);
                    }
                    return result;
                }
                State::Done => panic!("a commit future was polled after it was ready"),
            }
        }
    }
}

impl Drop for CommitFuture {
    fn drop(&mut self) {
        if let State::New(committer, _, waiter) = &mut self.state
            && let Some(waiter) = waiter.take()
        {
            committer.queue.cancel_wait(waiter);
        }
    }
}

impl fmt::Debug for CommitFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.state {
            State::Failed(_) => "CommitFuture(refused)",
            State::New(..) => "CommitFuture(new)",
            State::Queued(..) => "CommitFuture(queued)",
            State::Done => "CommitFuture(done)",
        })
    }
}
