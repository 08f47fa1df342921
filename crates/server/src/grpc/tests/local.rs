//! `Local`: the backend of the test server. It serves a plain store, and misbehaves as its `Behavior` says.
//!
//! A test passes a `Behavior` to the start of the server. It can change the atomic fields while the server
//! runs, and read the counters to see what has arrived.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use pentad_client::wire::{self, call, reply};
use pentad_engine::Store;
use pentad_keyspace::{Consistency, async_trait};
use pentad_local_backend::Directory;
use tonic::body::Body;

use crate::backend::{Backend, Members, Read, Source, plain_members, plain_status};
use crate::error::{Failure, FailureKind, Result};
use crate::standalone::Standalone;
use crate::telemetry::Exposition;

pub(super) struct Local {
    /// The served store, which a test can read and write past the server.
    pub(super) store: Store,
    /// The real backend, which gets all calls that are not disturbed.
    pub(super) backend: Standalone,
    pub(super) behavior: Behavior,
}

/// The ways to misbehave, and two counters of requests. A field that begins with "How many" counts down with
/// each call that it affects.
#[derive(Debug, Default)]
pub(super) struct Behavior {
    /// Whether the backend never answers a read or a write.
    pub(super) is_silent: bool,
    /// How many writes are applied, and then reported as timed out.
    pub(super) lost_replies: AtomicU32,
    /// Writes wait while a test holds this for writing.
    pub(super) gate: tokio::sync::RwLock<()>,
    /// How many writes are refused as if by a follower.
    pub(super) refused_writes: AtomicU32,
    /// How many reads are refused as if the replica lagged behind.
    pub(super) lagging_reads: AtomicU32,
    /// A second store that answers the eventual reads, like a replica that gets no commits.
    pub(super) stale_replica: Option<Store>,
    /// How many reads never get an answer.
    pub(super) hung_reads: AtomicU32,
    /// Whether the server has another cluster id, and so refuses the streams of its earlier clients.
    pub(super) is_foreign: AtomicBool,
    /// The version that the server reports in place of its own.
    pub(super) version: Option<&'static str>,
    /// The number of writes received, including repeated ones.
    pub(super) writes: AtomicU32,
    /// The number of requested changes of the members. None of them ends.
    pub(super) member_changes: AtomicU32,
}

#[async_trait]
impl Backend for Local {
    /// All servers of these tests have a cluster id of zeros. A foreign server has an id of ones.
    fn identity(&self) -> wire::NodeIdentity {
        let is_foreign = self.behavior.is_foreign.load(Ordering::Relaxed);
        let cluster_id = vec![u8::from(is_foreign); 16].into();
        wire::NodeIdentity { cluster_id, ..self.backend.identity() }
    }

    fn current(&self) -> Result<Source> {
        self.backend.current()
    }

    async fn source(&self, read: Read<'_>) -> Result<Source> {
        if self.behavior.is_silent || count_down(&self.behavior.hung_reads) {
            return pending().await;
        }
        if count_down(&self.behavior.lagging_reads) {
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
        if count_down(&self.behavior.refused_writes) {
            return Err(Failure::new(FailureKind::NotLeader, "this node does not lead"));
        }
        self.behavior.writes.fetch_add(1, Ordering::Relaxed);
        // Wait while a test keeps the gate closed.
        drop(self.behavior.gate.read().await);
        let reply = self.backend.write(kind, pentad_testkit::PATIENCE).await?;
        if count_down(&self.behavior.lost_replies) {
            return Err(crate::error::write_timed_out());
        }
        Ok(reply)
    }

    fn sequence(&self) -> u64 {
        self.backend.sequence()
    }

    fn status(&self) -> wire::StatusResponse {
        let leader = wire::LeaderHint { id: 1, address: self.identity().address };
        let mut status = plain_status(self, wire::Role::Leader, Some(leader));
        if let Some(version) = self.behavior.version {
            status.version = version.to_owned();
        }
        status
    }

    async fn members(&self) -> Result<Members> {
        let (response, statuses) = self.backend.members().await?;
        Ok(plain_members(self.identity().cluster_id, response.members, statuses))
    }

    fn has_history(&self) -> bool {
        true
    }

    fn metrics(&self, _: &mut Exposition) {}

    /// Takes the requests that would change the members, and never answers them.
    async fn grpc(self: Arc<Self>, _: http::Request<Body>) -> http::Response<Body> {
        self.behavior.member_changes.fetch_add(1, Ordering::Relaxed);
        pending().await
    }

    /// Does nothing, so that a shutdown resembles a crash.
    async fn stop(&self, _: Duration) {}
}

/// Decrements `count` if it is above 0, and returns whether it was.
fn count_down(count: &AtomicU32) -> bool {
    count.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1)).is_ok()
}
