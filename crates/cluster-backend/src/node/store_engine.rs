//! `StoreEngine` for a node: synchronous, callable from any thread.
//!
//! A write goes through the cluster, which *decides* it by committing it. The call then waits until this
//! node's own replica has applied the write. A read uses that replica directly. The trait reports errors as
//! strings.
//!
//! Invariants:
//! - A write returns after this replica has applied it, so the same thread can read it.
//! - A read asks the leader only if this replica lacks a write that was made through this node's handles.
//! - Calls block the caller's thread, never a thread of the node. A call lasts at most twice the time limit
//!   of a call: once for the decision of the cluster, once for this replica.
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
    fn wait_for_commit(&self, sequence: u64) -> Result<u64, String> {
        if self.applied_sequence() >= sequence {
            return Ok(sequence);
        }
        let error_prefix = format!("the write took place, as commit {sequence}");
        let task = self.run(|raft| async move {
            let applied = async { raft.node.group()?.replica().sequence(sequence).await };
            Ok(wait_until_visible(VISIBLE_MAX, applied, &error_prefix).await)
        });
        // The outer error means that the task could not run. The inner error is that of the wait.
        let wait_result = pentad_keyspace::wait(task).map_err(Error::with_unknown_outcome)?;
        wait_result?;
        Ok(sequence)
    }

    /// The newest commit that this replica has applied.
    fn applied_sequence(&self) -> u64 {
        self.interfaces().0.sequence_seen()
    }

    /// Waits until this replica has the writes that were made through the other traits and the keyspace.
    fn wait_for_own_writes(&self) -> Result<(), String> {
        // The owner is the client inside this process, through which all handles of the node write.
        let owner = self.server().owner();
        if !owner.lacks_own_writes() {
            return Ok(());
        }
        pentad_keyspace::wait(owner.catch_up())
            .map_err(|failure| format!("this replica does not show the node's own last write yet: {failure}"))
    }

    /// The store of this node, once it has the node's own writes.
    fn replica(&self) -> Result<Arc<Store>, String> {
        self.wait_for_own_writes()?;
        self.store().map_err(String::from)
    }
}

/// Waits at most `limit` for `applied`, which completes when this replica has applied a decided write. An
/// error begins with `error_prefix`, which says that the write took place.
async fn wait_until_visible(
    limit: Duration,
    applied: impl Future<Output = Result<(), Error>>,
    error_prefix: &str,
) -> Result<(), Error> {
    let result = match tokio::time::timeout(limit, applied).await {
        Ok(result) => result,
        Err(_) => Err(Error::new(ErrorKind::TimedOut, "it lags behind the cluster, and will catch up")),
    };
    result.map_err(|error| {
        Error::new(error.kind(), format!("{error_prefix}, but this replica does not show it yet: {error}"))
    })
}

fn error_text(error: pentad_engine::Error) -> String {
    error.to_string()
}

/// Converts a row of the store to a key and a value of the trait.
fn to_pair(row: Result<(Bytes, Value), pentad_engine::Error>) -> Result<(Bytes, Bytes), String> {
    row.map(|(key, value)| (key, value.into())).map_err(error_text)
}

impl StoreEngine for Node {
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String> {
        let sequence = self.interfaces().put_batch(kvs)?;
        self.wait_for_commit(sequence)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String> {
        Ok(self.replica()?.get(key).map_err(error_text)?.map(|value| value.to_vec()))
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
        if forward {
            rows.take(limit).map(to_pair).collect()
        } else {
            rows.rev().take(limit).map(to_pair).collect()
        }
    }

    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String> {
        let sequence = self.interfaces().delete_batch(keys)?;
        self.wait_for_commit(sequence)
    }

    fn current_sequence(&self) -> u64 {
        // This method cannot return an error. If the wait fails, it returns the older commit that the replica
        // has.
        if let Err(error) = self.wait_for_own_writes() {
            tracing::warn!(%error, "the current sequence is out of date");
        }
        self.applied_sequence()
    }

    fn get_batch(&self, sequence_number: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String> {
        let pairs = self.replica()?.batch(Sequence(sequence_number)).map_err(error_text)?;
        Ok(pairs.map(|pairs| pairs.into_iter().map(|(key, value)| (key, value.into())).collect()))
    }

    fn oldest_retained_batch(&self) -> Result<Option<u64>, String> {
        Ok(self.replica()?.oldest_batch().map(|sequence| sequence.0))
    }

    fn prune_batch_log(&self, cutoff_exclusive: u64) -> Result<u64, String> {
        self.interfaces().prune_batch_log(cutoff_exclusive)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        let values = self.replica()?.get_many(keys).map_err(error_text)?;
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

        // The replica never applies the write.
        let late = wait_until_visible(limit, std::future::pending(), "the write took place, as commit 7")
            .await
            .unwrap_err();
        assert_eq!(late.kind(), ErrorKind::TimedOut);
        assert!(
            late.to_string().starts_with("the write took place, as commit 7, but this replica"),
            "{late}"
        );

        // The replica stops during the wait.
        let failing_wait = async { Err(Error::new(ErrorKind::Stopped, "the node has stopped")) };
        let stopped =
            wait_until_visible(limit, failing_wait, "the write took place, as commit 8").await.unwrap_err();
        assert_eq!(stopped.kind(), ErrorKind::Stopped);
        let text = stopped.to_string();
        assert!(text.contains("took place") && text.contains("the node has stopped"), "{text}");
        assert!(!text.contains("unknown"), "{text}");

        // The replica applies the write in time.
        wait_until_visible(limit, async { Ok(()) }, "done").await.unwrap();
    }
}
