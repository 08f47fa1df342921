//! Converts a transaction to a batch whose conditions are its reads, and commits it.
//!
//! For each scope of a transaction, the batch gets the deleted ranges, the other writes, and a check of the
//! reads. That check has one of two forms:
//!
//! - A `Validation` lets the commit look for versions that are newer than the snapshot. It works only in the
//!   process that holds the snapshot.
//! - *Conditions* name the sequence of each key and the count of each range. They also work if the store is
//!   shared, so that another process may run the commit.
//!
//! Two callers build such a batch. They promise different things, so they choose the check differently:
//!
//! | | `Transaction` | `pentad-local-backend` |
//! | --- | --- | --- |
//! | chooses the check in | `require_reads_unchanged` | `Store::add_draft` |
//! | uses conditions | in every shared store | only if this process cannot validate |
//! | a read key has expired, with conditions | conflict | conflict |
//! | the same, with a `Validation` | no conflict | conflict |
//!
//! There is one exception: a `Transaction` adds a check for *expired deletes* to its `Validation`.
//! The commit is then a conflict if a key that it deletes has expired since the snapshot.
//!
//! After a conflict, `Store::transact` runs again in a turn. No turn can hold back an expiry, so after
//! further conflicts the turn is a lock. Under an intact lock, the commit may ignore expiries:
//!
//! - A batch with conditions replaces those on locked keys that may expire by a fence, a condition that never
//!   holds. The store removes the fence if the lock is intact.
//! - A batch with a `Validation` sets `are_reads_locked` if the lock covers all reads. The store then drops
//!   the check for expired deletes if the lock is intact.
//!
//! The check for expired deletes exists because the delete of an expired key writes nothing, so two transactions could
//! take one row.
//!
//! Invariant: the snapshots stay pinned until the commit is decided.

use std::sync::Arc;

use bytes::Bytes;
use pentad_core::draft::{HeldValue, Reads, Writes};
use pentad_core::turns::{Claim, Cut, FENCE, KeySet, RangeExtent, Span};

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

/// The keys that a transaction used in a run that ended in a conflict. Its next turn claims them.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The keys and the parts of ranges that the run has read. After a run in a turn, also the written keys.
    keys: KeySet,
    /// The keys and the whole ranges that the run has asked for. It may have read only parts of the ranges.
    requested: KeySet,
}

impl Footprint {
    /// The keys that `scopes` have read, together with the `written` keys.
    fn of(store: &Store, scopes: &[Scope], written: KeySet) -> Self {
        let mut footprint = Self { keys: written, requested: KeySet::default() };
        for scope in scopes {
            let namespace = namespace_name(store, scope);
            for span in scope.draft.reads.spans(RangeExtent::PartRead) {
                footprint.keys.add(&namespace, span);
            }
            for span in scope.draft.reads.spans(RangeExtent::Whole) {
                footprint.requested.add(&namespace, span);
            }
        }
        footprint
    }

    /// Adds the footprint to `claimed`, the keys of the next turn.
    pub(super) fn add_to(self, claimed: &mut KeySet, extent: RangeExtent) {
        claimed.extend(self.keys);
        if extent == RangeExtent::Whole {
            claimed.extend(self.requested);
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
    /// written since, a key was added to a range that was read, or a key that the transaction deletes has
    /// expired. Nothing was written then; run the
    /// transaction again. If a read of the store has failed, the commit fails with that error, even without
    /// writes.
    pub fn commit(self) -> Result<Outcome> {
        let text = "another commit changed data that the transaction read; nothing was written, run it again";
        match self.commit_in(None)? {
            CommitAttempt::Committed(outcome) => Ok(outcome),
            CommitAttempt::Conflict(_) => Err(Error::new(ErrorKind::Conflict, text)),
        }
    }

    /// Commits the transaction. `turn` has the id and the claim of its turn, if it runs in one.
    pub(super) fn commit_in(self, turn: Option<(u64, &Claim)>) -> Result<CommitAttempt> {
        let Self { store, mut scopes, durability, is_outdated, .. } = self;
        if let Some(failure) = scopes.iter().find_map(|scope| scope.failure.get()) {
            return Err(failure.clone());
        }
        // A namespace that the transaction selected may have been dropped and created again since the
        // snapshot, which would show it as empty. The next run needs only a new snapshot, so the footprint
        // has no keys.
        if is_outdated {
            return Ok(CommitAttempt::Conflict(Footprint::default()));
        }
        let (turn_id, claim) = turn.unzip();
        let lock = claim.filter(|claim| claim.is_lock());
        let mut batch = store.batch_of_transaction(durability, turn_id);
        // A transaction without writes has read one consistent view, so its batch stays empty.
        let has_writes = scopes.iter().any(|scope| !scope.draft.writes.is_empty());
        if has_writes {
            // This flag lets an intact lock waive the check for expired deletes, which only an unshared store
            // makes. `require_reads_unchanged` clears the flag if a scope has read keys outside the lock.
            batch.admission.are_reads_locked = lock.is_some() && !store.handle.is_shared();
            for scope in &mut scopes {
                let writes = scope.draft.take_writes();
                begin_keyspace(&mut batch, &scope.snapshot, writes.deleted_ranges());
                batch.contents.append_sorted(writes.into_log(), |expiry| expiry);
                require_reads_unchanged(&mut batch, &store, scope, lock)?;
            }
        }
        // The commit consumes the batch, so the written keys must be listed before a conflict is known. A run
        // without a turn, such as the first one, saves that cost.
        let written = if turn.is_some() { Some(written_keys(&store.state(), [&batch])) } else { None };
        let outcome = store.commit(batch)?;
        if outcome.applied {
            return Ok(CommitAttempt::Committed(outcome));
        }
        Ok(CommitAttempt::Conflict(Footprint::of(&store, &scopes, written.unwrap_or_default())))
    }
}

/// The name of the namespace of a scope. It is empty for the store's own keyspace, and for a dropped
/// namespace.
fn namespace_name(store: &Store, scope: &Scope) -> String {
    store.state().namespaces.name_of(scope.place().keyspace).unwrap_or_default()
}

/// Makes the batch depend on the reads of one scope. `lock` is the claim of the transaction's turn, if it is
/// a lock.
#[inline]
fn require_reads_unchanged(
    batch: &mut Batch,
    store: &Store,
    scope: &Scope,
    lock: Option<&Claim>,
) -> Result<()> {
    let reads = &scope.draft.reads;
    // A claim lists its keys under the names of their namespaces.
    let named_lock = lock.map(|claim| (claim, namespace_name(store, scope)));
    let is_locked =
        |span| named_lock.as_ref().is_some_and(|(claim, namespace)| claim.covers(namespace, &span));
    // In a shared store, even the writing process uses conditions. They stay valid if another process takes
    // over before the commit, whereas a `Validation` would then fail with an error.
    if store.handle.is_shared() {
        add_conditions(batch, reads, &scope.snapshot, is_locked)?;
    } else if !reads.is_empty() {
        batch.require_unchanged(Validation::new(&scope.snapshot, reads));
        // The check for expired deletes. The delete of a key that has expired meanwhile writes nothing, so
        // two transactions could both take the same row. `deletes_live_since` makes such a delete a conflict.
        batch.deletes_live_since = Some(scope.snapshot.pinned.view);
        batch.admission.are_reads_locked &=
            lock.is_some() && reads.spans(RangeExtent::PartRead).all(is_locked);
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

    /// Adds the reads and the writes of one keyspace to `batch`. The draft for the keyspace of this handle
    /// must come first. The keys keep the order of their first writes.
    ///
    /// If a key that was read has expired by the commit, that is a conflict, as `pentad-keyspace` promises
    /// for every place. The exception is an exclusive batch, whose transaction has locked whole namespaces.
    pub fn add_draft<V: HeldValue, E: Copy>(
        &self,
        batch: &mut Batch,
        snapshot: &Snapshot,
        reads: &Reads,
        mut writes: Writes<V, E>,
        expiry_of: impl Fn(E) -> Expiry,
    ) -> Result<()> {
        begin_keyspace(batch, snapshot, writes.deleted_ranges());
        // `last_writes` changes the draft: it leaves only the last write of each key in the log. The batch
        // needs that, because it has promised distinct keys.
        writes.last_writes();
        let payload_of =
            |value: V| value.to_bytes().expect("a draft with a stream commits as a batch").into();
        batch.contents.append_log(writes.into_log(), payload_of, expiry_of);
        if batch.admission.is_exclusive {
            // Only an expiry or an eviction changes the keys of an intact lock, so one fence replaces all
            // checks of the reads.
            if !reads.is_empty() || self.handle.is_shared() {
                add_fence(batch);
            }
        } else if !self.handle.can_validate(snapshot) {
            // Another process may run the commit, or may have committed since the snapshot.
            let nothing_is_locked = |_: Span| false;
            add_conditions(batch, reads, snapshot, nothing_is_locked)?;
        } else if !reads.is_empty() {
            // This process makes all commits, even if the store is shared. If another process takes over now,
            // the commit fails with `Conflict`, on which the caller runs the transaction again.
            batch.require_unchanged(Validation {
                is_expiry_a_conflict: true,
                ..Validation::new(snapshot, reads)
            });
        }
        Ok(())
    }
}

/// Makes the following operations of `batch` apply to the keyspace of `snapshot`, and adds the deletes of
/// ranges. These come first, because a draft keeps only those writes in a deleted range that followed the
/// delete.
fn begin_keyspace(batch: &mut Batch, snapshot: &Snapshot, deleted_ranges: Vec<Span>) {
    if snapshot.pinned.keyspace != batch.keyspace {
        batch.contents.enter(StoreKeyspace::of(snapshot));
    }
    for span in deleted_ranges {
        batch.delete_range(Cut::bounds(span));
        batch.has_distinct_keys = false;
    }
}

/// Adds a condition for each key and range that was read, which holds if that key or range is still as
/// `snapshot` shows it. An expiry would fail such a condition. So one fence replaces the conditions on locked
/// ranges, and on locked keys that have a deadline.
fn add_conditions(
    batch: &mut Batch,
    reads: &Reads,
    snapshot: &Snapshot,
    is_locked: impl Fn(Span) -> bool,
) -> Result<()> {
    let mut needs_fence = false;
    for key in reads.keys().iter() {
        // An overlong key can never exist, and its condition would be refused.
        if key.len() > crate::KEY_BYTES_MAX {
            continue;
        }
        let Some(entry) = snapshot.entry_info(key)? else {
            batch.when(key, Expect::Absent);
            continue;
        };
        if entry.deadline.is_some() && is_locked(Cut::around(Bytes::copy_from_slice(key))) {
            needs_fence = true;
        } else {
            batch.when(key, Expect::Unmodified(entry.sequence));
        }
    }
    for span in reads.ranges() {
        if is_locked(span.clone()) {
            needs_fence = true;
        } else {
            let bounds = Cut::bounds(span);
            // The range must have as many keys as before, and none that is newer than the snapshot.
            batch.when_range(bounds.clone(), snapshot.count(bounds)?, snapshot.sequence());
        }
    }
    if needs_fence {
        add_fence(batch);
    }
    Ok(())
}

/// Adds a fence. No commit has the sequence `FENCE`, so this condition never holds.
#[inline]
fn add_fence(batch: &mut Batch) {
    batch.when("", Expect::Unmodified(Sequence(FENCE)));
}
