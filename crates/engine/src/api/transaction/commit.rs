//! Converts a transaction to a batch whose conditions are its reads, and commits it.
//!
//! Invariant: the snapshots stay pinned until the commit is decided.

use std::sync::Arc;

use pentad_turns::{Claim, Cut, FENCE, KeySet, Span};

use super::Transaction;
use super::rows::Dependency;
use crate::error::{Error, ErrorKind, Result};
use crate::numbers::Sequence;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Batch, Expect, Outcome, Reads};
use crate::write::turns::written_keys;

/// The keys of a run that had a conflict.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    keys: KeySet,
    /// The whole ranges, of which the run may have read only parts.
    requested: KeySet,
}

impl Footprint {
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
        self.commit_in(None)?.map_err(|_| Error::new(ErrorKind::Conflict, text))
    }

    /// Commits in a turn, given by its id and its claim. The inner error is a conflict.
    pub(super) fn commit_in(self, turn: Option<(u64, &Claim)>) -> Result<Result<Outcome, Footprint>> {
        let Self { store, mut scopes, durability, is_outdated, dependency, .. } = self;
        if let Some(failure) = scopes.iter().find_map(|scope| scope.reports.lock().failure.clone()) {
            return Err(failure);
        }
        if is_outdated {
            return Ok(Err(Footprint::default()));
        }
        let name_of =
            |reads: &Reads| store.state().namespaces.name_of(reads.place.keyspace).unwrap_or_default();
        let mut batch = Batch::new();
        (batch.durability, batch.keyspace) = (durability, store.keyspace());
        batch.in_turn(turn.map(|(id, _)| id));
        batch.has_distinct_keys = true;
        let reads: Arc<[Reads]> = scopes.iter_mut().map(|scope| scope.take_reads()).collect();
        if scopes.iter().any(|scope| !scope.writes.is_empty()) {
            for (at, (scope, reads)) in scopes.iter_mut().zip(&*reads).enumerate() {
                if at > 0 {
                    batch.contents.enter(reads.place);
                }
                std::mem::take(&mut scope.writes).append_to(&mut batch);
                if store.handle.is_shared() {
                    let lock =
                        turn.filter(|(_, claim)| claim.is_lock()).map(|(_, claim)| (claim, name_of(reads)));
                    let is_locked =
                        |span| lock.as_ref().is_some_and(|(claim, name)| claim.covers(name, &span));
                    add_conditions(&mut batch, reads, &scope.snapshot, is_locked)?;
                }
            }
            if !store.handle.is_shared() {
                batch.require_unchanged(Arc::clone(&reads));
                // Only `transact` hides this conflict.
                let has_reads = reads.iter().any(|reads| !(reads.keys.is_empty() && reads.ranges.is_empty()));
                batch.deletes_live_since =
                    (has_reads && matches!(dependency, Dependency::PartRead)).then_some(reads[0].view);
                batch.admission.are_reads_locked = turn.is_some_and(|(_, claim)| {
                    claim.is_lock()
                        && reads.iter().all(|reads| {
                            let name = name_of(reads);
                            spans_of(reads).all(|span| claim.covers(&name, &span))
                        })
                });
            }
        }
        // The commit takes the batch, and a first run should not pay for a list of its keys.
        let written = turn.map(|_| written_keys(&store.state(), [&batch]));
        let outcome = store.commit(batch)?;
        if outcome.applied {
            return Ok(Ok(outcome));
        }
        let (mut keys, mut requested) = (written.unwrap_or_default(), KeySet::default());
        for (scope, reads) in scopes.iter().zip(&*reads) {
            let name = name_of(reads);
            spans_of(reads).for_each(|span| keys.add(&name, span));
            scope.reports.lock().requested.iter().for_each(|bounds| requested.add(&name, Cut::span(&bounds)));
        }
        Ok(Err(Footprint { keys, requested }))
    }
}

fn spans_of(reads: &Reads) -> impl Iterator<Item = Span> {
    reads.keys.iter().map(|key| Cut::around(key.clone().into())).chain(reads.ranges.iter().map(Cut::span))
}

/// The leader of a shared store may be another process, in which the snapshot pins nothing. An expiry would fail
/// a condition, so locked keys get a fence instead.
fn add_conditions(
    batch: &mut Batch,
    reads: &Reads,
    snapshot: &Snapshot,
    is_locked: impl Fn(Span) -> bool,
) -> Result<()> {
    let mut needs_fence = false;
    for key in &reads.keys {
        match snapshot.entry_info(key)? {
            Some(info) if info.deadline.is_some() && is_locked(Cut::around(key.clone().into())) => {
                needs_fence = true
            }
            info => {
                _ = batch.when(key, info.map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence)))
            }
        }
    }
    for bounds in &reads.ranges {
        if is_locked(Cut::span(bounds)) {
            needs_fence = true;
        } else {
            batch.when_range(bounds.clone(), snapshot.count(bounds.clone())?, snapshot.sequence());
        }
    }
    if needs_fence {
        batch.when("", Expect::Unmodified(Sequence(FENCE)));
    }
    Ok(())
}
