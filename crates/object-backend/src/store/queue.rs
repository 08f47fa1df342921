//! `Queue`: the jobs that wait for the committer, and the turns of transactions.
//!
//! Invariants: jobs leave the queue in their order. Only the commit that ends a turn goes ahead. A commit
//! that writes to the keys of a turn waits until the turn ends, and so do the jobs behind it. Between two
//! turns on one key the committer takes the next jobs, so neither transactions nor plain writes starve.

use std::collections::VecDeque;
use std::time::Duration;

use pentad_keyspace::{Batch, KeyRange, Outcome, Step};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::batch::weight;
use super::layout::Space;
use super::reading::is_empty;
use crate::error::Result;

/// The most commits and bytes of a group.
const GROUP_COMMITS_MAX: usize = 4_096;
const GROUP_BYTES_MAX: u64 = 32 << 20;
/// The most bytes of the commits in the queue. A larger commit waits alone.
pub(super) const WAITING_BYTES_MAX: u32 = 128 << 20;
/// The longest turn. It allows for several reads from the object store.
const TURN_MAX: Duration = Duration::from_secs(1);

/// The channel for the result of a request.
pub(super) type Answer<T> = oneshot::Sender<Result<T>>;

/// Sends an answer. The caller may have stopped waiting, which is no error.
pub(super) fn reply<T>(answer: Answer<T>, result: Result<T>) {
    let _nobody_waits = answer.send(result);
}

/// A request to the committer.
pub(super) enum Request {
    Job(Job),
    BeginTurn { id: u64, ranges: Vec<KeyRange>, answer: Answer<()> },
    EndTurn(u64),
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
    /// Its share of [`WAITING_BYTES_MAX`].
    pub(super) _room: Option<OwnedSemaphorePermit>,
}

/// Ends a turn, or the wait for it, when it is dropped.
pub(super) struct TurnGuard {
    pub(super) id: u64,
    pub(super) requests: mpsc::UnboundedSender<Request>,
}

impl Drop for TurnGuard {
    fn drop(&mut self) {
        let _closed = self.requests.send(Request::EndTurn(self.id));
    }
}

/// A turn covers its keys in all namespaces. That costs other writes a short wait at most.
struct Turn {
    id: u64,
    ranges: Vec<KeyRange>,
}

impl Turn {
    fn overlaps(&self, other: &KeyRange) -> bool {
        self.ranges.iter().any(|own| !is_empty(&own.start, &other.end) && !is_empty(&other.start, &own.end))
    }

    /// Whether `step` can change a key of the turn.
    fn is_changed_by(&self, step: &Step) -> bool {
        let holds = |key: &[u8]| self.ranges.iter().any(|range| range.holds(key));
        match step {
            Step::InNamespace(_) | Step::When { .. } | Step::WhenRange { .. } | Step::PutHashed { .. } => {
                false
            }
            Step::Put { key, .. }
            | Step::Delete { key }
            | Step::DeleteWithHashed { key }
            | Step::Increment { key, .. }
            | Step::SetExpiry { key, .. } => holds(key),
            Step::Rename { from, to } => holds(from) || holds(to),
            Step::DeleteRange { range } => self.overlaps(range),
            Step::DeleteHashed { .. } | Step::DropNamespace(_) => true,
        }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    jobs: VecDeque<Job>,
    /// The turns that have not begun, in the order of their requests.
    waiting: Vec<(Turn, Answer<()>)>,
    /// The running turns with their deadlines.
    running: Vec<(Turn, Instant)>,
}

impl Queue {
    /// Takes the requests that have arrived. If no job can run and `may_wait` is set, it first waits for a request or
    /// for the end of a turn. Returns false when all handles of the store are gone.
    pub(super) async fn receive(
        &mut self,
        requests: &mut mpsc::UnboundedReceiver<Request>,
        may_wait: bool,
    ) -> bool {
        if may_wait && !self.is_ready() {
            let received = match self.running.iter().map(|(_, deadline)| *deadline).min() {
                Some(deadline) => timeout_at(deadline, requests.recv()).await,
                None => Ok(requests.recv().await),
            };
            match received {
                Ok(Some(request)) => self.push(request),
                Ok(None) => return false,
                Err(_turn_is_over) => {}
            }
        }
        for _ in 0..requests.len() {
            let Ok(request) = requests.try_recv() else { break };
            self.push(request);
        }
        self.running.retain(|(_, deadline)| *deadline > Instant::now());
        true
    }

    fn push(&mut self, request: Request) {
        match request {
            Request::Job(Job::Commit(commit)) if commit.batch.turn.is_some_and(|id| self.end_turn(id)) => {
                self.jobs.push_front(Job::Commit(commit));
            }
            Request::Job(job) => self.jobs.push_back(job),
            Request::BeginTurn { id, ranges, answer } => self.waiting.push((Turn { id, ranges }, answer)),
            Request::EndTurn(id) => {
                self.waiting.retain(|(turn, _)| turn.id != id);
                self.end_turn(id);
            }
        }
    }

    /// Returns whether the turn was running.
    fn end_turn(&mut self, id: u64) -> bool {
        self.running.extract_if(.., |(turn, _)| turn.id == id).count() > 0
    }

    /// Begins each waiting turn that shares no key with a running or an earlier one.
    pub(super) fn begin_turns(&mut self) {
        for (turn, answer) in std::mem::take(&mut self.waiting) {
            let running = self.running.iter().map(|(other, _)| other);
            let mut ahead = running.chain(self.waiting.iter().map(|(other, _)| other));
            if ahead.any(|other| turn.ranges.iter().any(|range| other.overlaps(range))) {
                self.waiting.push((turn, answer));
            } else {
                reply(answer, Ok(()));
                self.running.push((turn, Instant::now() + TURN_MAX));
            }
        }
    }

    /// Whether the first job can run.
    fn is_ready(&self) -> bool {
        let Some(Job::Commit(Submitted { batch, .. })) = self.jobs.front() else {
            return !self.jobs.is_empty();
        };
        !self.running.iter().any(|(turn, _)| batch.steps.iter().any(|step| turn.is_changed_by(step)))
    }

    /// The first job, if it can run.
    pub(super) fn pop(&mut self) -> Option<Job> {
        if self.is_ready() { self.jobs.pop_front() } else { None }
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
