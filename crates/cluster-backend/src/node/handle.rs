//! `Node`: the handle that users hold.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_client::{InterfaceLimits, wire};
use pentad_engine::Store;
use pentad_keyspace::{Interfaces, Keyspace};
use tokio::runtime::Runtime;

use super::builder::NodeBuilder;
use super::directory::DataDirectory;
use crate::access::Access;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::keyspace::{Host, Replica};
use crate::state::Shared;

/// How long a stopping leader waits for another node to take over.
const TRANSFER_MAX: Duration = Duration::from_secs(10);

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
    running: Arc<Running>,
    interfaces: Interfaces,
}

struct Running {
    shared: Arc<Shared>,
    handle: tokio::runtime::Handle,
    bound: Bound,
    interface: InterfaceLimits,
    path: PathBuf,
    /// Taken by the call that ends the node.
    ends: Mutex<Option<(Runtime, Option<DataDirectory>)>>,
}

impl Node {
    /// The options of a node in the directory `dir`.
    pub fn builder(dir: impl Into<PathBuf>) -> NodeBuilder {
        NodeBuilder::new(dir.into())
    }

    pub(super) fn new(
        shared: Arc<Shared>,
        runtime: Runtime,
        directory: Option<DataDirectory>,
        bound: Bound,
        interface: InterfaceLimits,
    ) -> Self {
        let handle = runtime.handle().clone();
        let host = Host {
            shared: Arc::clone(&shared),
            access: Access::Full,
            limits: interface,
            runtime: handle.clone(),
        };
        let path = directory.as_ref().map(|directory| directory.path().to_owned()).unwrap_or_default();
        let ends = Mutex::new(Some((runtime, directory)));
        let running = Arc::new(Running { shared, handle, bound, interface, path, ends });
        let interfaces = Interfaces(Arc::new(Replica::new(host, Some(Arc::clone(&running) as _))));
        Self { running, interfaces }
    }

    /// The keys of the cluster behind the trait that all places share. Reads copy no value, and the futures need no
    /// runtime of their caller. The keyspace keeps the node running, as a clone does.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        Arc::clone(&self.interfaces.0)
    }

    pub(crate) fn interfaces(&self) -> &Interfaces {
        &self.interfaces
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.running.shared
    }

    pub(crate) fn interface_limits(&self) -> InterfaceLimits {
        self.running.interface
    }

    /// Runs `work` on the threads of the node, to spare those of the caller.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        self.running.handle.spawn(work.boxed()).await.unwrap_or_else(|_| Err(closed()))
    }

    /// As `run`, but blocks the calling thread, which may be any thread, even a worker of another runtime. If
    /// the node is shut down in the meantime, the outcome of the work is unknown.
    pub(crate) fn wait_for<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (done, answer) = std::sync::mpsc::sync_channel(1);
        self.running.handle.spawn(async move { drop(done.send(work.await)) }.boxed());
        answer.recv().unwrap_or_else(|_| Err(closed().with_unknown_outcome()))
    }

    /// Executes a call of a client.
    pub async fn call(&self, call: wire::Call) -> wire::Reply {
        self.answer(call.into()).await.into()
    }

    pub(crate) async fn answer(&self, call: wire::complete::Call) -> wire::complete::Reply {
        let call = match self.shared().answer_here(call).await {
            Ok(reply) => return reply,
            Err(call) => call,
        };
        let (shared, number) = (Arc::clone(self.shared()), call.number);
        let reply = self.running.handle.spawn(async move { shared.answer(call).await }).await;
        reply.unwrap_or_else(|_| {
            let failure = closed().with_unknown_outcome().into();
            crate::calls::reply_to(number, wire::complete::reply::Kind::Failure(failure))
        })
    }

    /// The directory of the node.
    pub fn directory(&self) -> &Path {
        &self.running.path
    }

    /// The address that the node listens on; `None` without [`NodeBuilder::listen`].
    pub fn address(&self) -> Option<SocketAddr> {
        self.running.bound.listen
    }

    /// The address of its HTTP pages; `None` without [`NodeBuilder::http`].
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.running.bound.http
    }

    /// Waits until the node belongs to a cluster that has a leader.
    ///
    /// # Errors
    ///
    /// The error that ended the node, for example [`ErrorKind::Mismatch`] if the cluster refuses it;
    /// [`ErrorKind::TimedOut`] after `limit`.
    pub async fn ready(&self, limit: Duration) -> Result<()> {
        let shared = Arc::clone(self.shared());
        let waiting = async move {
            if let Some(server) = shared.bucket() {
                while !server.is_read_only && server.leader().is_none() {
                    env::sleep(Duration::from_millis(20)).await;
                }
                return Ok(());
            }
            let mut group = shared.group.subscribe();
            let mut failed = shared.failed.subscribe();
            tokio::select! {
                _ = group.wait_for(Option::is_some) => {}
                _ = failed.wait_for(Option::is_some) => {}
            }
            let group = shared.group()?;
            let has_leader = group.wait_for(limit, |state| state.leader.is_some());
            tokio::select! {
                _ = has_leader => {}
                _ = failed.wait_for(Option::is_some) => {}
            }
            shared.group().map(drop)
        };
        let late =
            || Err(Error::new(ErrorKind::TimedOut, "the node belongs to no cluster with a leader yet"));
        self.run(async move { tokio::time::timeout(limit, waiting).await.unwrap_or_else(|_| late()) }).await
    }

    /// Waits until the node fails, and returns the reason. Never returns on a healthy node.
    pub async fn failed(&self) -> Error {
        let mut failed = self.shared().failed.subscribe();
        let error = failed.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        error.unwrap_or_else(closed)
    }

    /// The store of this replica, for reading. After a snapshot from another node this method returns a new
    /// store. Writes to the store are refused with
    /// [`ErrorKind::ReadOnly`](pentad_engine::ErrorKind::ReadOnly), because the other replicas would not get
    /// them. Write through the node instead.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] while the node does not belong to a cluster.
    pub fn store(&self) -> Result<Arc<Store>> {
        Ok(Arc::new(self.shared().group()?.view().store().read_only_handle()))
    }

    /// The present status of the node, including its view of the cluster.
    pub fn status(&self) -> wire::StatusResponse {
        self.full_status().into()
    }

    /// As [`Node::status`], with the free disk space and the replicas that differ.
    pub fn full_status(&self) -> wire::latest::StatusResponse {
        self.shared().status().into()
    }

    /// The present members of the cluster.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unavailable`] while the node does not belong to a cluster.
    pub async fn members(&self) -> Result<wire::MembersResponse> {
        self.health().await.map(Into::into)
    }

    /// As [`Node::members`], and whether the cluster accepts writes.
    ///
    /// # Errors
    ///
    /// The same.
    pub async fn health(&self) -> Result<wire::latest::MembersResponse> {
        let shared = Arc::clone(self.shared());
        self.run(async move { shared.members().await }).await.map(Into::into)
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
        let shared = Arc::clone(self.shared());
        self.run(async move { shared.ask_add(request, true).await }).await.map(Into::into)
    }

    /// Promotes a learner to a voter when it has caught up.
    ///
    /// # Errors
    ///
    /// As [`Node::add`].
    pub async fn promote(&self, id: u32) -> Result<wire::MembersResponse> {
        let shared = Arc::clone(self.shared());
        self.run(async move { shared.ask_promote(wire::PromoteRequest { id }, true).await })
            .await
            .map(Into::into)
    }

    /// Removes a member. If it is the leader, another node becomes the leader first.
    ///
    /// # Errors
    ///
    /// As [`Node::add`]; also [`ErrorKind::Refused`] if the remaining voters would not have a responding
    /// majority.
    pub async fn remove(&self, id: u32) -> Result<wire::MembersResponse> {
        let shared = Arc::clone(self.shared());
        self.run(async move { shared.ask_remove(wire::RemoveRequest { id }, true).await })
            .await
            .map(Into::into)
    }

    /// Transfers leadership to the voter `to`, or to the most up-to-date one.
    ///
    /// # Errors
    ///
    /// As [`Node::add`]; [`ErrorKind::Unavailable`] if the transfer did not finish in time.
    pub async fn transfer_leadership(&self, to: Option<u32>) -> Result<wire::TransferLeadershipResponse> {
        let shared = Arc::clone(self.shared());
        self.run(async move { shared.ask_transfer(wire::TransferLeadershipRequest { to }, true).await }).await
    }

    /// The old name of [`Node::transfer_leadership`]. It hides the method of the trait, so move an entry with
    /// `AsyncDataStoreWriter::transfer(&node, key, &target)`.
    ///
    /// # Errors
    ///
    /// The same.
    #[deprecated(note = "it is called `Node::transfer_leadership` now")]
    pub async fn transfer(&self, to: Option<u32>) -> Result<wire::TransferLeadershipResponse> {
        self.transfer_leadership(to).await
    }

    /// Forms a cluster of this node and the nodes at the other addresses. All of them must be waiting.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Mismatch`] if a node already belongs to a cluster; [`ErrorKind::Unavailable`] if one does
    /// not respond. Repeat the call with the same addresses to continue.
    pub async fn bootstrap(&self, addresses: &[String]) -> Result<wire::MembersResponse> {
        let (shared, addresses) = (Arc::clone(self.shared()), addresses.to_vec());
        self.run(async move {
            shared.bootstrap(&addresses).await?;
            shared.members().await
        })
        .await
        .map(Into::into)
    }

    /// Takes a snapshot on this node, and allows the log that it covers to be purged. Returns the log index
    /// of the snapshot.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::TimedOut`] if there is no snapshot after a minute.
    pub async fn snapshot(&self) -> Result<Option<u64>> {
        let shared = Arc::clone(self.shared());
        self.run(async move { shared.snapshot().await }).await
    }

    /// Transfers leadership if this node is the leader, then stops the node. It accepts no new calls, and
    /// finishes those in progress. Problems are logged.
    pub async fn shutdown(&self) {
        let shared = Arc::clone(self.shared());
        let stopped = self.running.handle.spawn(async move { shared.stop(TRANSFER_MAX).await }).await;
        if stopped.is_err() {
            return;
        }
        let ends = self.running.ends.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((runtime, directory)) = ends {
            // Waiting for threads must not block a worker of the caller's runtime.
            let (done, ended) = tokio::sync::oneshot::channel();
            std::thread::spawn(move || {
                runtime.shutdown_timeout(Duration::from_secs(10));
                drop(directory);
                done.send(()).unwrap_or_default();
            });
            drop(ended.await);
        }
    }
}

pentad_keyspace::forward!(AsyncDataStoreReader, AsyncDataStoreWriter for Node);

impl Drop for Running {
    fn drop(&mut self) {
        let ends = self.ends.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((runtime, _directory)) = ends {
            // Acknowledged writes are on disk. Everything else is as after a crash.
            self.shared.closing.send_replace(true);
            runtime.shutdown_background();
        }
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let me = self.shared().me.now();
        f.debug_struct("Node").field("id", &me.node_id).field("address", &me.address).finish_non_exhaustive()
    }
}

fn closed() -> Error {
    Error::new(ErrorKind::Stopped, "the node was shut down")
}

impl Shared {
    /// Transfers the leadership and leaves the group. The node keeps serving until then: the next leader
    /// needs its vote, has to contact this node, and may not have a connection to this node yet.
    pub(crate) async fn stop(self: &Arc<Self>, limit: Duration) {
        let Ok(group) = self.group() else {
            self.begin_closing();
            if let Some(server) = self.bucket()
                && env::timeout(limit, server.has_ended.subscribe().wait_for(|has_ended| *has_ended))
                    .await
                    .is_err()
            {
                tracing::warn!("the bucket does not answer; a standby takes it after the lease");
            }
            return;
        };
        let state = group.state();
        let has_others = state.members.iter().filter(|member| member.is_voter).count() > 1;
        if state.is_leader() && has_others {
            match env::timeout(limit, self.transfer(None)).await {
                Ok(Ok(leader)) => tracing::info!(node = leader.id, "another node leads now"),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot transfer the leadership before the shutdown; the others will elect a leader")
                }
                Err(_) => tracing::warn!("the leadership transfer timed out; the others will elect a leader"),
            }
        }
        self.begin_closing();
        group.stop().await;
    }
}

/// The addresses that the node listens on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    pub(super) listen: Option<SocketAddr>,
    pub(super) http: Option<SocketAddr>,
}
