//! Keeps compactions pending until the next checkpoint, so that a crash finds a usable checkpoint.
//!
//! A checkpoint is a saved copy of the indexes. It holds addresses, so it fits only a catalog that still
//! lists its segments. An open cannot adapt it to the outputs of a compaction: the keys of the removed
//! entries are gone, so the open cannot tell which parts of the index belong to them. A compaction therefore
//! reaches the disk in two steps:
//!
//! 1. The compaction replaces its inputs in memory only, and is then *pending*. The catalog on disk still
//!    lists the inputs, which are *obsolete*. A crash undoes the compaction: the open removes its outputs.
//! 2. The next checkpoint covers the outputs. One catalog generation then commits all pending compactions,
//!    and the obsolete segments are removed.
//!
//! A checkpoint is due when the obsolete segments take twice the bytes that the log may grow between two
//! checkpoints. The store checks this after each compaction, so the inputs of one compaction may exceed that
//! bound. A pause in the writes, `Store::compact`, a sort and a close commit at once.
//!
//! Invariants:
//! - A file stays for as long as the catalog on disk lists it.
//! - No commit in the log relies on a pending compaction. So [`super::sweep`] keeps the range tombstones that
//!   obsolete segments need.
//! - Space comes first. If the disk has little of it, or a checkpoint fails, the store commits without a
//!   checkpoint. An open then reads the whole log, until the next checkpoint is written.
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

/// The result of a checkpoint. A failed checkpoint costs only time at the next open, so some callers ignore
/// it.
#[derive(Debug)]
pub(super) enum CheckpointOutcome {
    NotDue,
    Written,
    Failed(Error),
}

impl Maintenance {
    pub(super) fn has_pending(&self) -> bool {
        !self.state.log.catalog.obsolete().is_empty()
    }

    /// Whether compactions can stay pending if `more_bytes` of further segments become obsolete. There must
    /// be a checkpoint to preserve, and the disk must have ample space.
    pub(super) fn may_defer(&self, more_bytes: u64) -> bool {
        let state = &self.state;
        let Some((checkpoint_file_bytes, _)) = self.checkpoints.current() else { return false };
        // The disk needs space for as many obsolete bytes again, for the next checkpoint, and for the writes
        // that arrive until the next check.
        let obsolete_bytes = self.obsolete_bytes.load(Ordering::Relaxed) + more_bytes;
        let bytes_for_writes = SEGMENTS_LEFT * state.options.segment_bytes;
        let needed = obsolete_bytes + checkpoint_file_bytes + bytes_for_writes;
        // `u64::MAX` turns automatic checkpoints off.
        let writes_checkpoints = state.options.checkpoint_bytes < u64::MAX;
        writes_checkpoints && state.log.reserve.free_bytes().is_none_or(|free| free >= needed)
    }

    /// Writes a catalog generation with `change` and all pending compactions, and removes the obsolete
    /// segments. The caller must then replace or remove the checkpoint, which no longer fits.
    pub(super) fn commit_catalog(&self, change: impl Fn(&mut Catalog)) -> Result<(), WriteFailure> {
        let state = &self.state;
        let obsolete = state.log.reserve.run_with_reserve(|_| state.log.catalog.commit(&change))?;
        for description in obsolete {
            state
                .log
                .catalog
                .discard(description.id, &state.dir.join(names::segment(description.id, description.kind)));
        }
        self.obsolete_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Commits any pending compactions, which frees the space of the obsolete segments. Removes the
    /// checkpoint, because it needs those segments.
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

    /// Writes a checkpoint, and commits the pending compactions even if the checkpoint fails. Returns an
    /// error only if the compactions could not be committed.
    fn commit_with_checkpoint(&self, limit: GarbageLimit) -> Result<CheckpointOutcome> {
        let outcome = match self.checkpoint_locked(limit) {
            Ok(()) => CheckpointOutcome::Written,
            // The store is being closed, and the close commits the pending compactions.
            Err(error) if error.kind() == ErrorKind::Closed => return Ok(CheckpointOutcome::Failed(error)),
            // The store can no longer write, so the compactions stay pending.
            Err(error) if self.has_pending() && self.state.lifecycle.check_writable().is_err() => {
                return Err(error);
            }
            Err(error) => CheckpointOutcome::Failed(error),
        };
        // A written checkpoint has committed the compactions already, and this call then does nothing.
        self.commit_without_checkpoint()?;
        Ok(outcome)
    }

    /// Frees the obsolete segments if the disk needs their space, and writes a checkpoint if one is due. An
    /// error means that the pending compactions could not be committed. The caller must hold the compaction
    /// lock.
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
        // The obsolete segments are gone, so the range tombstones that only they needed can go too.
        if had_pending && !self.has_pending() {
            self.state.background_errors.record("removing range tombstones", self.retire_ranges());
        }
        Ok(outcome)
    }

    /// Takes the compaction lock and runs [`Self::checkpoint_if_due_locked`], but reports a failed checkpoint
    /// as an error too. Returns `false`, without taking the lock, if no compaction is pending and no
    /// checkpoint is due.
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
