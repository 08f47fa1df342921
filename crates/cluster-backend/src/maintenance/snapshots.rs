//! Takes snapshots: when the log has grown, when an operator asks, and for a backup.
//!
//! Invariant: the snapshot for a backup has every write that the cluster acknowledged before the request.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Certainty, Group, SnapshotFiles, State};
use crate::state::Shared;

/// How long the replica may take to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);

impl Shared {
    /// A snapshot that contains every write acknowledged before this call.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) without a majority; other kinds if the
    /// snapshot fails.
    pub(crate) async fn backup(self: &Arc<Self>) -> Result<Arc<SnapshotFiles>> {
        self.check_not_removed()?;
        let group = self.group()?;
        self.catch_up(&group, Certainty::Confirmed, Instant::now() + CATCH_UP_MAX).await?;
        group.backup().await
    }

    /// Takes a snapshot on this node and returns its log index.
    pub(crate) async fn snapshot(&self) -> Result<Option<u64>> {
        let group = self.group()?;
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
}

/// How long a snapshot may take.
const SNAPSHOT_MAX: Duration = Duration::from_secs(60);

/// The number of log entries after which a snapshot is taken, even if they are short.
const SNAPSHOT_ENTRIES: u64 = 500_000;

pub(super) fn wants_snapshot(shared: &Shared, group: &Group, state: &State) -> bool {
    let entries = state.applied.unwrap_or(0).saturating_sub(state.snapshot.unwrap_or(0));
    group.view().unsaved_bytes() >= shared.limits.snapshot_bytes
        || entries >= SNAPSHOT_ENTRIES
        // Without this snapshot, other nodes could be updated neither from the log nor from a snapshot.
        || (state.purged > state.snapshot && !planted(Bug::SnapshotOlderThanPurge))
}

pub(super) async fn save(shared: Arc<Shared>, group: Group) {
    if let Err(error) = group.snapshot().await
        && !shared.is_closing()
    {
        tracing::error!(%error, "cannot take a snapshot; the log grows until one can be taken");
    }
}
