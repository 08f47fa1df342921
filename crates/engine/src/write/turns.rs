//! Lets batches pass the turns of transactions before they enter the commit queue.
//!
//! The queue of `pentad_core::turns` grants the turns, and holds back other writes to their keys:
//!
//! 1. [`Committer::ticket`] queues the batch there, with the keys that it [may write](written_keys).
//! 2. The caller waits until the ticket is ready, in [`wait_for_turns`] or by polling it.
//! 3. The job enters the commit queue.
//!
//! A transaction under a lock commits with a fence, which never holds, in place of its conditions on keys
//! that may expire. If no other write has changed a key of the lock, the ticket *lifts* the fence, and the
//! commit needs no such conditions. Otherwise the fence makes the commit a conflict.
//!
//! A batch usually waits as long as it takes. Three fields of `Admission` change that: `is_impatient`,
//! `has_waited` and `returned`. The last two serve the members of a shared store.
//!
//! Invariant: the job owns its ticket. So the ticket ends when the commit is visible, even if nobody polls
//! its future.

use std::sync::Arc;

use pentad_core::turns::{Cut, FENCE, KeySet, TURNED_AWAY, Ticket};

use super::batch::{Batch, Condition, Expect, Operation};
use super::committer::Committer;
use super::executor::Executor as _;
use super::job::{Job, JobResult, check_limits};
use crate::env::lock::Mutex;
use crate::error::{Error, ErrorKind, Result};
use crate::likely::likely_ok;
use crate::numbers::Sequence;
use crate::options::Options;
use crate::state::store_state::StoreState;

/// The state of a batch in the queue of turns. A clone keeps only `turn` and `is_impatient`.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The id of the turn that the caller holds. The batch does not wait for this turn.
    pub(crate) turn: Option<u64>,
    /// Whether the caller's turn is a lock on everything that the transaction read. While the lock is intact,
    /// no other transaction can take a row that is about to expire. So the batch asks for a lifted fence even
    /// without such a condition, and then skips the check of `Batch::deletes_live_since`.
    pub(crate) are_reads_locked: bool,
    /// Whether the caller's turn is a lock on all keys of the namespaces that the transaction uses.
    pub(crate) is_exclusive: bool,
    /// Whether a long exclusive transaction fails the batch, instead of holding it back.
    pub(crate) is_impatient: bool,
    /// Whether the batch comes from a member that has waited for the turns already. Only an exclusive turn,
    /// or a commit whose fence was lifted, then holds the batch back.
    pub(crate) has_waited: bool,
    /// The place of the batch in the queue of turns, from the first call of [`Committer::ticket`] on.
    ticket: Option<Ticket>,
    /// Set if the leader may return the batch to its member, instead of waiting for a turn. In the member,
    /// the cell then receives the batch, so that its caller can wait and send it again. In the leader, the
    /// cell stays empty, and only marks such a batch. If this is `None`, `processes/server.rs` takes one
    /// ticket for all such batches of a request.
    pub(crate) returned: Option<Arc<Mutex<Option<Batch>>>>,
}

impl Clone for Admission {
    fn clone(&self) -> Self {
        Self { turn: self.turn, is_impatient: self.is_impatient, ..Self::default() }
    }
}

impl Batch {
    /// For `pentad-local-backend`: names the turn that this commit ends.
    #[doc(hidden)]
    pub fn in_turn(&mut self, turn: Option<u64>) -> &mut Self {
        self.admission.turn = turn;
        self
    }

    /// For `pentad-local-backend`: lets a long exclusive transaction fail this commit.
    #[doc(hidden)]
    pub fn set_impatient(&mut self, is_impatient: bool) {
        self.admission.is_impatient = is_impatient;
    }

    /// For `pentad-local-backend`: says whether the turn of [`Batch::in_turn`] is exclusive.
    #[doc(hidden)]
    pub fn set_exclusive(&mut self, is_exclusive: bool) {
        self.admission.is_exclusive = is_exclusive;
    }
}

impl Committer {
    /// Checks the limits of a job, waits for the turns on its keys, and runs it.
    pub(crate) fn run_after_turns(&self, mut job: Job) -> JobResult {
        if let Some(batch) = job.batch() {
            likely_ok!(check_limits(batch, &self.state.options));
        }
        // A forked child must not touch the turns of its parent.
        likely_ok!(self.check_writable());
        if let Some(ticket) = self.ticket(&mut job)
            && ticket.is_listed()
        {
            wait_for_turns(ticket, &self.state.options)?;
            // A long exclusive transaction refuses a batch that must not wait for it.
            if ticket.is_turned_away() {
                return Err(turned_away());
            }
        }
        self.run_writable(job)
    }

    /// The ticket of a job in the queue of turns. Only commits have a ticket. The first call queues the job,
    /// and removes the fence from its batch if the ticket lifts it.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn ticket<'j>(&self, job: &'j mut Job) -> Option<&'j Ticket> {
        let Job::Commit(batch) = job else { return None };
        if batch.admission.ticket.is_none() {
            match self.turns.write_unlisted() {
                Some(ticket) => return Some(batch.admission.ticket.insert(ticket)),
                None => self.list_for_turns(batch),
            }
        }
        batch.admission.ticket.as_ref()
    }

    /// Gives a batch its ticket while transactions take turns.
    #[inline(never)]
    fn list_for_turns(&self, batch: &mut Batch) {
        let ticket = self.queue_for_turns(batch);
        if ticket.lifts_fence() {
            // The lock was intact, so the commit needs neither the fence nor the check for expired keys.
            batch.deletes_live_since = None;
            batch.contents.conditions.retain(|condition| !is_fence(condition));
        }
        if batch.admission.is_impatient {
            ticket.make_impatient();
        }
        if batch.admission.has_waited {
            ticket.overtake();
        }
        batch.admission.ticket = Some(ticket);
    }

    #[cfg_attr(optimized, inline(always))]
    fn queue_for_turns(&self, batch: &Batch) -> Ticket {
        let turn = batch.admission.turn;
        let has_fence = turn.is_some()
            && (batch.admission.are_reads_locked || batch.contents.conditions.iter().any(is_fence));
        // Without a switch of the keyspace, the commit of an exclusive transaction stays within its lock. It
        // can then take a faster way, if its turn is alone in the queue.
        let is_within_lock = batch.admission.is_exclusive && batch.contents.summary.keyspace_switches == 0;
        let fast_ticket = match turn {
            Some(turn) if is_within_lock => self.turns.commit_alone(turn, has_fence),
            _ => None,
        };
        fast_ticket
            .unwrap_or_else(|| self.turns.write(turn, has_fence, || written_keys(&self.state, [batch])))
    }
}

/// Whether a condition is a fence. It names the sequence [`FENCE`], which no commit has.
#[cfg_attr(optimized, inline(always))]
fn is_fence(condition: &Condition) -> bool {
    condition.expect == Expect::Unmodified(Sequence(FENCE))
}

/// Blocks until the ticket is ready, or fails if a signal ends the wait. The ticket of an impatient batch is
/// also ready when it is turned away, so its caller must check `Ticket::is_turned_away`.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn wait_for_turns(ticket: &Ticket, options: &Options) -> Result<()> {
    if ticket.wait_unless(options.is_interrupted) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Locked, "a signal ended the wait for a transaction; nothing was written"))
}

/// The error of an impatient batch that a long exclusive transaction has refused.
pub(crate) fn turned_away() -> Error {
    Error::new(ErrorKind::Locked, TURNED_AWAY)
}

/// The keys that `batches` may change.
pub(crate) fn written_keys<'b>(state: &StoreState, batches: impl IntoIterator<Item = &'b Batch>) -> KeySet {
    let mut keys = KeySet::default();
    for batch in batches {
        if batch.admission.is_exclusive {
            // The turn has the whole namespaces anyway, and a list of the keys would slow a load down.
            add_namespaces(&mut keys, state, batch);
        } else {
            add_keys(&mut keys, state, batch);
        }
    }
    keys
}

/// Adds every namespace that a batch enters, as a whole. The store's own keyspace has the empty name.
fn add_namespaces(keys: &mut KeySet, state: &StoreState, batch: &Batch) {
    keys.add_namespace(&state.namespaces.name_of(batch.keyspace).unwrap_or_default());
    for operation in &batch.contents.operations {
        if let Operation::Enter(place) = operation {
            keys.add_namespace(&state.namespaces.name_of(place.keyspace).unwrap_or_default());
        }
    }
}

/// Adds the keys and ranges that the operations of a batch may change.
fn add_keys(keys: &mut KeySet, state: &StoreState, batch: &Batch) {
    let mut namespace = state.namespaces.name_of(batch.keyspace).unwrap_or_default();
    let bytes = |span| batch.contents.bytes(span);
    for operation in &batch.contents.operations {
        match *operation {
            Operation::Put { key, .. }
            | Operation::Delete { key }
            | Operation::DeleteAny { key }
            | Operation::Increment { key, .. }
            | Operation::SaturatingIncrement { key, .. }
            | Operation::SetExpiry { key, .. } => keys.add_key(&namespace, bytes(key)),
            Operation::Rename { from, to } => {
                keys.add_key(&namespace, bytes(from));
                keys.add_key(&namespace, bytes(to));
            }
            Operation::DeleteRange { lower, upper } => {
                keys.add(&namespace, Cut::span::<&[u8]>(&(lower.map(bytes), upper.map(bytes))));
            }
            // A hash does not tell which keys have it, so these two operations may change any key.
            Operation::DeleteHash { .. } => keys.add_namespace(&namespace),
            Operation::PutHash { .. } if batch.merges_hashes => keys.add_namespace(&namespace),
            // Any other put by hash changes no key.
            Operation::PutHash { .. } => {}
            Operation::DropNamespace { name } => keys.add_namespace(&String::from_utf8_lossy(bytes(name))),
            Operation::Enter(place) => {
                namespace = state.namespaces.name_of(place.keyspace).unwrap_or_default();
            }
        }
    }
}
