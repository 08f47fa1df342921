//! The commit of a `Transaction`.
//!
//! The commit has three steps:
//!
//! 1. `begin_commit` checks that no read has failed. A transaction without writes ends here, at most with an
//!    empty commit that flushes earlier commits.
//! 2. The drafts go to the store in one of two forms. On the direct path, a store in this process takes the drafts
//!    as they are, and validates their reads itself (`take_drafts`). Otherwise the reads become the conditions of a
//!    batch, and the writes become its operations (`build_batch`).
//! 3. `finish_commit` turns a failed condition into a conflict, and records the result in the transaction.
//!
//! Under a lock, a fence replaces the conditions that an expiry could fail. Under an exclusive lock, it replaces the
//! conditions on all reads.
//!
//! A renewal has no effect once its key has expired. So a commit under a lock puts the renewed value again. A value
//! of over 1 MiB keeps a condition instead.
//!
//! Two kinds of steps can follow the transaction's own. *Further steps* come from the caller of `commit_with`.
//! *Steps for the catalog* come from `pentad-any`, and record the types of tables. Another transaction may define a
//! table first, which is a conflict although no read is stale. So `resume` allows a second commit without running
//! the transaction again, if the first commit has left the writes in the drafts.
//!
//! Invariant: the turn leaves the transaction when its commit begins, so a dropped commit ends the turn.

use std::sync::PoisonError;

use pentad_core::turns::{Lease, RangeExtent};

use super::part::Part;
use super::turn::{GrantedTurn, Holder, as_call, lock_lost};
use super::{Stage, Transaction};
use crate::batch::{Batch, Durability, Outcome, Step};
use crate::direct::{DirectKeyspace, Drafts};
use crate::effects::{Target, visit_steps};
use crate::error::{Error, ErrorKind, Result};
use crate::tables::{commit_plain, commit_plain_blocking};

/// A transaction with more bytes of values cannot [resume](Transaction::resume) its commit.
const RESUMABLE_BYTES_MAX: u64 = 1 << 20;

impl Transaction {
    /// Commits all writes, or none. A transaction without writes has read one view, and cannot conflict. With
    /// [`Durability::Durable`] it still makes the earlier commits durable. If the future is dropped, the
    /// outcome is unknown.
    ///
    /// # Errors
    ///
    /// - The errors of [`Keyspace::commit`](crate::Keyspace::commit).
    /// - [`ErrorKind::Conflict`] if a key that was read has changed or expired, or a key was added to a range
    ///   that was read. [`Transaction::again`] then begins the next attempt.
    /// - The error of a read, if one has failed.
    ///
    /// After an error or a dropped future, all reads and commits of this attempt fail.
    pub async fn commit(&mut self) -> Result<Outcome> {
        self.commit_and(None).await
    }

    /// Like [`Transaction::commit`], with the steps of `more` after the transaction's own. If one of their
    /// conditions does not hold, that is a conflict too. If neither the transaction nor `more` has an
    /// operation, no condition is evaluated.
    ///
    /// The options of `more` apply to the whole commit, except its durability and its turn. So after
    /// [`Batch::ensure`], every failed condition is [`ErrorKind::ConditionFailed`] instead of a conflict,
    /// also a condition on a read of the transaction.
    ///
    /// # Errors
    ///
    /// As [`Transaction::commit`].
    pub async fn commit_with(&mut self, more: Batch) -> Result<Outcome> {
        self.commit_and(Some(more)).await
    }

    /// Commits the transaction, with the steps of `more` if there are any.
    async fn commit_and(&mut self, more: Option<Batch>) -> Result<Outcome> {
        self.begin_call().await?;
        // As locals, the turn and the lease of an exclusive transaction end with this future.
        let turn = self.turn.take();
        let holder = self.holder.take();
        let has_operations = self.begin_commit(more.as_ref())?;
        if !has_operations {
            drop(turn);
            let Some(batch) = self.flush_batch() else { return Ok(nothing_written()) };
            return outcome_of_flush(self.keyspace.commit(batch).await);
        }
        let committing = async {
            // Only a batch can carry further steps, and the options that come with them.
            if more.is_none()
                && let Some((keyspace, drafts)) = self.take_drafts(turn.as_ref())
            {
                return keyspace.submit_drafts(drafts)?.await;
            }
            // Boxed, so that a direct commit does not move a large future.
            let batch = Box::pin(self.build_batch(more.unwrap_or_default(), turn.as_ref())).await?;
            commit_plain(&*self.keyspace, batch).await
        };
        let outcome = as_call(holder.as_ref().map(Holder::lease), committing).await;
        self.finish_commit(outcome)
    }

    /// Like [`Transaction::commit`], with [`Keyspace::commit_blocking`](crate::Keyspace::commit_blocking).
    ///
    /// # Errors
    ///
    /// As [`Transaction::commit`].
    pub fn commit_blocking(&mut self) -> Result<Outcome> {
        self.check_running()?;
        // Only an exclusive transaction has a lease, and must check that it still has its lock.
        let call = self.lease().map(Lease::begin_call);
        if call.is_some() {
            crate::wait(self.begin_call())?;
        }
        let turn = self.turn.take();
        let _holder = self.holder.take();
        let has_operations = self.begin_commit(None)?;
        if !has_operations {
            drop(turn);
            let Some(batch) = self.flush_batch() else { return Ok(nothing_written()) };
            return outcome_of_flush(self.keyspace.commit_blocking(batch));
        }
        let outcome = match self.take_drafts(turn.as_ref()) {
            Some((keyspace, drafts)) => keyspace.commit_drafts(drafts),
            None => crate::wait(self.build_batch(Batch::new(), turn.as_ref()))
                .and_then(|batch| commit_plain_blocking(&*self.keyspace, batch)),
        };
        self.finish_commit(outcome)
    }

    /// Takes over the reads and writes of a transaction in other namespaces of the same view. After a
    /// conflict, the turn of the next attempt covers the keys of `other` too, which
    /// [`Transaction::append_to`] does not achieve.
    ///
    /// # Errors
    ///
    /// The error of an earlier read or commit of `other`. [`ErrorKind::InvalidInput`] if `other` has another
    /// view, or uses a namespace that this transaction uses too.
    pub fn join(&mut self, other: Self) -> Result<()> {
        self.checked(other.check_committable())?;
        let is_shared = |part: &Part| self.parts.iter().any(|own| own.name == part.name);
        if other.view().sequence() != self.view().sequence() || other.parts.iter().any(is_shared) {
            let text = "only transactions in different namespaces of one view can be joined";
            return self.checked(Err(Error::new(ErrorKind::InvalidInput, text)));
        }
        self.parts.extend(other.parts);
        self.has_renewals |= other.has_renewals;
        self.has_plain_deletes |= other.has_plain_deletes;
        Ok(())
    }

    /// Ends the transaction, and adds its conditions and writes to a batch for [`Transaction::commit_with`].
    /// The batch then has the namespace of this transaction selected.
    ///
    /// # Errors
    ///
    /// As [`View::count`](crate::View::count). The error of an earlier read or commit.
    pub async fn append_to(mut self, batch: &mut Batch) -> Result<()> {
        self.check_committable()?;
        let mut own = Batch::new();
        let turn = None;
        self.add_steps(&mut own, turn).await?;
        batch.in_namespace(self.keyspace.name()).steps.extend(own.steps);
        Ok(())
    }

    /// For `pentad-any`: whether a commit with steps for the catalog of tables keeps a copy of its writes, so
    /// that [`Transaction::resume`] can follow it.
    #[doc(hidden)]
    pub fn is_resumable(&self) -> bool {
        self.written_bytes() <= RESUMABLE_BYTES_MAX
    }

    /// For `pentad-any`: allows another commit after a conflict, with the same conditions on the reads. The
    /// caller uses this if another transaction was the first to record a table in the catalog.
    ///
    /// Returns `false` if the last commit did not end in a conflict, or has used up the writes.
    #[doc(hidden)]
    pub fn resume(&mut self) -> bool {
        let is_conflict = matches!(&self.stage, Stage::Failed(error) if error.kind() == ErrorKind::Conflict);
        let can_resume = is_conflict && self.has_writes();
        if can_resume {
            self.stage = Stage::Running;
        }
        can_resume
    }

    /// Adds the conditions and writes of all parts for a commit under `turn`. Afterwards the batch has the
    /// namespace of the first part selected again.
    async fn add_steps(&mut self, batch: &mut Batch, turn: Option<&GrantedTurn>) -> Result<()> {
        let lock = if is_lock(turn) { self.retries.claim() } else { None };
        let part_count = self.parts.len();
        for index in 0..part_count {
            self.parts[index].add_steps(batch, lock).await?;
            if part_count > 1 {
                // Select the namespace of the next part, or that of the first part after the last one.
                let next_index = (index + 1) % part_count;
                batch.in_namespace(&self.parts[next_index].name);
            }
        }
        Ok(())
    }

    /// Fails if an earlier commit or a read has failed.
    fn check_committable(&self) -> Result<()> {
        self.check_running()?;
        let Some(error) = self.failure.get() else { return Ok(()) };
        let error = error.clone().with_unknown_outcome(false);
        Err(error.context("nothing was written, because a read of the transaction failed"))
    }

    /// Enters the stage `Committing`. Returns `false` instead if there is nothing to commit.
    fn begin_commit(&mut self, more: Option<&Batch>) -> Result<bool> {
        self.check_committable()?;
        if !self.has_writes() && more.is_none_or(Batch::is_empty) {
            return Ok(false);
        }
        self.stage = Stage::Committing;
        Ok(true)
    }

    /// The empty batch with which a transaction without writes makes the earlier commits durable. `None` if
    /// the transaction neither asks for durability nor is exclusive: it is then a plain read, and must not
    /// wait for the disk.
    fn flush_batch(&self) -> Option<Batch> {
        let is_needed = match self.durability {
            Durability::Durable => true,
            Durability::Default => self.exclusive_claim().is_some(),
            Durability::Deferred => false,
        };
        if !is_needed {
            return None;
        }
        let mut batch = Batch::new();
        batch.durability = self.durability;
        Some(batch)
    }

    /// Takes the writes out of the parts for a commit on the direct path. Returns `None`, and takes nothing,
    /// if the commit needs a batch.
    fn take_drafts(&mut self, turn: Option<&GrantedTurn>) -> Option<(&dyn DirectKeyspace, Drafts<'_>)> {
        let keyspace = self.keyspace.direct()?;
        let is_exclusive = turn.is_some() && self.exclusive_claim().is_some();
        let needs_batch = if is_exclusive {
            // Only a batch can renew a key that has expired, by putting its value again.
            self.has_renewals || !keyspace.takes_exclusive_drafts()
        } else {
            // Only a batch can have a fence for some of its keys. A batch also leaves the writes in the
            // drafts, so that a commit with steps for the catalog can be resumed.
            is_lock(turn) || (!self.catalog_steps.is_empty() && self.is_resumable())
        };
        // A part with an upload needs a batch too. A store that several processes share may have to pass the
        // upload to another process, which cannot validate a draft. Kept deadlines are read for a batch only.
        let is_direct = |part: &Part| {
            !part.has_streams
                && part.kept_deadlines.is_empty()
                && keyspace.can_validate(&part.name, &*part.view)
        };
        // Only a batch is cut around the tables that exist at the commit.
        let must_spare_tables = self.has_plain_deletes && self.parts.iter().any(Part::may_have_tables);
        if needs_batch || must_spare_tables || !self.parts.iter().all(is_direct) {
            return None;
        }
        // The commit takes the writes away, so note their keys for the turn of the next attempt. A first
        // attempt has no turn and usually succeeds, so it skips this cost.
        if turn.is_some() && !is_exclusive {
            for part in &self.parts {
                part.add_keys(&mut self.targets, RangeExtent::PartRead);
            }
        }
        self.retries.begin_commit();
        let namespaces = self.parts.iter_mut().map(Part::take_draft).collect();
        let turn = turn.map(|granted| granted.turn.id);
        let steps = std::mem::take(&mut self.catalog_steps);
        let durability = self.durability;
        Some((keyspace, Drafts { namespaces, steps, durability, turn, is_exclusive, is_impatient: false }))
    }

    /// Builds the batch of the commit from `batch`, which has the caller's further steps. The transaction's
    /// conditions and writes come first, then those further steps, and last the steps for the catalog.
    async fn build_batch(&mut self, mut batch: Batch, turn: Option<&GrantedTurn>) -> Result<Batch> {
        batch.durability = self.durability;
        batch.turn = turn.map(|granted| granted.turn.id);
        let further_steps = std::mem::take(&mut batch.steps);
        self.note_targets(&further_steps);
        self.add_steps(&mut batch, turn).await?;
        batch.steps.extend(further_steps);
        batch.steps.append(&mut self.catalog_steps);
        self.retries.begin_commit();
        Ok(batch)
    }

    /// Adds the keys that `steps` write to `targets`, so that the turn of the next attempt covers them. Only
    /// the steps before the first selection of a namespace count.
    fn note_targets(&mut self, steps: &[Step]) {
        let own_count = steps.iter().take_while(|step| !matches!(step, Step::InNamespace(_))).count();
        visit_steps(self.keyspace.name(), &steps[..own_count], &mut |effect| {
            // A turn on a whole namespace would hold up all of its writers.
            if !matches!(effect.target, Target::All)
                && let Some(span) = effect.written_span()
            {
                self.targets.add(effect.namespace, span);
            }
        });
    }

    /// Ends a commit. A success discards the writes. A failed condition becomes a conflict. The transaction
    /// keeps any error, and returns it from later calls.
    fn finish_commit(&mut self, outcome: Result<Outcome>) -> Result<Outcome> {
        let text = "another commit changed data that the transaction read; nothing was written, run it again";
        let error = match outcome {
            Ok(outcome) if outcome.applied => {
                for part in &mut self.parts {
                    if !part.draft().writes.is_empty() {
                        drop(part.draft().take_writes());
                        part.kept_deadlines.clear();
                    }
                    part.tables.get_mut().unwrap_or_else(PoisonError::into_inner).clear_deletes();
                }
                self.has_plain_deletes = false;
                self.stage = Stage::Running;
                return Ok(outcome);
            }
            // The commit was not applied. No other commit can change the keys of an exclusive transaction
            // while it has its lock.
            Ok(_) if self.exclusive_claim().is_some() => lock_lost(),
            Ok(_) => Error::new(ErrorKind::Conflict, text),
            Err(error) => error,
        };
        self.stage = Stage::Failed(error.clone());
        Err(error)
    }
}

/// The outcome of a transaction without writes.
fn nothing_written() -> Outcome {
    Outcome { applied: true, ..Outcome::default() }
}

/// The outcome of a transaction without writes, given the outcome of its empty batch.
fn outcome_of_flush(outcome: Result<Outcome>) -> Result<Outcome> {
    match outcome {
        // A handle that may not write has no commits to flush.
        Err(error) if matches!(error.kind(), ErrorKind::ReadOnly | ErrorKind::PermissionDenied) => {
            Ok(nothing_written())
        }
        outcome => outcome.map(|_| nothing_written()),
    }
}

fn is_lock(turn: Option<&GrantedTurn>) -> bool {
    turn.is_some_and(|granted| granted.is_lock)
}
