//! Decides when this node takes a Raft snapshot. There are three occasions:
//!
//! - An operator or the embedding program asks for a snapshot: `snapshot`.
//! - The log has grown. The maintenance loop asks `wants_snapshot` in each round, and then starts `save`.
//! - The last snapshot wastes disk space: `release_deleted_files`. A snapshot has hard links to the segments
//!   of the store, so it keeps the segments that compaction has deleted since.
//!
//! A snapshot concerns only this node, and needs no entry in the log.

use std::sync::Arc;
use std::time::Duration;

use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, State};
use crate::state::NodeState;

/// How long a snapshot on request may take.
const SNAPSHOT_MAX: Duration = Duration::from_secs(60);
/// The number of log entries after which a snapshot is taken, even if they are short.
const SNAPSHOT_ENTRIES: u64 = 500_000;
/// The pause between two checks for files that only the snapshot keeps.
const DELETED_FILES_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Takes a snapshot on this node and returns its log index; `None` if the node has applied no entry yet.
pub(crate) async fn snapshot(node: &NodeState) -> Result<Option<u64>> {
    let group = node.group()?;
    let Some(applied) = group.state().applied else {
        return Ok(None);
    };
    // The snapshot is complete when the state of the group shows it.
    let take_and_wait = async {
        group.snapshot().await?;
        Ok(group.wait_for(SNAPSHOT_MAX, |state| state.snapshot >= Some(applied)).await)
    };
    match env::timeout(SNAPSHOT_MAX, take_and_wait).await {
        Ok(Ok(Some(state))) => Ok(state.snapshot),
        Ok(Err(error)) => Err(error),
        // The time ran out, or the group stopped during the wait.
        Ok(Ok(None)) | Err(_) => {
            let text = "no snapshot was taken yet; it may wait for a compaction. See the log of the node \
                     for the cause";
            Err(Error::new(ErrorKind::TimedOut, text))
        }
    }
}

/// Whether the log calls for a new snapshot.
pub(super) fn wants_snapshot(node: &NodeState, group: &Group, state: &State) -> bool {
    let entries_since_snapshot = state.applied.unwrap_or(0).saturating_sub(state.snapshot.unwrap_or(0));
    let has_many_bytes = group.replica().unsaved_bytes() >= node.limits.snapshot_bytes;
    // If the log begins after the end of the snapshot, a lagging member can get the entries in between
    // from neither of them.
    let ends_before_log = state.purged > state.snapshot && !planted(Bug::SnapshotOlderThanPurge);
    has_many_bytes || entries_since_snapshot >= SNAPSHOT_ENTRIES || ends_before_log
}

/// Takes a snapshot, and logs a failure.
pub(super) async fn save(node: Arc<NodeState>, group: Group) {
    if let Err(error) = group.snapshot().await
        && !node.host.is_closing()
    {
        tracing::error!(%error, "cannot take a snapshot; the log grows until one can be taken");
    }
}

/// Replaces the snapshot whenever it keeps many files that the store has deleted. An idle node would
/// otherwise keep them for ever, because its log does not grow. Runs as long as the node does.
pub(super) async fn release_deleted_files(node: Arc<NodeState>) {
    loop {
        env::sleep(DELETED_FILES_CHECK_INTERVAL).await;
        let Ok(group) = node.group() else { continue };
        // A new snapshot must free enough bytes to be worth its cost. Without hard links a snapshot copies
        // the store, so that minimum grows with the store.
        let gain_min = (node.limits.snapshot_bytes / 4).max(group.replica().store().disk_bytes() / 8);
        let released = match group.obsolete_snapshot_bytes() {
            Ok(bytes) if bytes > gain_min => group.force_snapshot().await,
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = released
            && !node.host.is_closing()
        {
            tracing::warn!(%error, "cannot release the deleted files of the snapshot; retrying");
        }
    }
}
