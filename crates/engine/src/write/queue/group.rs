//! The parts of the commit queue that carry a job to the leader, and its result back to the caller.
//!
//! 1. A queued job has a [`Caller`], which shares a [`Ticket`] with the waiting thread or future.
//! 2. The leader moves the first waiting jobs into a [`Group`], executes them, and puts each result into its
//!    ticket. After it has stepped down, it clears the group.
//! 3. The ticket and the group return to the [`Spares`], so that later commits allocate nothing.
//!
//! A caller that needs no sync spins briefly for its result before it sleeps, which is cheaper than a wakeup.
//!
//! Invariant: a spare ticket or group is empty, so the queue may drop it under its lock.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Waker;

use super::condvar::CountedCondvar;
use super::{Leader, lock};
use crate::env::sync::{Arc, Mutex};
use crate::state::lifecycle::panic_message;

/// A group takes waiting jobs up to this many bytes, but at least one job. The limit bounds how long a short
/// job waits for the others of its group.
pub(super) const GROUP_BYTES_MAX: u64 = 8 << 20;
/// A queue keeps at most this many spare tickets, and no group with memory for more jobs than this.
const SPARE_CALLERS_MAX: usize = 256;
/// Two groups can be in use at once, because a leader may begin while the previous one still wakes its
/// callers.
const SPARE_GROUPS_MAX: usize = 2;

/// The place where a caller finds its result.
#[derive(Debug)]
pub(crate) struct Ticket<R> {
    pub(super) slot: Mutex<Slot<R>>,
    /// A blocking caller sleeps here, with the mutex of the queue. It is notified when it has its result, or
    /// when it is its turn to lead.
    pub(super) turn: CountedCondvar,
}

#[derive(Debug)]
pub(super) struct Slot<R> {
    /// Set by the leader, and taken by the caller.
    pub(super) result: Option<R>,
    /// The waker of a future that waits for the result.
    pub(super) waker: Option<Waker>,
}

#[derive(Debug)]
pub(super) struct Caller<R> {
    pub(super) ticket: Arc<Ticket<R>>,
    /// The bytes with which the job counts towards the limits of the queue and of a group.
    pub(super) bytes: u64,
    pub(super) kind: CallerKind,
    /// Whether the job needs a sync.
    pub(super) waits_for_disk: bool,
}

/// How a caller waits for its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallerKind {
    /// A thread blocks on the ticket's `turn`.
    Thread,
    /// A future leaves its waker in the ticket's slot.
    Future,
}

impl<R> Caller<R> {
    #[inline]
    pub(super) fn is_blocking(&self) -> bool {
        self.kind == CallerKind::Thread
    }
}

/// The jobs that a leader executes together.
#[derive(Debug)]
pub(super) struct Group<J, R> {
    jobs: Vec<J>,
    /// The caller of each job, in the order of `jobs`.
    pub(super) callers: Vec<Caller<R>>,
    results: Vec<R>,
    /// The wakers that the leader calls after it has stepped down.
    pub(super) wakers: Vec<Waker>,
}

impl<J, R> Group<J, R> {
    /// Moves the first waiting jobs into this empty group.
    pub(super) fn fill(&mut self, waiting: &mut VecDeque<(J, Caller<R>)>) {
        let mut group_bytes = 0;
        // The first job is taken whatever its length.
        while let Some((job, caller)) = waiting
            .pop_front_if(|(_, next)| self.jobs.is_empty() || group_bytes + next.bytes <= GROUP_BYTES_MAX)
        {
            group_bytes += caller.bytes;
            self.jobs.push(job);
            self.callers.push(caller);
        }
    }

    /// Executes the jobs, gives each ticket its result, and collects the wakers of the futures. If the leader
    /// panics, every job gets the result of [`Leader::panicked`].
    pub(super) fn execute(&mut self, leader: &dyn Leader<J, R>) {
        let Self { jobs, callers, results, wakers } = self;
        let execution = catch_unwind(AssertUnwindSafe(|| {
            leader.lead(jobs, results);
            assert_eq!(results.len(), jobs.len(), "one result for each job");
        }));
        if let Err(panic) = execution {
            results.clear();
            results.resize_with(jobs.len(), || leader.panicked(panic_message(&*panic)));
        }
        for (caller, result) in callers.iter().zip(results.drain(..)) {
            let mut slot = lock(&caller.ticket.slot);
            slot.result = Some(result);
            wakers.extend(slot.waker.take());
        }
    }

    /// Drops the jobs and the tickets. The thread must neither lead nor hold a lock.
    pub(super) fn clear(&mut self, leader: &dyn Leader<J, R>) {
        // Dropping a job runs foreign code. That code may panic, or drop the last handle of the store and so
        // close it.
        let discard_all = || {
            for job in self.jobs.drain(..) {
                leader.discard(job);
            }
        };
        drop(catch_unwind(AssertUnwindSafe(discard_all)));
        self.callers.clear();
    }
}

/// The memory of earlier commits, so that later ones allocate none.
#[derive(Debug)]
pub(super) struct Spares<J, R> {
    tickets: Vec<Arc<Ticket<R>>>,
    groups: Vec<Group<J, R>>,
}

impl<J, R> Spares<J, R> {
    pub(super) fn new() -> Self {
        Self { tickets: Vec::new(), groups: Vec::new() }
    }

    /// An empty ticket: a spare one, or else a new one.
    pub(super) fn ticket(&mut self) -> Arc<Ticket<R>> {
        self.tickets.pop().unwrap_or_else(|| {
            let slot = Mutex::new(Slot { result: None, waker: None });
            Arc::new(Ticket { slot, turn: CountedCondvar::new() })
        })
    }

    /// Keeps a ticket whose caller has taken its result. The last leader may still notify it, which is a
    /// spurious wakeup for the next caller.
    pub(super) fn keep_ticket(&mut self, ticket: &Arc<Ticket<R>>) {
        if self.tickets.len() < SPARE_CALLERS_MAX {
            self.tickets.push(Arc::clone(ticket));
        }
    }

    /// An empty group: a spare one, or else a new one.
    pub(super) fn group(&mut self) -> Group<J, R> {
        self.groups.pop().unwrap_or_else(|| Group {
            jobs: Vec::new(),
            callers: Vec::new(),
            results: Vec::new(),
            wakers: Vec::new(),
        })
    }

    pub(super) fn keep_group(&mut self, group: Group<J, R>) {
        if self.groups.len() < SPARE_GROUPS_MAX && group.jobs.capacity() <= SPARE_CALLERS_MAX {
            self.groups.push(group);
        }
    }
}
