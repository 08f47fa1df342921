//! `RaftBackend`: the parts of a node, as its server calls them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use pentad_engine::{Store, Timestamp};
use pentad_keyspace::files::BackupFiles;
use pentad_keyspace::{Backup, Bytes, Info, async_trait, wait};
use pentad_local_backend::Directory;
use pentad_protocol::Opaque;
use pentad_protocol::wire::complete::{self as wire, call, peer_server::PeerServer, reply};
use pentad_server::backend::{Backend, CALL_MAX, Generation, Members, Read, Source};
use pentad_server::error::{Failure, FailureKind, Result, stopped};
use pentad_server::grpc::unary;
use pentad_server::peers::AGAIN;
use pentad_server::telemetry::Exposition;
use tokio::task::unconstrained;
use tonic::body::Body;
use tower_service::Service as _;

use super::backup::{self, SnapshotBackup};
use crate::env;
use crate::error::{Error, ErrorKind};
use crate::health::Health;
use crate::maintenance::snapshots::snapshot;
use crate::membership::{FORWARDED, Forwarding, Membership};
use crate::peers::MESSAGE_BYTES_MAX;
use crate::raft::{keyspace, offset_of, upload_bytes};
use crate::requests::{Reads, Writes};
use crate::state::NodeState;

/// How long the replica may take to catch up before a backup, or in one attempt to become ready.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);

pub(crate) struct RaftBackend {
    pub(crate) node: Arc<NodeState>,
    reads: Opaque<Arc<Reads>>,
    pub(super) writes: Opaque<Writes>,
    pub(crate) health: Opaque<Arc<Health>>,
    pub(crate) membership: Opaque<Arc<Membership>>,
}

impl RaftBackend {
    pub(crate) fn start(node: Arc<NodeState>) -> Result<Arc<Self>, Error> {
        let health = Arc::new(Health::new(Arc::clone(&node)));
        Ok(Arc::new(Self {
            writes: Opaque::new(Writes::new(Arc::clone(&node))?),
            reads: Opaque::new(Arc::new(Reads::start(Arc::clone(&node)))),
            membership: Opaque::new(Arc::new(Membership::new(Arc::clone(&node), Arc::clone(&health)))),
            health: Opaque::new(health),
            node,
        }))
    }

    pub(crate) fn store(&self) -> Result<Arc<Store>, Error> {
        Ok(self.node.group()?.view().store())
    }
}

fn source_of(store: Arc<Store>, namespace: &str) -> Result<Source> {
    Ok(Source { keyspace: Arc::new(Directory::new(keyspace(&store, namespace)?)), generation: Some(store) })
}

#[async_trait]
impl Backend for RaftBackend {
    fn identity(&self) -> wire::NodeIdentity {
        self.node.me.now().to_wire()
    }

    fn current(&self) -> Result<Source> {
        source_of(self.store()?, "")
    }

    async fn source(&self, read: Read<'_>) -> Result<Source> {
        let consistency = read.consistency;
        let begun = env::now();
        let store = if let Some(limit) = read.limit {
            self.reads.store(consistency, limit).await?
        } else if let Some(store) = unconstrained(self.reads.store_at_once(consistency)).await {
            store
        } else {
            let reads = Arc::clone(&self.reads);
            let left = begun + CALL_MAX - env::now();
            let waiting = self.node.host.run(async move { reads.store(consistency, left).await });
            Box::pin(waiting).await.ok_or_else(stopped)??
        };
        source_of(store, read.namespace)
    }

    async fn write(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        if self.node.host.is_closing() {
            return Err(stopped());
        }
        Ok(self.writes.answer(kind, limit).await?)
    }

    fn sequence(&self) -> u64 {
        self.node.group.borrow().as_ref().map_or(0, |group| group.view().store().sequence().0)
    }

    fn status(&self) -> wire::StatusResponse {
        self.health.status()
    }

    fn node_and_term(&self) -> (wire::NodeIdentity, u64) {
        (self.identity(), self.node.group.borrow().as_ref().map_or(0, |group| group.term()))
    }

    async fn members(&self) -> Result<Members> {
        Ok(self.health.members_and_answers().await?)
    }

    fn has_history(&self) -> bool {
        true
    }

    fn is_current(&self) -> bool {
        self.node.group().is_ok_and(|group| group.is_current_alone())
    }

    fn is_replaced(&self, generation: &Generation) -> Result<bool> {
        let store = self.store()?;
        Ok(generation.as_ref().is_some_and(|old| !std::ptr::addr_eq(&raw const **old, &raw const *store)))
    }

    fn offset(&self, info: &Info) -> Result<u64> {
        Ok(offset_of(&*self.store()?, info.sequence).map_err(Error::from)?)
    }

    fn time(&self) -> Result<u64> {
        let group = self.node.group()?;
        Ok(group.view().store().to_wall_time(Timestamp(group.time_estimate())).0)
    }

    fn token_time(&self) -> Result<u64> {
        let group = self.node.group()?;
        Ok(group.view().store().to_wall_time(Timestamp(group.time_now())).0)
    }

    async fn upload_bytes(&self) -> Result<u64> {
        let store = self.node.group()?.view().store();
        Ok(env::spawn_blocking(move || upload_bytes(&store)).await.map_err(|_| stopped())??)
    }

    fn check_member(&self) -> Result<()> {
        self.node.check_not_removed()?;
        if let Some(group) = self.node.group.borrow().as_ref() {
            group.check_follows()?;
        }
        Ok(())
    }

    fn check_live(&self) -> Result<()> {
        let stopped = self.node.group().ok().and_then(|group| group.state().stopped);
        stopped.map_or(Ok(()), |why| Err(Failure::new(FailureKind::Stopped, why)))
    }

    fn is_serving(&self) -> bool {
        self.node.group().is_ok_and(|group| group.state().leader.is_some()) && self.check_member().is_ok()
    }

    async fn check_leader(&self) -> Result<()> {
        Ok(self.health.check_commits().await?)
    }

    async fn ready(&self) {
        while !self.node.leader(CALL_MAX).await.is_ok_and(|leader| leader.is_some()) {
            env::sleep(Duration::from_millis(5)).await;
        }
        // The server ends this wait at the limit of its caller.
        while !self.is_current() && self.refresh(CATCH_UP_MAX).await.is_err() {
            env::sleep(AGAIN).await;
        }
    }

    fn addresses(&self) -> Result<Vec<(u32, String)>> {
        let group = self.node.group()?;
        let now = |info: &wire::MemberInfo| (info.id, group.addresses().now(info.id, &info.address));
        Ok(group.state().members.iter().map(|member| now(&member.info)).collect())
    }

    fn metrics(&self, out: &mut Exposition) {
        self.health.metrics(out);
    }

    fn is_full(&self) -> bool {
        self.node.group().is_ok_and(|group| group.space().refuses_puts().is_some())
    }

    fn reserved_bytes(&self) -> Option<u64> {
        Some(self.node.group().ok()?.space().kept_bytes())
    }

    async fn backup(&self) -> Result<Arc<dyn BackupFiles>> {
        self.refresh(CATCH_UP_MAX).await?;
        Ok(Arc::new(SnapshotBackup::new(self.node.group()?.backup().await?)?))
    }

    /// A snapshot lets compactions go on during the long first round. But it copies the active segment, so the later
    /// rounds read the files of the store.
    async fn backup_round(&self, name: &str, copied: u64) -> Result<Arc<dyn BackupFiles>> {
        if !self.current()?.files()?.hold_log(name, copied) {
            return self.backup().await;
        }
        self.refresh(CATCH_UP_MAX).await?;
        self.current()?.lend_backup().await
    }

    fn former_ids(&self) -> Result<Vec<Bytes>> {
        Ok(self.node.group()?.former_clusters())
    }

    fn take_backup(self: Arc<Self>, to: &Path) -> Result<Backup> {
        let node = Arc::clone(&self.node);
        let files = wait(node.host.run(async move { self.backup().await })).ok_or_else(stopped)??;
        match backup::store(&*files, &node, to) {
            // An attempt marks the damaged files of the target, and the next one copies them again.
            Err(error) if error.kind() == ErrorKind::Damaged => Ok(backup::store(&*files, &node, to)?),
            stored => Ok(stored?),
        }
    }

    /// The last snapshot has links to the old segments, so they still take their space.
    async fn after_compaction(&self) -> Result<()> {
        match self.node.group()?.force_snapshot().await {
            // On a full disk `maintenance/disk_space.rs` takes this snapshot, with the help of the ballast.
            Err(error) if error.kind() != ErrorKind::DiskFull => {
                let text = format!(
                    "the store is compacted, but its old files stay until the next snapshot: {error}"
                );
                Err(Error::new(error.kind(), text).into())
            }
            _ => Ok(()),
        }
    }

    async fn grpc(self: Arc<Self>, request: http::Request<Body>) -> http::Response<Body> {
        let members = &self.membership;
        let is_forwarded = request.headers().contains_key(FORWARDED);
        let forwarding = if is_forwarded { Forwarding::Forbidden } else { Forwarding::Allowed };
        let snapshot =
            |_: wire::SnapshotRequest| snapshot(&self.node).map_ok(|index| wire::SnapshotResponse { index });
        match request.uri().path().strip_prefix("/pentad.v1.Cluster/") {
            Some("Bootstrap") => unary(request, |message| members.ask_bootstrap(message)).await,
            Some("Join") => unary(request, |message| members.ask_join(message, forwarding)).await,
            Some("AddLearner") => unary(request, |message| members.ask_add(message, forwarding)).await,
            Some("Promote") => unary(request, |message| members.ask_promote(message, forwarding)).await,
            Some("Remove") => unary(request, |message| members.ask_remove(message, forwarding)).await,
            Some("TransferLeadership") => {
                unary(request, |message| members.ask_transfer(message, forwarding)).await
            }
            Some("Snapshot") => unary(request, snapshot).await,
            // This service also refuses the methods that no version has.
            _ => {
                let mut peers = PeerServer::from_arc(self).max_decoding_message_size(MESSAGE_BYTES_MAX);
                let Ok(response) = peers.call(request).await;
                response
            }
        }
    }

    /// Transfers the leadership, finishes the calls, and leaves the group. The node keeps serving until then: the next leader
    /// needs its vote, has to contact this node, and may not have a connection to this node yet.
    async fn stop(&self, limit: Duration) {
        let Ok(group) = self.node.group() else { return self.node.host.begin_closing() };
        let state = group.state();
        if state.is_leader() && state.has_several_voters() {
            match env::timeout(limit, self.membership.transfer(None)).await {
                Ok(Ok(leader)) => tracing::info!(node = leader.id, "another node leads now"),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot transfer the leadership before the shutdown; the others will elect a leader")
                }
                Err(_) => tracing::warn!("the leadership transfer timed out; the others will elect a leader"),
            }
        }
        if env::timeout(limit, self.node.host.finish_calls()).await.is_err() {
            tracing::warn!("some calls have not finished before the shutdown");
        }
        group.stop().await;
    }
}
