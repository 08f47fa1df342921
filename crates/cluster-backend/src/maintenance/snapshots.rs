//! Takes snapshots: when the log has grown, when the last one keeps deleted files, and when an operator asks.
//!
//! Compaction and verification on request (`maintenance.proto`) act on the store of the receiving node and
//! need no entry in the log. After a compaction the node takes a snapshot, because the previous one has links
//! to the old segments.

use std::sync::Arc;
use std::time::Duration;

use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, State};
use crate::state::NodeState;

/// Takes a snapshot on this node and returns its log index.
pub(crate) async fn snapshot(node: &NodeState) -> Result<Option<u64>> {
    let group = node.group()?;
    let Some(applied) = group.state().applied else {
        return Ok(None);
    };
    let taken = async {
        group.snapshot().await?;
        Ok(group.wait_for(SNAPSHOT_MAX, |state| state.snapshot >= Some(applied)).await)
    };
    match env::timeout(SNAPSHOT_MAX, taken).await {
        Ok(Ok(Some(state))) => Ok(state.snapshot),
        Ok(Err(error)) => Err(error),
        Ok(Ok(None)) | Err(_) => {
            let text = "no snapshot was taken yet; it may wait for a compaction. See the log of the node \
                     for the cause";
            Err(Error::new(ErrorKind::TimedOut, text))
        }
    }
}

/// How long a snapshot may take.
const SNAPSHOT_MAX: Duration = Duration::from_secs(60);

/// The number of log entries after which a snapshot is taken, even if they are short.
const SNAPSHOT_ENTRIES: u64 = 500_000;

pub(super) fn wants_snapshot(node: &NodeState, group: &Group, state: &State) -> bool {
    let entries = state.applied.unwrap_or(0).saturating_sub(state.snapshot.unwrap_or(0));
    group.view().unsaved_bytes() >= node.limits.snapshot_bytes
        || entries >= SNAPSHOT_ENTRIES
        // Without this snapshot, other nodes could be updated neither from the log nor from a snapshot.
        || (state.purged > state.snapshot && !planted(Bug::SnapshotOlderThanPurge))
}

pub(super) async fn save(node: Arc<NodeState>, group: Group) {
    if let Err(error) = group.snapshot().await
        && !node.host.is_closing()
    {
        tracing::error!(%error, "cannot take a snapshot; the log grows until one can be taken");
    }
}

/// The pause between two checks for files that only the snapshot keeps.
const OBSOLETE_CHECK: Duration = Duration::from_secs(5);

/// Replaces a snapshot that keeps many deleted files. Without writes, no other snapshot would follow.
pub(super) async fn release_deleted_files(node: Arc<NodeState>) {
    loop {
        env::sleep(OBSOLETE_CHECK).await;
        let Ok(group) = node.group() else { continue };
        // Without hard links a snapshot copies the store, so its gain has to grow with the store.
        let gain_min = (node.limits.snapshot_bytes / 4).max(group.view().store().disk_bytes() / 8);
        let released = match group.obsolete_snapshot_bytes() {
            Ok(bytes) if bytes > gain_min => group.force_snapshot().await,
            checked => checked.map(drop),
        };
        if let Err(error) = released
            && !node.host.is_closing()
        {
            tracing::warn!(%error, "cannot release the deleted files of the snapshot; retrying");
        }
    }
}
