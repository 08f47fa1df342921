//! Takes snapshots: when the log has grown, and when an operator asks.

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
