//! The backend of a plain store, which can misbehave on demand.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use pentad_client::wire::complete::{self as wire, call, reply};
use pentad_engine::Store;
use pentad_keyspace::{Consistency, async_trait};
use pentad_local_backend::Directory;
use tonic::body::Body;

use crate::backend::{Backend, Members, Read, Source, plain_members, plain_status};
use crate::error::{Failure, FailureKind, Result};
use crate::standalone::Standalone;
use crate::telemetry::Exposition;

pub(super) struct Local {
    pub(super) store: Store,
    pub(super) backend: Standalone,
    pub(super) behavior: Behavior,
}

/// The ways to misbehave.
#[derive(Debug, Default)]
pub(super) struct Behavior {
    /// Never replies.
    pub(super) is_silent: bool,
    /// How many writes are applied, and then reported as timed out.
    pub(super) swallows: AtomicU32,
    /// Writes wait while a test holds this for writing.
    pub(super) gate: tokio::sync::RwLock<()>,
    /// How many writes are refused as if by a follower.
    pub(super) refuses: AtomicU32,
    /// How many reads are refused as if the replica lagged behind.
    pub(super) is_behind: AtomicU32,
    /// Answers the eventual reads, as a replica that gets no commits.
    pub(super) stale_replica: Option<Store>,
    /// How many reads never get an answer.
    pub(super) hangs: AtomicU32,
    /// Refuses streams of calls as if they were for another cluster.
    pub(super) is_foreign: AtomicBool,
    /// The number of writes received, including repeated ones.
    pub(super) writes: AtomicU32,
    /// The number of requested changes of the members. None of them ends.
    pub(super) changes: AtomicU32,
}

#[async_trait]
impl Backend for Local {
    /// All servers of these tests belong to one cluster.
    fn identity(&self) -> wire::NodeIdentity {
        let cluster_id = vec![u8::from(self.behavior.is_foreign.load(Ordering::Relaxed)); 16].into();
        wire::NodeIdentity { cluster_id, ..self.backend.identity() }
    }

    fn current(&self) -> Result<Source> {
        self.backend.current()
    }

    async fn source(&self, read: Read<'_>) -> Result<Source> {
        if self.behavior.is_silent || takes_one(&self.behavior.hangs) {
            return pending().await;
        }
        if takes_one(&self.behavior.is_behind) {
            return Err(Failure::new(FailureKind::Pruned, "the commit is not there yet"));
        }
        if let Some(replica) = &self.behavior.stale_replica
            && read.consistency == Consistency::Eventual
        {
            let main = Source { keyspace: Arc::new(Directory::new(replica.clone())), generation: None };
            return main.namespace(read.namespace, read.consistency).await;
        }
        self.backend.source(read).await
    }

    async fn write(&self, kind: call::Kind, _: Duration) -> Result<reply::Kind> {
        if self.behavior.is_silent {
            return pending().await;
        }
        if takes_one(&self.behavior.refuses) {
            return Err(Failure::new(FailureKind::NotLeader, "this node does not lead"));
        }
        self.behavior.writes.fetch_add(1, Ordering::Relaxed);
        drop(self.behavior.gate.read().await);
        let reply = self.backend.write(kind, pentad_testkit::PATIENCE).await?;
        if takes_one(&self.behavior.swallows) { Err(crate::error::timed_out(true)) } else { Ok(reply) }
    }

    fn sequence(&self) -> u64 {
        self.backend.sequence()
    }

    fn status(&self) -> wire::StatusResponse {
        plain_status(
            self,
            wire::Role::Leader,
            Some(wire::LeaderHint { id: 1, address: self.identity().address }),
        )
    }

    async fn members(&self) -> Result<Members> {
        let (known, statuses) = self.backend.members().await?;
        Ok(plain_members(self.identity().cluster_id, known.members, statuses))
    }

    fn has_history(&self) -> bool {
        true
    }

    fn metrics(&self, _: &mut Exposition) {}

    async fn grpc(self: Arc<Self>, _: http::Request<Body>) -> http::Response<Body> {
        self.behavior.changes.fetch_add(1, Ordering::Relaxed);
        pending().await
    }

    async fn stop(&self, _: Duration) {}
}

/// Decrements a count if it is above 0.
fn takes_one(count: &AtomicU32) -> bool {
    count.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1)).is_ok()
}
