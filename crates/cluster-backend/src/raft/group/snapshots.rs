//! Takes snapshots of a group, and purges the log that they cover.
//!
//! Invariant: the node purges only entries that a complete snapshot covers.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::handle::{Group, stopped};
use super::lifecycle::LogSettings;
use crate::env;
use crate::error::Result;
use crate::raft::replica::{IfCurrent, SnapshotFiles};

impl Group {
    /// Takes a snapshot of the present state and purges the log that it covers; [`Group::state`] shows when
    /// that is done. The work continues even if the caller stops waiting.
    pub(crate) async fn snapshot(&self) -> Result<()> {
        self.take_snapshot(IfCurrent::Reuse).await
    }

    /// Takes a snapshot and purges the log, even if the last snapshot has the same index. This releases the files
    /// that were compacted since the last snapshot.
    pub(crate) async fn force_snapshot(&self) -> Result<()> {
        self.take_snapshot(IfCurrent::Replace).await
    }

    /// The bytes that [`Group::force_snapshot`] would release. Lists the files of the store.
    pub(crate) fn obsolete_snapshot_bytes(&self) -> Result<u64> {
        self.snapshotter.obsolete_bytes()
    }

    /// A snapshot of the present state for a backup. Its files exist until the last holder drops it.
    pub(crate) async fn backup(&self) -> Result<Arc<SnapshotFiles>> {
        self.snapshotter.take().await
    }

    /// Purges the log through an entry, as far as a snapshot covers it.
    pub(crate) fn purge(&self, through: u64) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.raft.trigger().purge_log(through).await.map_err(|error| stopped(&error)) })
    }

    /// The last entry that the settings let a snapshot at `index` purge.
    pub(crate) fn usual_cut(&self, index: u64) -> Option<u64> {
        let LogSettings { kept, kept_bytes, .. } = self.log_settings;
        index.checked_sub(kept).max(self.log.cut_for(index, kept_bytes))
    }

    fn take_snapshot(&self, if_current: IfCurrent) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let group = self.clone();
            let snapshotter = Arc::clone(&self.snapshotter);
            let taken = env::spawn(async move {
                let files = snapshotter.take_with(if_current).await?;
                let index = files.meta.last_log_id.map(|id| id.index);
                drop(files);
                group.raft.trigger().snapshot().await.map_err(|error| stopped(&error))?;
                let Some(index) = index else { return Ok(()) };
                let Some(cut) = group.usual_cut(index) else { return Ok(()) };
                // If this takes too long, the next snapshot purges these entries.
                group.wait_for(group.timing.silent_max(), |state| state.snapshot >= Some(index)).await;
                group.purge(group.spare_catch_ups(index, cut)).await
            });
            taken.await.unwrap_or_else(|_| Err(stopped(&"it is shutting down")))
        })
    }
}
