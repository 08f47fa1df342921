//! `RaftBackend`: the parts of a node, as its server calls them.
//!
//! The server of `pentad-server` speaks to clients, checks their rights, and executes reads on a keyspace. It
//! leaves the rest to the trait `Backend`, which this file implements for a node of a cluster:
//!
//! - For a read, `source` waits until the local replica is recent enough, and returns its keyspace.
//! - `write` sends a write through Raft.
//! - `grpc` serves the calls that only a cluster has: membership changes, and the calls between nodes.
//! - The other methods report the health, take backups, and stop the node.
//!
//! `node.group()` is this node's part in Raft. It fails while the node belongs to no cluster, and after the
//! node has failed. `group.replica().store()` is the present replica, which a snapshot from the leader can
//! replace. The field `node.group`, without the call, still has the group after a failure.
//!
//! `refresh` is a default method of `Backend`. It calls `source` for a linearizable read, and so waits until
//! the replica has every acknowledged write.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use pentad_engine::{Store, Timestamp};
use pentad_keyspace::files::BackupFiles;
use pentad_keyspace::{Backup, Bytes, Info, async_trait, wait};
use pentad_local_backend::Directory;
use pentad_protocol::Opaque;
use pentad_protocol::wire::{self, call, peer_server::PeerServer, reply};
use pentad_server::backend::{Backend, CALL_MAX, Generation, Members, Read, Source};
use pentad_server::error::{Failure, FailureKind, Result, stopped};
use pentad_server::grpc::unary;
use pentad_server::peers::AGAIN as RETRY_DELAY;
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
/// The pause before `ready` looks for a leader again.
const LEADER_POLL_PAUSE: Duration = Duration::from_millis(5);

/// The parts of a node. `Opaque` only hides a large type from the compiler, which shortens the builds.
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

    /// The present replica.
    pub(crate) fn store(&self) -> Result<Arc<Store>, Error> {
        Ok(self.node.group()?.replica().store())
    }

    /// Hands the leadership to another voter before a shutdown. A failure is only logged.
    async fn transfer_before_stop(&self, limit: Duration) {
        let any_voter = None;
        match env::timeout(limit, self.membership.transfer(any_voter)).await {
            Ok(Ok(leader)) => tracing::info!(node = leader.id, "another node leads now"),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot transfer the leadership before the shutdown; the others will elect a leader")
            }
            Err(_) => tracing::warn!("the leadership transfer timed out; the others will elect a leader"),
        }
    }
}

/// A namespace of `store`, for the server to read; the empty name means the main keyspace. The store itself
/// serves as the *generation*, by which `is_replaced` later recognises it.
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
            // A caller with a limit runs on the threads of the server, and can wait right here.
            self.reads.store(consistency, limit).await?
        } else if let Some(store) = unconstrained(self.reads.store_at_once(consistency)).await {
            // Any other caller may have no runtime. It stays on its own thread if the replica need not catch
            // up. `unconstrained` ignores Tokio's budget, which is never renewed for a caller that blocks.
            store
        } else {
            // The wait for the replica needs timers, so it runs on the threads of the server.
            let reads = Arc::clone(&self.reads);
            let time_left = begun + CALL_MAX - env::now();
            // `run` returns `None` if the server has stopped.
            let waiting = self.node.host.run(async move { reads.store(consistency, time_left).await });
            Box::pin(waiting).await.ok_or_else(stopped)??
        };
        source_of(store, read.namespace)
    }

    async fn write(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        self.node.host.admit_write(&kind)?;
        Ok(self.writes.answer(kind, limit).await?)
    }

    /// The last commit of the replica. This bypasses `node.group()`, so that it also works after a failure.
    fn sequence(&self) -> u64 {
        self.node.group.borrow().as_ref().map_or(0, |group| group.replica().store().sequence().0)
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

    /// Whether the replica has every acknowledged write without asking anybody. Only the leader of a cluster
    /// of one knows that.
    fn is_current(&self) -> bool {
        self.node.group().is_ok_and(|group| group.is_current_alone())
    }

    /// Whether a snapshot from the leader has replaced the store that `source_of` gave as `generation`.
    fn is_replaced(&self, generation: &Generation) -> Result<bool> {
        let store = self.store()?;
        let Some(old_store) = generation else { return Ok(false) };
        // The two pointers have different types, so only their addresses are compared.
        Ok(!std::ptr::addr_eq(Arc::as_ptr(old_store), Arc::as_ptr(&store)))
    }

    /// The offset that clients see for an entry. The logs of the replicas differ, so this derives an offset
    /// that is equal on all of them from the commit of the entry, and ignores `info.offset`.
    fn offset(&self, info: &Info) -> Result<u64> {
        Ok(offset_of(&*self.store()?, info.sequence).map_err(Error::from)?)
    }

    /// This node's estimate of the time of the cluster, converted to the wall clock, in nanoseconds since
    /// 1970. Unlike `token_time`, it advances on a follower without log entries too.
    fn time(&self) -> Result<u64> {
        let group = self.node.group()?;
        Ok(group.replica().store().to_wall_time(Timestamp(group.time_estimate())).0)
    }

    /// The time by which tokens expire. A follower uses the time of its replica, which advances only with log
    /// entries.
    fn token_time(&self) -> Result<u64> {
        let group = self.node.group()?;
        Ok(group.replica().store().to_wall_time(Timestamp(group.time_now())).0)
    }

    /// The bytes of the unfinished uploads, for the size bound.
    async fn upload_bytes(&self) -> Result<u64> {
        let store = self.node.group()?.replica().store();
        Ok(env::spawn_blocking(move || upload_bytes(&store)).await.map_err(|_| stopped())??)
    }

    /// Fails on a node that gets no further commits: it was removed, or it is a follower whose disk hangs.
    fn check_member(&self) -> Result<()> {
        self.node.check_not_removed()?;
        if let Some(group) = self.node.group.borrow().as_ref() {
            group.check_follows()?;
        }
        Ok(())
    }

    /// Fails if Raft has stopped on this node, which only a restart mends.
    fn check_live(&self) -> Result<()> {
        let stop_reason = self.node.group().ok().and_then(|group| group.state().stopped);
        match stop_reason {
            Some(reason) => Err(Failure::new(FailureKind::Stopped, reason)),
            None => Ok(()),
        }
    }

    /// Whether clients should send their calls here.
    fn is_serving(&self) -> bool {
        let knows_leader = self.node.group().is_ok_and(|group| group.state().leader.is_some());
        knows_leader && self.check_member().is_ok()
    }

    /// Fails if the leader of the cluster commits nothing.
    async fn check_leader(&self) -> Result<()> {
        Ok(self.health.check_commits().await?)
    }

    /// Waits until a leader is known, and then until the replica has every acknowledged commit. The wait has
    /// no end of its own: the server drops it at the time limit of its caller.
    async fn ready(&self) {
        while !self.node.leader(CALL_MAX).await.is_ok_and(|leader| leader.is_some()) {
            env::sleep(LEADER_POLL_PAUSE).await;
        }
        // `refresh` waits as a linearizable read does.
        while !self.is_current() && self.refresh(CATCH_UP_MAX).await.is_err() {
            env::sleep(RETRY_DELAY).await;
        }
    }

    fn addresses(&self) -> Result<Vec<(u32, String)>> {
        let group = self.node.group()?;
        // A member may have moved since the membership recorded its address.
        let present_address =
            |info: &wire::MemberInfo| (info.id, group.addresses().now(info.id, &info.address));
        Ok(group.state().members.iter().map(|member| present_address(&member.info)).collect())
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

    /// Lets the replica catch up with every acknowledged write, and returns a snapshot of it as the backup.
    async fn backup(&self) -> Result<Arc<dyn BackupFiles>> {
        self.refresh(CATCH_UP_MAX).await?;
        Ok(Arc::new(SnapshotBackup::new(self.node.group()?.backup().await?)?))
    }

    /// One round of the continuous backup `name`, which has copied the log up to the segment `copied`.
    ///
    /// If the log lacks that segment, as in the first round, the round is long. It then reads a snapshot, so
    /// that compactions can go on meanwhile. But a snapshot copies the active segment, so the short later
    /// rounds read the files of the store itself.
    async fn backup_round(&self, name: &str, copied: u64) -> Result<Arc<dyn BackupFiles>> {
        // `hold_log` also asks compaction to keep the log from that segment on, for the next round.
        let has_segment = self.current()?.files()?.hold_log(name, copied);
        if !has_segment {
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
        match backup::copy_to_directory(&*files, &node, to) {
            // The first attempt has marked the damaged files in the directory `to`, so a second attempt
            // copies them again.
            Err(error) if error.kind() == ErrorKind::Damaged => {
                Ok(backup::copy_to_directory(&*files, &node, to)?)
            }
            stored => Ok(stored?),
        }
    }

    /// Takes a new snapshot. The last snapshot has hard links to the compacted segments, which take their
    /// space until that snapshot is replaced.
    async fn after_compaction(&self) -> Result<()> {
        match self.node.group()?.force_snapshot().await {
            Ok(()) => Ok(()),
            // On a full disk, the task that watches the disk takes this snapshot. It can free reserved space
            // for that.
            Err(error) if error.kind() == ErrorKind::DiskFull => Ok(()),
            Err(error) => {
                let text = format!(
                    "the store is compacted, but its old files stay until the next snapshot: {error}"
                );
                Err(Error::new(error.kind(), text).into())
            }
        }
    }

    /// Serves the gRPC methods that the server does not know: the changes of the service `Cluster`, and all
    /// of `Peer`.
    async fn grpc(self: Arc<Self>, request: http::Request<Body>) -> http::Response<Body> {
        let membership = &self.membership;
        // A follower forwards a change to the leader, but a change is never forwarded twice.
        let is_forwarded = request.headers().contains_key(FORWARDED);
        let forwarding = if is_forwarded { Forwarding::Forbidden } else { Forwarding::Allowed };
        let take_snapshot =
            |_: wire::SnapshotRequest| snapshot(&self.node).map_ok(|index| wire::SnapshotResponse { index });
        match request.uri().path().strip_prefix("/pentad.v1.Cluster/") {
            Some("Bootstrap") => unary(request, |message| membership.ask_bootstrap(message)).await,
            Some("Join") => unary(request, |message| membership.ask_join(message, forwarding)).await,
            Some("AddLearner") => unary(request, |message| membership.ask_add(message, forwarding)).await,
            Some("Promote") => unary(request, |message| membership.ask_promote(message, forwarding)).await,
            Some("Remove") => unary(request, |message| membership.ask_remove(message, forwarding)).await,
            Some("TransferLeadership") => {
                unary(request, |message| membership.ask_transfer(message, forwarding)).await
            }
            Some("Snapshot") => unary(request, take_snapshot).await,
            // Everything else goes to the service `Peer`, which also refuses unknown methods.
            _ => {
                let mut peers = PeerServer::from_arc(self).max_decoding_message_size(MESSAGE_BYTES_MAX);
                let Ok(response) = peers.call(request).await;
                response
            }
        }
    }

    /// Transfers the leadership, finishes the calls in progress, and stops Raft. Each of the first two steps
    /// may take `limit`.
    ///
    /// The node keeps serving during the transfer. The next leader needs its vote, and may first have to
    /// connect to it. The node then follows that leader until the calls have finished.
    async fn stop(&self, limit: Duration) {
        let Ok(group) = self.node.group() else { return self.node.host.begin_closing() };
        let state = group.state();
        if state.is_leader() && state.has_several_voters() {
            self.transfer_before_stop(limit).await;
        }
        self.node.host.begin_closing();
        self.writes.end_waits();
        if env::timeout(limit, self.node.host.finish_calls()).await.is_err() {
            tracing::warn!("some calls have not finished before the shutdown");
        }
        group.stop().await;
    }
}
