//! Keeps compactions pending until the next checkpoint, so that a crash finds a usable checkpoint.
//!
//! A checkpoint holds addresses, so it fits only a catalog that still lists its segments. A *pending*
//! compaction has replaced its inputs in memory only. The catalog on disk still lists these *obsolete*
//! segments. The next checkpoint covers the outputs, and one catalog generation then *commits* all pending
//! compactions. A crash before that undoes them: the open removes their outputs like those of any
//! interrupted compaction.
//!
//! A checkpoint is due when the obsolete segments take twice the interval between checkpoints. The store
//! checks this after each compaction, so the inputs of one compaction may exceed that bound. A pause in the
//! writes, `Store::compact`, a sort and a close commit at once.
//!
//! A compaction stays pending only while the free space exceeds the obsolete segments, a checkpoint and
//! sixteen segments together. With less space, or after a failed background checkpoint, the store commits
//! without a checkpoint. An open then reads the whole log, until the next checkpoint is written.
//!
//! An open cannot repair the old checkpoint from the outputs. The keys of the removed entries are gone, so
//! the open cannot tell which slots and counts belong to dropped keys.
//!
//! Invariants:
//! - A file stays for as long as the catalog on disk lists it.
//! - No commit in the log relies on a pending compaction. So [`super::sweep`] keeps the range tombstones that
//!   obsolete segments need.
//! - Space comes first. If the disk has little of it, or a checkpoint fails, the store commits without a
//!   checkpoint. That costs only time at the next open.
//!
//! The compaction lock guards every change of the pending compactions.

use std::sync::atomic::Ordering;

use super::compaction::GarbageLimit;
use super::tasks::Maintenance;
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::Catalog;
use crate::format::names;
use crate::log::reserve::SEGMENTS_LEFT;
use crate::log::writer::WriteFailure;

/// What became of a checkpoint. A failed checkpoint costs only time at the next open, so some callers ignore it.
#[derive(Debug)]
pub(super) enum CheckpointOutcome {
    NotDue,
    Written,
    Failed(Error),
}

impl Maintenance {
    /// Whether a compaction is pending.
    pub(super) fn has_pending(&self) -> bool {
        !self.state.log.catalog.obsolete().is_empty()
    }

    /// Whether compactions can stay pending with `more_bytes` of further obsolete segments. There must be a
    /// checkpoint to preserve. The disk must have space for as many obsolete bytes again, for the next
    /// checkpoint, and for the writes that arrive until the next check.
    pub(super) fn may_defer(&self, more_bytes: u64) -> bool {
        let state = &self.state;
        let Some((checkpoint_bytes, _)) = self.checkpoints.current() else { return false };
        let obsolete_bytes = self.obsolete_bytes.load(Ordering::Relaxed) + more_bytes;
        let needed = obsolete_bytes + checkpoint_bytes + SEGMENTS_LEFT * state.options.segment_bytes;
        state.options.checkpoint_bytes < u64::MAX
            && state.log.reserve.free_bytes().is_none_or(|free| free >= needed)
    }

    /// Writes a catalog generation with `change` and all pending compactions, and removes the obsolete
    /// segments. The caller must then replace or remove the checkpoint, which no longer fits.
    pub(super) fn commit_catalog(&self, change: impl Fn(&mut Catalog)) -> Result<(), WriteFailure> {
        let state = &self.state;
        let obsolete = state.log.reserve.run_with_reserve(|_| state.log.catalog.commit(&change))?;
        for record in obsolete {
            state.log.catalog.discard(record.id, &state.dir.join(names::segment(record.id, record.kind)));
        }
        self.obsolete_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Commits the pending compactions, and gives up the checkpoint for their space.
    pub(super) fn commit_without_checkpoint(&self) -> Result<()> {
        if self.has_pending() {
            self.state.lifecycle.check_writable()?;
            self.commit_catalog(|_| {}).map_err(|failure| self.committer.note_failure(failure))?;
            self.remove_unusable_checkpoints();
        }
        Ok(())
    }

    /// Commits the pending compactions with a new checkpoint, or without one if that fails. The statistics
    /// report a failed checkpoint.
    pub(super) fn commit_pending(&self) -> Result<()> {
        if self.has_pending() {
            self.commit_with_checkpoint(GarbageLimit::Idle)?;
        }
        Ok(())
    }

    /// Writes a checkpoint, and commits the pending compactions even if the checkpoint fails. An error means that they
    /// could not be committed.
    fn commit_with_checkpoint(&self, limit: GarbageLimit) -> Result<CheckpointOutcome> {
        let outcome = match self.checkpoint_locked(limit) {
            Ok(()) => CheckpointOutcome::Written,
            // The close commits the pending compactions.
            Err(error) if error.kind() == ErrorKind::Closed => return Ok(CheckpointOutcome::Failed(error)),
            Err(error) if self.has_pending() && self.state.lifecycle.check_writable().is_err() => {
                return Err(error);
            }
            Err(error) => CheckpointOutcome::Failed(error),
        };
        self.commit_without_checkpoint()?;
        Ok(outcome)
    }

    /// Frees the obsolete segments if the disk needs their space, and writes a checkpoint if one is due. An error means
    /// that the pending compactions could not be committed. The caller must hold the compaction lock.
    pub(super) fn checkpoint_if_due_locked(&self, limit: GarbageLimit) -> Result<CheckpointOutcome> {
        let had_pending = self.has_pending();
        if had_pending && !self.may_defer(0) {
            self.commit_without_checkpoint()?;
        }
        let outcome = if self.checkpoint_is_due(limit) {
            self.commit_with_checkpoint(limit)?
        } else {
            CheckpointOutcome::NotDue
        };
        if had_pending && !self.has_pending() {
            self.state.background_errors.record("removing range tombstones", self.retire_ranges());
        }
        Ok(outcome)
    }

    /// Takes the compaction lock and runs [`Self::checkpoint_if_due_locked`], but reports a failed checkpoint as
    /// an error too. Returns `false`, without taking the lock, if no compaction is pending and no checkpoint is
    /// due.
    pub(super) fn checkpoint_if_due(&self, limit: GarbageLimit) -> Result<bool> {
        if !self.has_pending() && !self.checkpoint_is_due(limit) {
            return Ok(false);
        }
        let _compacting = self.state.exclude_compaction();
        match self.checkpoint_if_due_locked(limit)? {
            CheckpointOutcome::NotDue | CheckpointOutcome::Written => Ok(true),
            CheckpointOutcome::Failed(error) => Err(error),
        }
    }
}
