//! `Snapshotter`: takes snapshots of the store while entries are applied, and holds the newest snapshot.
//!
//! The group calls `take` or `take_with`, for example before it purges its log. The work runs on a thread
//! that may block. It writes a backup of the store, which shows one *moment* between two commits, and then
//! replaces the newest snapshot (`keep`). The applier also calls `keep`, for a snapshot that it has installed
//! from another node. openraft takes the newest snapshot from here when it has to send one.
//!
//! Invariants: only one snapshot is taken at a time. Applying stops only while the moment of the snapshot is
//! fixed, not while the snapshot waits for a compaction or copies files. The newest snapshot is kept until a
//! newer one is complete, whether taken here or received from another node.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use super::directory::GroupDirectory;
use super::snapshot::SnapshotFiles;
use super::state::ReplicaState;
use crate::env;
use crate::error::{Error, ErrorKind, Result};

/// The effect of a request for a snapshot if the newest snapshot already has the last applied entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfCurrent {
    /// Returns that snapshot.
    Reuse,
    /// Takes a new snapshot. That releases the files which the store has compacted since the last snapshot.
    Replace,
}

/// The newest snapshot, and the means to take another.
pub(crate) struct Snapshotter {
    group: Arc<GroupDirectory>,
    replica: Arc<ReplicaState>,
    newest: Mutex<Option<Arc<SnapshotFiles>>>,
    /// Held while a snapshot is taken.
    taking: Arc<tokio::sync::Mutex<()>>,
}

impl Snapshotter {
    pub(super) fn new(
        group: Arc<GroupDirectory>,
        replica: Arc<ReplicaState>,
        newest: Option<Arc<SnapshotFiles>>,
    ) -> Arc<Self> {
        Arc::new(Self { group, replica, newest: Mutex::new(newest), taking: Arc::default() })
    }

    pub(super) fn newest(&self) -> Option<Arc<SnapshotFiles>> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn newest_index(&self) -> Option<u64> {
        self.newest().and_then(|newest| newest.meta.last_log_id).map(|id| id.index)
    }

    /// The bytes of the newest snapshot that the store has compacted or deleted since. A new snapshot would
    /// free them.
    pub(crate) fn obsolete_bytes(&self) -> Result<u64> {
        let Some(newest) = self.newest() else { return Ok(0) };
        let store_files = self.group.files_of(&self.replica.store())?;
        newest.bytes_beyond(&store_files)
    }

    /// Makes `snapshot` the newest, unless there is a newer one. The files of the replaced snapshot are
    /// removed after their last reader.
    pub(super) fn keep(&self, snapshot: Arc<SnapshotFiles>) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        match &*newest {
            // A snapshot must not retire itself.
            Some(present) if Arc::ptr_eq(present, &snapshot) => {}
            Some(present) if present.meta.last_log_id > snapshot.meta.last_log_id => snapshot.retire(),
            _ => {
                if let Some(older) = newest.replace(snapshot) {
                    older.retire();
                }
            }
        }
    }

    /// Takes a snapshot of the present state, or returns the newest one if it is current.
    ///
    /// # Errors
    ///
    /// If the files cannot be written. Nothing has changed then, and the call can be repeated.
    pub(crate) async fn take(self: &Arc<Self>) -> Result<Arc<SnapshotFiles>> {
        self.take_with(IfCurrent::Reuse).await
    }

    /// Takes a snapshot of the present state. `if_current` decides whether the newest snapshot may serve
    /// instead.
    ///
    /// # Errors
    ///
    /// If the files cannot be written. Nothing has changed then, and the call can be repeated.
    pub(crate) async fn take_with(self: &Arc<Self>, if_current: IfCurrent) -> Result<Arc<SnapshotFiles>> {
        // The guard moves to the blocking thread, so the lock stays held even if the caller gives up.
        let taking = Arc::clone(&self.taking).lock_owned().await;
        let snapshotter = Arc::clone(self);
        let taken = env::spawn_blocking(move || {
            let taken = snapshotter.take_blocking(if_current);
            drop(taking);
            taken
        });
        match taken.await {
            Ok(result) => result,
            Err(_) => Err(Error::new(ErrorKind::Stopped, "the node is shutting down")),
        }
    }

    fn take_blocking(&self, if_current: IfCurrent) -> Result<Arc<SnapshotFiles>> {
        let store = self.replica.store();
        if let Some(newest) = self.newest()
            && if_current == IfCurrent::Reuse
            && newest.meta.last_log_id == self.replica.progress().applied
        {
            return Ok(newest);
        }

        // Stop if a snapshot from another node has replaced the store, or if the store has to be closed.
        let is_wanted = || Arc::ptr_eq(&self.replica.store(), &store) && !self.replica.progress().failed;
        // `replica` counts the bytes that were applied since the last snapshot. This snapshot covers only
        // those up to its moment.
        let mut saved_bytes = 0;
        let at_moment = || saved_bytes = self.replica.unsaved_bytes();
        let taken = SnapshotFiles::take(&store, &self.group, at_moment, is_wanted)?;
        self.replica.saved(saved_bytes);
        self.keep(Arc::clone(&taken));
        Ok(taken)
    }
}

impl fmt::Debug for Snapshotter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Saver").field("newest", &self.newest()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
