//! `StoreEngine` for a node: synchronous, callable from any thread.
//!
//! Invariants:
//! - The cluster decides a write. The call returns after this replica has applied it, so the same thread can
//!   read it.
//! - Reads use this replica. They ask the leader only if it lacks a write of this node's handles.
//! - Calls block the caller's thread, never a thread of the node. A call lasts at most twice the limit of a
//!   call: once for the decision of the cluster, once for this replica.
//! - An error says whether the write took place. A replica that lags behind does not undo a decided write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pentad_engine::{Sequence, Store, Value};
use pentad_traits::{StoreEngine, scan_bounds};

use crate::error::{Error, ErrorKind};
use crate::node::Node;

/// How long this replica may take to apply a decided write.
const VISIBLE_MAX: Duration = Duration::from_secs(10);

impl Node {
    /// Waits until this replica has applied the commit `sequence`, and returns that sequence.
    fn visible(&self, sequence: u64) -> Result<u64, String> {
        if self.interfaces().0.sequence_seen() >= sequence {
            return Ok(sequence);
        }
        let done = format!("the write took place, as commit {sequence}");
        let applied = self.run(|raft| async move {
            let applied = async { raft.node.group()?.view().sequence(sequence).await };
            Ok(wait_until_visible(VISIBLE_MAX, applied, &done).await)
        });
        pentad_keyspace::wait(applied).map_err(Error::with_unknown_outcome)??;
        Ok(sequence)
    }

    /// Waits until this replica has the writes that were made through the other traits and the keyspace.
    fn wait_for_own_writes(&self) -> Result<(), String> {
        let owner = self.server().owner();
        if !owner.lacks_own_writes() {
            return Ok(());
        }
        pentad_keyspace::wait(owner.catch_up())
            .map_err(|failure| format!("this replica does not show the node's own last write yet: {failure}"))
    }

    fn replica(&self) -> Result<Arc<Store>, String> {
        self.wait_for_own_writes()?;
        self.store().map_err(String::from)
    }
}

/// Waits until this replica has applied a decided write. An error begins with `done`, which says that the
/// write took place.
async fn wait_until_visible(
    limit: Duration,
    applied: impl Future<Output = Result<(), Error>>,
    done: &str,
) -> Result<(), Error> {
    let late = || Error::new(ErrorKind::TimedOut, "it lags behind the cluster, and will catch up");
    let applied = tokio::time::timeout(limit, applied).await.unwrap_or_else(|_| Err(late()));
    applied.map_err(|error| {
        Error::new(error.kind(), format!("{done}, but this replica does not show it yet: {error}"))
    })
}

fn text(error: pentad_engine::Error) -> String {
    error.to_string()
}

fn row(row: Result<(Bytes, Value), pentad_engine::Error>) -> Result<(Bytes, Bytes), String> {
    row.map(|(key, value)| (key, value.into())).map_err(text)
}

impl StoreEngine for Node {
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String> {
        self.visible(self.interfaces().put_batch(kvs)?)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        Ok(self.replica()?.get(key).map_err(text)?.map(|value| value.to_vec()))
    }

    fn range_scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        forward: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, String> {
        let Some(bounds) = scan_bounds(start, end, limit) else { return Ok(Vec::new()) };
        let rows = self.replica()?.range::<&[u8]>(bounds);
        if forward { rows.take(limit).map(row).collect() } else { rows.rev().take(limit).map(row).collect() }
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        self.visible(self.interfaces().delete_batch(keys)?)
    }

    fn current_sequence(&self) -> u64 {
        // The method cannot fail, and may name only a commit that the replica has.
        if let Err(error) = self.wait_for_own_writes() {
            tracing::warn!(%error, "the current sequence is out of date");
        }
        self.interfaces().0.sequence_seen()
    }

    fn get_batch(&self, sequence_number: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String> {
        let pairs = self.replica()?.batch(Sequence(sequence_number)).map_err(text)?;
        Ok(pairs.map(|pairs| pairs.into_iter().map(|(key, value)| (key, value.into())).collect()))
    }

    fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(self.replica()?.oldest_batch().map(|sequence| sequence.0))
    }

    fn prune_batch_log(&self, cutoff_exclusive: u64) -> Result<u64, String> {
        self.interfaces().prune_batch_log(cutoff_exclusive)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        let values = self.replica()?.get_many(keys).map_err(text)?;
        let pairs = keys.iter().zip(values);
        Ok(pairs.map(|(key, value)| (key.to_vec(), value.map(|value| value.to_vec()))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a batch that was decided but not yet applied here waited for ever. If the replica had
    /// stopped, the error read as if nothing had been written.
    #[tokio::test]
    async fn f19_f21_a_committed_write_that_is_not_visible_is_reported_in_time() {
        let limit = Duration::from_millis(50);
        let late = wait_until_visible(limit, std::future::pending(), "the write took place, as commit 7")
            .await
            .unwrap_err();
        assert_eq!(late.kind(), ErrorKind::TimedOut);
        assert!(
            late.to_string().starts_with("the write took place, as commit 7, but this replica"),
            "{late}"
        );

        let stopped = async { Err(Error::new(ErrorKind::Stopped, "the node has stopped")) };
        let stopped =
            wait_until_visible(limit, stopped, "the write took place, as commit 8").await.unwrap_err();
        assert_eq!(stopped.kind(), ErrorKind::Stopped);
        let text = stopped.to_string();
        assert!(text.contains("took place") && text.contains("the node has stopped"), "{text}");
        assert!(!text.contains("unknown"), "{text}");

        wait_until_visible(limit, async { Ok(()) }, "done").await.unwrap();
    }
}
