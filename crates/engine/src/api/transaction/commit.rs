//! Converts a transaction to a batch whose conditions are its reads, and commits it.
//!
//! Invariant: the snapshots stay pinned until the commit is decided.

use std::sync::Arc;

use super::Transaction;
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::Bounds;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Batch, Expect, Outcome, Reads};

/// The reads of a run that had a conflict, in one keyspace. Keys lack the number of their namespace.
#[derive(Debug)]
#[expect(dead_code, reason = "a run begins without regard to the one before it")]
pub(crate) struct Footprint {
    pub(crate) reads: Reads,
    /// The whole ranges, of which the run may have read only parts. They are merged and ascending.
    pub(crate) requested: Vec<Bounds>,
}

pub(super) fn conflict() -> Error {
    let text = "another commit changed data that the transaction read; nothing was written, run it again";
    Error::new(ErrorKind::Conflict, text)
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
        self.commit_with(Batch::new())?.map_err(|_| conflict())
    }

    /// Commits with the settings of `batch`, which has no operations. The inner error is a conflict.
    pub(crate) fn commit_with(self, mut batch: Batch) -> Result<Result<Outcome, Vec<Footprint>>> {
        let Self { store, mut scopes, durability, is_outdated, .. } = self;
        if let Some(failure) = scopes.iter().find_map(|scope| scope.reports.lock().failure.clone()) {
            return Err(failure);
        }
        if is_outdated {
            return Ok(Err(Vec::new()));
        }
        batch.durability = durability.or(batch.durability);
        batch.has_distinct_keys = true;
        let reads: Arc<[Reads]> = scopes.iter_mut().map(|scope| scope.take_reads()).collect();
        if scopes.iter().any(|scope| !scope.writes.is_empty()) {
            for (at, (scope, reads)) in scopes.iter_mut().zip(&*reads).enumerate() {
                if at > 0 {
                    batch.contents.enter(reads.place);
                }
                std::mem::take(&mut scope.writes).append_to(&mut batch);
                if store.handle.is_shared() {
                    add_conditions(&mut batch, reads, &scope.snapshot)?;
                }
            }
            if !store.handle.is_shared() {
                batch.require_unchanged(Arc::clone(&reads));
            }
        }
        let outcome = store.commit(batch)?;
        if outcome.applied {
            return Ok(Ok(outcome));
        }
        let footprints = scopes.iter().zip(&*reads).map(|(scope, reads)| Footprint {
            reads: reads.clone(),
            requested: scope.reports.lock().requested.iter().collect(),
        });
        Ok(Err(footprints.collect()))
    }
}

/// The leader of a shared store may be another process, in which the snapshot pins nothing.
fn add_conditions(batch: &mut Batch, reads: &Reads, snapshot: &Snapshot) -> Result<()> {
    for key in &reads.keys {
        let info = snapshot.entry_info(key)?;
        batch.when(key, info.map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence)));
    }
    for bounds in &reads.ranges {
        batch.when_range(bounds.clone(), snapshot.count(bounds.clone())?, snapshot.sequence());
    }
    Ok(())
}
