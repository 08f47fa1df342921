//! `Reads`: decides when the replica may answer a read, and then hands out its store.
//!
//! An eventual read gets the store at once. A linearizable read or a lease read takes two steps:
//!
//! 1. It asks the leader for the read index.
//! 2. It waits until this replica has applied that entry.
//!
//! `store` takes both steps, and repeats them until a deadline if there is no leader. `store_at_once` is the
//! fast path: it makes one attempt, and does not wait in step 2.
//!
//! A lease read is refused unless a majority has answered within the last three quarters of the shortest
//! election timeout. It is also refused while the leader is being removed. A cluster of one acknowledges only
//! applied writes, so it skips both steps once it has applied an entry of its term.
//!
//! Invariant: a linearizable read or a lease read starts only after the replica has applied the read index.
//! The leader of a cluster of one needs no read index.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::Store;
use pentad_keyspace::Consistency;
use pentad_server::error::{stopped, timed_out};
use pentad_server::peers::AGAIN;
use tokio::time::Instant;

use super::read_index::ReadIndexes;
use crate::env;
use crate::error::{ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Certainty, Group};
use crate::state::NodeState;

/// How often a waiting read checks whether the node is closing. A replica that keeps up needs far less time.
const CLOSING_CHECK_PERIOD: Duration = Duration::from_secs(1);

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
                return Some(group.replica().store());
            }
            let index = self.indexes.ask(certainty).await.ok()?;
            if !group.replica().progress().has(index) {
                return None;
            }
        }
        Some(group.replica().store())
    }

    /// The store of this replica, once it satisfies `consistency`. Waits at most for `limit`.
    pub(crate) async fn store(&self, consistency: Consistency, limit: Duration) -> Result<Arc<Store>> {
        self.node.check_not_removed()?;
        let group = self.node.group()?;
        group.note_read();
        if let Some(certainty) = certainty_of(consistency) {
            self.catch_up(&group, certainty, env::now() + limit).await?;
        }
        Ok(group.replica().store())
    }

    /// Gets a read index, and waits until the replica has applied it. Tries again until `deadline` while no
    /// leader answers.
    async fn catch_up(&self, group: &Group, certainty: Certainty, deadline: Instant) -> Result<()> {
        loop {
            // A follower whose disk hangs cannot catch up, so the client should ask another node.
            group.check_follows()?;
            let attempt = async {
                let index = self.indexes.ask(certainty).await?;
                group.replica().applied(if planted(Bug::ReadBeforeApply) { 0 } else { index }).await
            };
            let Err(error) = self.within_limits(deadline, pin!(attempt)).await? else { return Ok(()) };
            self.node.check_not_removed()?;
            let is_retryable = matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable);
            // `AGAIN` is the pause before the next attempt.
            if !is_retryable || self.node.host.is_closing() || env::now() + AGAIN >= deadline {
                return Err(error);
            }
            env::sleep(AGAIN).await;
        }
    }

    /// Waits for `attempt` until `deadline`. A node that is closing gives up much earlier, because a replica
    /// that is far behind or cut off would delay both the client and the shutdown.
    async fn within_limits<T>(
        &self,
        deadline: Instant,
        mut attempt: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T> {
        // Most reads end before the first check, and so cost one timer and no subscription.
        loop {
            let check_at = deadline.min(env::now() + CLOSING_CHECK_PERIOD);
            if let Ok(result) = env::timeout_at(check_at, attempt.as_mut()).await {
                return Ok(result);
            }
            if check_at == deadline {
                // A read changes nothing.
                return Err(timed_out().into());
            }
            if self.node.host.is_closing() {
                return Err(stopped().into());
            }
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
