//! Lets batches pass the turns of transactions before they enter the commit queue.
//!
//! Invariant: the job owns its ticket. So the ticket ends when the commit is visible, even if nobody polls its
//! future.

use std::sync::Arc;

use pentad_turns::{Cut, FENCE, KeySet, TURNED_AWAY, Ticket};

use super::batch::{Batch, Condition, Expect, Operation};
use super::committer::Committer;
use super::job::Job;
use crate::env::lock::Mutex;
use crate::error::{Error, ErrorKind, Result};
use crate::numbers::Sequence;
use crate::options::Options;
use crate::state::store_state::StoreState;

/// The state of a batch in the queue of turns. A clone has only the turn and the impatience.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The turn of the caller.
    pub(crate) turn: Option<u64>,
    /// Whether the caller's turn is a lock on all reads. While the lock is intact, no rival can take an expiring row.
    pub(crate) are_reads_locked: bool,
    /// Whether the caller's turn is a lock on all keys of the namespaces that the transaction uses.
    pub(crate) is_exclusive: bool,
    /// Whether a long exclusive transaction fails the batch, instead of holding it back.
    pub(crate) is_impatient: bool,
    /// Whether a member has waited for the turns already. Only an exclusive one then holds the batch back.
    pub(crate) has_waited: bool,
    ticket: Option<Ticket>,
    /// Receives the batch of a member if a turn holds it back. Without it, the batch goes ahead of the turn.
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
    /// The ticket of a job, which the first call takes. Only commits have one.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn ticket<'j>(&self, job: &'j mut Job) -> Option<&'j Ticket> {
        let Job::Commit(batch) = job else { return None };
        if batch.admission.ticket.is_none() {
            let is_fence = |condition: &Condition| condition.expect == Expect::Unmodified(Sequence(FENCE));
            let turn = batch.admission.turn;
            let has_fence = turn.is_some()
                && (batch.admission.are_reads_locked || batch.contents.conditions.iter().any(is_fence));
            // Without a switch of the keyspace, the commit of an exclusive transaction stays within its lock.
            let is_within_lock =
                batch.admission.is_exclusive && batch.contents.summary.keyspace_switches == 0;
            let alone = match turn {
                Some(turn) if is_within_lock => self.turns.commit_alone(turn, has_fence),
                _ => None,
            };
            let ticket = alone.unwrap_or_else(|| {
                self.turns.write(turn, has_fence, || written_keys(&self.state, [&**batch]))
            });
            if ticket.lifts_fence() {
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
        batch.admission.ticket.as_ref()
    }
}

/// Blocks until a write may pass, or a signal ends the wait.
#[inline]
pub(crate) fn wait_for_turns(ticket: &Ticket, options: &Options) -> Result<()> {
    if ticket.wait_unless(options.is_interrupted) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Locked, "a signal ended the wait for a transaction; nothing was written"))
}

pub(crate) fn turned_away() -> Error {
    Error::new(ErrorKind::Locked, TURNED_AWAY)
}

/// The keys that `batches` may change.
pub(crate) fn written_keys<'b>(state: &StoreState, batches: impl IntoIterator<Item = &'b Batch>) -> KeySet {
    let mut keys = KeySet::default();
    for Batch { contents, keyspace, admission, merges_hashes, .. } in batches {
        let mut name = state.namespaces.name_of(*keyspace).unwrap_or_default();
        if admission.is_exclusive {
            // The turn has the whole namespaces anyway, and a list of the keys would slow a load down.
            keys.add_namespace(&name);
            for operation in &contents.operations {
                if let Operation::Enter(place) = operation {
                    keys.add_namespace(&state.namespaces.name_of(place.keyspace).unwrap_or_default());
                }
            }
            continue;
        }
        let bytes = |span| contents.bytes(span);
        for operation in &contents.operations {
            match *operation {
                Operation::Put { key, .. }
                | Operation::Delete { key }
                | Operation::DeleteAny { key }
                | Operation::Increment { key, .. }
                | Operation::SetExpiry { key, .. } => keys.add_key(&name, bytes(key)),
                Operation::Rename { from, to } => {
                    keys.add_key(&name, bytes(from));
                    keys.add_key(&name, bytes(to));
                }
                Operation::DeleteRange { lower, upper } => {
                    keys.add(&name, Cut::span::<&[u8]>(&(lower.map(bytes), upper.map(bytes))));
                }
                Operation::DeleteHash { .. } => keys.add_namespace(&name),
                Operation::DropNamespace { name } => {
                    keys.add_namespace(&String::from_utf8_lossy(bytes(name)))
                }
                Operation::Enter(place) => {
                    name = state.namespaces.name_of(place.keyspace).unwrap_or_default()
                }
                Operation::PutHash { .. } if *merges_hashes => keys.add_namespace(&name),
                Operation::PutHash { .. } => {}
            }
        }
    }
    keys
}
