//! Watches of a cluster. They go on at another node when one is lost.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::{Watch, WatchEvent, WatchFilter, WatchFrom};
use pyo3::PyResult;

use super::connection::Connection;
use super::keyspace::ClusterKeyspace;
use crate::buffer::Data;
use crate::errors::{NotRetainedError, of_cluster};
use crate::fork::OfProcess;
use crate::keyspace::{ChangeKind, WatchRequest, WatchedChange, WatchedEvent, WatchedKeys, Watching};

/// An open watch.
pub(super) struct ClusterWatch {
    /// Dropped before the connection whose threads it uses.
    watch: Watch,
    connection: Arc<OfProcess<Connection>>,
    /// An event that arrived before the caller received the watch.
    early: Option<WatchEvent>,
    is_over: bool,
}

impl ClusterWatch {
    /// Returns when a node has accepted the watch, so that every later commit is reported.
    pub(super) fn begin(keyspace: &ClusterKeyspace, request: WatchRequest) -> PyResult<Self> {
        let filter = match &request.filter {
            WatchedKeys::All => WatchFilter::All,
            WatchedKeys::Key(key) => WatchFilter::key(key),
            WatchedKeys::Prefix(prefix) => WatchFilter::prefix(prefix),
        };
        let from =
            WatchFrom { sequence: request.start, previous: request.with_previous, ..WatchFrom::default() };
        let connection = keyspace.connection()?;
        let mut watch = connection.client().watch_in_namespace(keyspace.namespace_name(), filter, from);
        let early = connection.wait(async { watch.next().await.transpose() })?;
        let is_over = early.is_none();
        let early = early.filter(|event| !matches!(event, WatchEvent::Watching(_)));
        Ok(Self { watch, connection: keyspace.shared_connection(), early, is_over })
    }
}

impl Watching for ClusterWatch {
    fn next(&mut self, time: Duration) -> PyResult<Option<WatchedEvent>> {
        if let Some(event) = self.early.take() {
            return event_of(event);
        }
        let connection = self.connection.get()?;
        if connection.is_closed() {
            self.is_over = true;
            return Ok(None);
        }
        let watch = &mut self.watch;
        let next = connection.runtime()?.block_on(async { tokio::time::timeout(time, watch.next()).await });
        match next {
            Err(_) => Ok(None),
            Ok(None) => {
                self.is_over = true;
                Ok(None)
            }
            Ok(Some(Err(failure))) => {
                self.is_over = true;
                Err(of_cluster(failure))
            }
            Ok(Some(Ok(event))) => event_of(event),
        }
    }

    fn is_over(&self) -> bool {
        self.is_over
    }

    fn resume_at(&self) -> Option<u64> {
        self.watch.resume_at()
    }
}

fn event_of(event: WatchEvent) -> PyResult<Option<WatchedEvent>> {
    match event {
        WatchEvent::Commit(commit) => {
            let changes = commit.changes.into_iter().map(|change| WatchedChange {
                kind: if change.value.is_some() { ChangeKind::Put } else { ChangeKind::Delete },
                key: change.key.into(),
                value: change.value.map(Data::Sent),
                previous: change.previous.map(Data::Sent),
                deadline_ns: change.deadline_ns,
            });
            let changes = changes.collect();
            Ok(Some(WatchedEvent { sequence: commit.sequence, time_ns: commit.time_ns, changes }))
        }
        WatchEvent::Expired(expired) => {
            Ok(Some(WatchedEvent::expired(expired.key.into(), expired.deadline_ns, expired.sequence)))
        }
        WatchEvent::Lost(resume_at) => Err(NotRetainedError::new_err(format!(
            "the commits before {resume_at} are no longer retained; the watch continues there"
        ))),
        // The watch was taken up by another node.
        _ => Ok(None),
    }
}
