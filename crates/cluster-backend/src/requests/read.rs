//! `Reads`: decides when the replica may answer a read, and then hands out its store.
//!
//! An eventual read gets the store at once. A linearizable read or a lease read takes two steps:
//!
//! 1. It asks the leader for the *read index*, the last entry of the log that the read has to see.
//! 2. It waits until this replica has applied that entry.
//!
//! `store` takes both steps, and repeats them until a deadline if there is no leader. `store_at_once` is the
//! fast path: it makes one attempt, and does not wait in step 2.
//!
//! Invariant: a linearizable read or a lease read starts only after the replica has applied the read index.
//! The leader of a cluster of one needs no read index.

use std::sync::Arc;
use std::time::Duration;

use pentad_engine::Store;
use pentad_keyspace::Consistency;
use pentad_server::error::timed_out;
use pentad_server::peers::AGAIN;
use tokio::time::Instant;

use super::read_index::ReadIndexes;
use crate::env;
use crate::error::{ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Certainty, Group};
use crate::state::NodeState;

pub(crate) struct Reads {
    node: Arc<NodeState>,
    indexes: ReadIndexes,
}

impl Reads {
    pub(crate) fn start(node: Arc<NodeState>) -> Self {
        Self { indexes: ReadIndexes::start(&node), node }
    }

    /// The store, if it satisfies `consistency` as soon as the leader has named the read index. Returns
    /// `None` if the replica lags or anything fails. The caller then falls back to `store`, which waits or
    /// reports the error.
    pub(crate) async fn store_at_once(&self, consistency: Consistency) -> Option<Arc<Store>> {
        if self.node.host.is_closing() {
            return None;
        }
        self.node.check_not_removed().ok()?;
        let group = self.node.group().ok()?;
        if let Some(certainty) = certainty_of(consistency) {
            group.note_read();
            // The leader of a cluster of one has applied every write that it has acknowledged.
            if group.is_current_alone() {
                return Some(group.view().store());
            }
            let index = self.indexes.ask(certainty).await.ok()?;
            if !group.view().progress().has(index) {
                return None;
            }
        }
        Some(group.view().store())
    }

    /// The store of this replica, once it satisfies `consistency`. Waits at most for `limit`.
    pub(crate) async fn store(&self, consistency: Consistency, limit: Duration) -> Result<Arc<Store>> {
        self.node.check_not_removed()?;
        let group = self.node.group()?;
        group.note_read();
        if let Some(certainty) = certainty_of(consistency) {
            self.catch_up(&group, certainty, env::now() + limit).await?;
        }
        Ok(group.view().store())
    }

    /// Gets a read index, and waits until the replica has applied it. Tries again until `deadline` while no
    /// leader answers.
    async fn catch_up(&self, group: &Group, certainty: Certainty, deadline: Instant) -> Result<()> {
        loop {
            // A follower whose disk hangs cannot catch up, so the client should ask another node.
            group.check_follows()?;
            let attempt = async {
                let index = self.indexes.ask(certainty).await?;
                group.view().applied(if planted(Bug::ReadBeforeApply) { 0 } else { index }).await
            };
            let error = match env::timeout_at(deadline, attempt).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => {
                    // A read changes nothing.
                    let is_outcome_unknown = false;
                    return Err(timed_out(is_outcome_unknown).into());
                }
            };
            self.node.check_not_removed()?;
            let is_retryable = matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable);
            // `AGAIN` is the pause before the next attempt.
            if !is_retryable || self.node.host.is_closing() || env::now() + AGAIN >= deadline {
                return Err(error);
            }
            env::sleep(AGAIN).await;
        }
    }
}

/// The certainty that a read needs of the read index; `None` for an eventual read.
fn certainty_of(consistency: Consistency) -> Option<Certainty> {
    match consistency {
        Consistency::Eventual => None,
        Consistency::Lease => Some(Certainty::Lease),
        Consistency::Linearizable => Some(Certainty::Confirmed),
    }
}
