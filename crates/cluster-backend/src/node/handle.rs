//! `Node`: the handle that users hold.
//!
//! A node consists of a `Server`, which owns the threads and answers clients, and a `RaftBackend` behind that
//! server, which has the replica and the Raft group. The methods here only delegate:
//!
//! - Calls and status requests go to `Server::owner`, a client inside this process that has all rights.
//! - Membership changes and snapshots go to the backend. `Node::run` moves them to the node's own threads, so
//!   the caller needs no runtime.
//!
//! A node that serves a bucket has no `RaftBackend`, so the methods that need one fail there.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_engine::Store;
use pentad_keyspace::{Interfaces, Keyspace, SharedBucket};
use pentad_protocol::{Failure, wire};
use pentad_server::backend::reply_to;
use pentad_server::error::{no_cluster, stopped};
use pentad_server::{BucketRole, Protocol, Server};
use tokio::task::unconstrained;

use super::builder::NodeBuilder;
use crate::backend::RaftBackend;
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::error::{Error, Result};
use crate::maintenance::snapshots::snapshot;
use crate::membership::Forwarding;

/// A node of a cluster, running in this process. Clones share it.
///
/// The node runs on threads of its own. [`Node::shutdown`] ends it cleanly. Dropping the last clone ends it
/// like a crash: acknowledged writes are durable, but the cluster has to elect a new leader.
///
/// ```no_run
/// use pentad_cluster_backend::Node;
///
/// let node = Node::builder("data").start()?; // a cluster of one
/// println!("{:?}", node.store()?.sequence());
/// # Ok::<(), pentad_cluster_backend::Error>(())
/// ```
#[derive(Clone)]
pub struct Node {
    server: Server,
    /// `None` in the server of a bucket.
    raft: Option<Arc<RaftBackend>>,
    /// Implements the traits such as `ClientApi` on top of the keyspace of `server`.
    interfaces: Interfaces,
    /// The data directory, as the caller has named it.
    path: Arc<Path>,
}

impl Node {
    /// The options of a node in the directory `dir`.
    pub fn builder(dir: impl Into<PathBuf>) -> NodeBuilder {
        NodeBuilder::new(dir.into())
    }

    /// A node that serves a bucket, as [`start_bucket`](pentad_server::ServerBuilder::start_bucket) does
    /// without this crate. Options and methods for Raft and for the replica do not apply to it.
    pub fn bucket_builder(bucket: Arc<dyn SharedBucket>, role: BucketRole) -> NodeBuilder {
        NodeBuilder { bucket: Some((bucket, role)), ..Self::builder("") }
    }

    pub(super) fn new(server: Server, raft: Option<Arc<RaftBackend>>, path: &Path) -> Self {
        Self { interfaces: Interfaces(server.keyspace()), server, raft, path: path.into() }
    }

    /// The server in front of this node. A clone of it keeps the node running.
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// See [`Server::serve_protocol`].
    ///
    /// # Errors
    ///
    /// The errors of [`Server::serve_protocol`].
    pub async fn serve_protocol(&self, address: &str, protocol: impl Protocol) -> Result<SocketAddr> {
        Ok(self.server.serve_protocol(address, protocol).await.map_err(Failure::from)?)
    }

    /// The keys of the cluster as a [`Keyspace`], the trait that a directory, a cluster and a bucket all
    /// implement. Reads copy no value, and the futures need no runtime of their caller. The keyspace keeps
    /// the node running, as a clone does.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        Arc::clone(&self.interfaces.0)
    }

    pub(crate) fn interfaces(&self) -> &Interfaces {
        &self.interfaces
    }

    /// The Raft backend; an error in the server of a bucket.
    pub(crate) fn raft(&self) -> Result<&Arc<RaftBackend>> {
        Ok(self.raft.as_ref().ok_or_else(no_cluster)?)
    }

    /// Runs `work` on the threads of the node. It goes on if the caller gives up.
    pub(super) async fn run<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<RaftBackend>) -> F,
    ) -> Result<T> {
        let raft = self.raft()?;
        let task = raft.node.host.runtime.spawn(work(Arc::clone(raft)).boxed());
        // `unconstrained` exempts this wait from the cooperative budget of the caller's task.
        unconstrained(task).await.map_err(|_| stopped())?
    }

    /// Executes a call of the network protocol in this process, with all rights.
    pub async fn call(&self, call: wire::Call) -> wire::Reply {
        reply_to(call, |kind, limit| self.server.owner().call_within(kind, limit)).await
    }

    /// The directory of the node.
    pub fn directory(&self) -> &Path {
        &self.path
    }

    /// The address that the node listens on; `None` without [`NodeBuilder::listen`].
    pub fn address(&self) -> Option<SocketAddr> {
        self.server.address()
    }

    /// The address of its HTTP pages; `None` without [`NodeBuilder::http`].
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.server.http_address()
    }

    /// Waits until the node belongs to a cluster that has a leader, and has every write that was acknowledged
    /// before this call. A new node first copies the data, so choose `limit` for the size of the store.
    ///
    /// # Errors
    ///
    /// The error that ended the node, for example [`ErrorKind::Mismatch`] if the cluster refuses it;
    /// [`ErrorKind::TimedOut`] after `limit`.
    pub async fn ready(&self, limit: Duration) -> Result<()> {
        Ok(self.server.ready(limit).await.map_err(Failure::from)?)
    }

    /// Waits until the node fails, and returns the reason. Never returns on a healthy node.
    pub async fn failed(&self) -> Error {
        Failure::from(self.server.failed().await).into()
    }

    /// The store of this replica, for reading. After a snapshot from another node this method returns a new
    /// store. Writes to the store are refused with
    /// [`ErrorKind::ReadOnly`](pentad_engine::ErrorKind::ReadOnly), because the other replicas would not get
    /// them. Write through the node instead.
    ///
    /// The store never waits for the cluster. On a follower it may lack the newest writes, even those of this
    /// handle.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] while the node does not belong to a cluster.
    pub fn store(&self) -> Result<Arc<Store>> {
        Ok(Arc::new(self.raft()?.store()?.read_only_handle()))
    }

    /// The present status of the node, including what it knows of the cluster.
    pub fn status(&self) -> wire::StatusResponse {
        self.server.owner().status()
    }

    /// The present members of the cluster, and whether the cluster accepts writes.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] while the node does not belong to a cluster.
    pub async fn members(&self) -> Result<wire::MembersResponse> {
        Ok(self.server.owner().members().await?)
    }

    /// Adds the node at `address`, which must be waiting for an invitation, as a learner. With
    /// `becomes_voter` it is promoted when it has caught up.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::NotLeader`]: this node is not the leader and could not ask it;
    /// - [`ErrorKind::Mismatch`]: the other node belongs to another cluster, or differs from the member known
    ///   by its id or address;
    /// - [`ErrorKind::Refused`]: the change would not be safe;
    /// - [`ErrorKind::Unavailable`]: no majority responds, or another change has not finished yet.
    pub async fn add(&self, address: &str, becomes_voter: bool) -> Result<wire::MembersResponse> {
        let request = wire::AddLearnerRequest { address: address.to_owned(), becomes_voter };
        let change =
            self.run(|raft| async move { raft.membership.ask_add(request, Forwarding::Allowed).await });
        change.await
    }

    /// Promotes a learner to a voter when it has caught up.
    ///
    /// # Errors
    ///
    /// The errors of [`Node::add`].
    pub async fn promote(&self, id: u32) -> Result<wire::MembersResponse> {
        let request = wire::PromoteRequest { id };
        let change =
            self.run(|raft| async move { raft.membership.ask_promote(request, Forwarding::Allowed).await });
        change.await
    }

    /// Removes a member. If it is the leader, another node becomes the leader first.
    ///
    /// # Errors
    ///
    /// The errors of [`Node::add`]; also [`ErrorKind::Refused`] if the remaining voters would not have a
    /// responding majority.
    pub async fn remove(&self, id: u32) -> Result<wire::MembersResponse> {
        let request = wire::RemoveRequest { id };
        let change =
            self.run(|raft| async move { raft.membership.ask_remove(request, Forwarding::Allowed).await });
        change.await
    }

    /// Transfers leadership to the voter `to`, or to the most up-to-date one.
    ///
    /// # Errors
    ///
    /// The errors of [`Node::add`]; [`ErrorKind::Unavailable`] if the transfer did not finish in time.
    pub async fn transfer_leadership(&self, to: Option<u32>) -> Result<wire::TransferLeadershipResponse> {
        let request = wire::TransferLeadershipRequest { to };
        self.run(|raft| async move { raft.membership.ask_transfer(request, Forwarding::Allowed).await }).await
    }

    /// Forms a cluster of this node and the nodes at the other addresses. All of them must be waiting.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Mismatch`] if a node already belongs to a cluster; [`ErrorKind::Unavailable`] if one does
    /// not respond. Repeat the call with the same addresses to continue.
    pub async fn bootstrap(&self, addresses: &[String]) -> Result<wire::MembersResponse> {
        let request = wire::BootstrapRequest { addresses: addresses.to_vec() };
        let founding = self.run(|raft| async move { raft.membership.ask_bootstrap(request).await });
        founding.await
    }

    /// Takes a snapshot on this node, and allows the log that it covers to be purged. Returns the log index
    /// of the snapshot.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::TimedOut`] if there is no snapshot after a minute.
    pub async fn snapshot(&self) -> Result<Option<u64>> {
        self.run(|raft| async move { snapshot(&raft.node).await }).await
    }

    /// Transfers leadership if this node is the leader, then stops the node. It accepts no new calls, and
    /// finishes those in progress. Problems are logged.
    pub async fn shutdown(&self) {
        self.server.shutdown().await;
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let me = self.status().node.unwrap_or_default();
        f.debug_struct("Node").field("id", &me.node_id).field("address", &me.address).finish_non_exhaustive()
    }
}
