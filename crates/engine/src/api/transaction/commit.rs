//! Converts a transaction to a batch whose conditions are its reads, and commits it.
//!
//! Invariant: the snapshots stay pinned until the commit is decided.

use std::sync::Arc;

use bytes::Bytes;
use pentad_draft::{Dependency, HeldValue, Reads, Writes};
use pentad_turns::{Claim, Cut, FENCE, KeySet, Span};

use super::Transaction;
use super::scope::Scope;
use crate::api::store::Store;
use crate::error::{Error, ErrorKind, Result};
use crate::numbers::Sequence;
use crate::options::Durability;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Batch, Expect, Expiry, Outcome, StoreKeyspace, Validation};
use crate::write::turns::written_keys;

/// How the commit of a transaction has ended, unless it has failed with an error.
pub(super) enum CommitAttempt {
    Committed(Outcome),
    /// Another commit has changed data that the transaction read. Nothing was written.
    Conflict(Footprint),
}

/// The keys of a run that had a conflict.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    keys: KeySet,
    /// The whole ranges, of which the run may have read only parts.
    requested: KeySet,
}

impl Footprint {
    /// The keys of these scopes that were read, together with the `written` keys.
    fn of(store: &Store, scopes: &[Scope], written: KeySet) -> Self {
        let mut footprint = Self { keys: written, requested: KeySet::default() };
        for scope in scopes {
            let name = namespace_name(store, scope);
            for span in scope.draft.reads.spans(false) {
                footprint.keys.add(&name, span);
            }
            for span in scope.draft.reads.spans(true) {
                footprint.requested.add(&name, span);
            }
        }
        footprint
    }

    pub(super) fn add_to(self, keys: &mut KeySet, has_whole_ranges: bool) {
        keys.extend(self.keys);
        if has_whole_ranges {
            keys.extend(self.requested);
        }
    }
}

impl Transaction {
    /// Commits all writes in one commit, or none of them. A transaction without writes commits without
    /// validation, because it has read a consistent view.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`](crate::Store::commit). [`ErrorKind::Conflict`] when a key that was read has been
    /// written since, or a key was added to a range that was read. Nothing was written then; run the transaction
    /// again. If a read of the store has failed, the commit fails with that error, even without writes.
    pub fn commit(self) -> Result<Outcome> {
        let text = "another commit changed data that the transaction read; nothing was written, run it again";
        match self.commit_in(None)? {
            CommitAttempt::Committed(outcome) => Ok(outcome),
            CommitAttempt::Conflict(_) => Err(Error::new(ErrorKind::Conflict, text)),
        }
    }

    /// Commits in a turn, given by its id and its claim.
    pub(super) fn commit_in(self, turn: Option<(u64, &Claim)>) -> Result<CommitAttempt> {
        let Self { store, mut scopes, durability, is_outdated, dependency, .. } = self;
        if let Some(failure) = scopes.iter().find_map(|scope| scope.failure.get()) {
            return Err(failure.clone());
        }
        if is_outdated {
            return Ok(CommitAttempt::Conflict(Footprint::default()));
        }
        let lock = turn.map(|(_, claim)| claim).filter(|claim| claim.is_lock());
        let mut batch = store.batch_of_transaction(durability, turn.map(|(id, _)| id));
        if scopes.iter().any(|scope| !scope.draft.writes.is_empty()) {
            batch.admission.are_reads_locked = lock.is_some() && !store.handle.is_shared();
            for scope in &mut scopes {
                let writes = scope.draft.take_writes();
                begin_keyspace(&mut batch, &scope.snapshot, writes.deleted_ranges());
                batch.contents.append_sorted(writes.into_log(), |expiry| expiry);
                require_reads_unchanged(&mut batch, &store, scope, lock, dependency)?;
            }
        }
        // The commit takes the batch, and a first run should not pay for a list of its keys.
        let written = turn.map(|_| written_keys(&store.state(), [&batch]));
        let outcome = store.commit(batch)?;
        if outcome.applied {
            return Ok(CommitAttempt::Committed(outcome));
        }
        Ok(CommitAttempt::Conflict(Footprint::of(&store, &scopes, written.unwrap_or_default())))
    }
}

/// The name of the namespace of a scope. It is empty for the store's own keyspace, and for a dropped namespace.
fn namespace_name(store: &Store, scope: &Scope) -> String {
    store.state().namespaces.name_of(scope.place().keyspace).unwrap_or_default()
}

/// Makes the batch depend on the reads of one scope. `lock` is the claim of the transaction's turn, if it is a lock.
#[inline]
fn require_reads_unchanged(
    batch: &mut Batch,
    store: &Store,
    scope: &Scope,
    lock: Option<&Claim>,
    dependency: Dependency,
) -> Result<()> {
    let reads = &scope.draft.reads;
    let lock = lock.map(|claim| (claim, namespace_name(store, scope)));
    let is_locked = |span| lock.as_ref().is_some_and(|(claim, name)| claim.covers(name, &span));
    if store.handle.is_shared() {
        add_conditions(batch, reads, &scope.snapshot, is_locked)?;
    } else if !reads.is_empty() {
        batch.require_unchanged(Validation::new(&scope.snapshot, reads));
        // Only `transact` hides this conflict.
        batch.deletes_live_since = (dependency == Dependency::PartRead).then_some(scope.snapshot.pinned.view);
        batch.admission.are_reads_locked &= lock.is_some() && reads.spans(false).all(is_locked);
    }
    Ok(())
}

/// For `pentad-local-backend`, whose transactions have drafts of their own.
#[doc(hidden)]
impl Store {
    /// Whether `snapshot` shows this keyspace of this open store.
    pub fn is_source_of(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&self.state(), &snapshot.pinned.state) && self.keyspace() == snapshot.pinned.keyspace
    }

    /// An empty batch for the drafts of one transaction.
    pub fn batch_of_transaction(&self, durability: Option<Durability>, turn: Option<u64>) -> Batch {
        let mut batch = Batch::new();
        self.prepare_for_transaction(&mut batch, durability, turn);
        batch
    }

    /// Prepares an empty batch for the drafts of one transaction, in place.
    #[inline]
    pub fn prepare_for_transaction(
        &self,
        batch: &mut Batch,
        durability: Option<Durability>,
        turn: Option<u64>,
    ) {
        batch.durability = durability;
        batch.keyspace = self.keyspace();
        batch.has_distinct_keys = true;
        batch.in_turn(turn);
    }

    /// Adds the draft of one keyspace; that of this handle must come first. The keys keep the order of their first
    /// writes. An expiry of a key that was read is a conflict, unless the batch is exclusive.
    pub fn add_draft<V: HeldValue, E: Copy>(
        &self,
        batch: &mut Batch,
        snapshot: &Snapshot,
        reads: &Reads,
        mut writes: Writes<V, E>,
        expiry_of: impl Fn(E) -> Expiry,
    ) -> Result<()> {
        begin_keyspace(batch, snapshot, writes.deleted_ranges());
        writes.last_writes();
        let payload_of =
            |value: V| value.to_bytes().expect("a draft with a stream commits as a batch").into();
        batch.contents.append_log(writes.into_log(), payload_of, expiry_of);
        if batch.admission.is_exclusive {
            // Only an expiry or an eviction changes the keys of an intact lock.
            if !reads.is_empty() || self.handle.is_shared() {
                batch.when("", Expect::Unmodified(Sequence(FENCE)));
            }
        } else if !self.handle.can_validate(snapshot) {
            add_conditions(batch, reads, snapshot, |_| false)?;
        } else if !reads.is_empty() {
            batch.require_unchanged(Validation {
                is_expiry_a_conflict: true,
                ..Validation::new(snapshot, reads)
            });
        }
        Ok(())
    }
}

/// Selects the keyspace of `snapshot`, and deletes ranges in it.
fn begin_keyspace(batch: &mut Batch, snapshot: &Snapshot, deleted_ranges: Vec<Span>) {
    if snapshot.pinned.keyspace != batch.keyspace {
        batch.contents.enter(StoreKeyspace::of(snapshot));
    }
    for span in deleted_ranges {
        batch.delete_range(Cut::bounds(span));
        batch.has_distinct_keys = false;
    }
}

/// Adds a condition for each key and range that was read. A shared store needs these, because its leader may be another
/// process, in which the snapshot pins nothing. An expiry would fail a condition, so locked keys get a fence instead.
fn add_conditions(
    batch: &mut Batch,
    reads: &Reads,
    snapshot: &Snapshot,
    is_locked: impl Fn(Span) -> bool,
) -> Result<()> {
    let mut needs_fence = false;
    // A longer key can never exist, and its condition would be refused.
    for key in reads.keys().iter().filter(|key| key.len() <= crate::KEY_BYTES_MAX) {
        let expected = match snapshot.entry_info(key)? {
            Some(info) if info.deadline.is_some() && is_locked(Cut::around(Bytes::copy_from_slice(key))) => {
                needs_fence = true;
                continue;
            }
            Some(info) => Expect::Unmodified(info.sequence),
            None => Expect::Absent,
        };
        batch.when(key, expected);
    }
    for span in reads.ranges() {
        if is_locked(span.clone()) {
            needs_fence = true;
        } else {
            let bounds = Cut::bounds(span);
            batch.when_range(bounds.clone(), snapshot.count(bounds)?, snapshot.sequence());
        }
    }
    if needs_fence {
        batch.when("", Expect::Unmodified(Sequence(FENCE)));
    }
    Ok(())
}
