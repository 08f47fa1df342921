//! A server on a free loopback port, which can be stopped and started again with the same store.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use pentad_client::wire::complete::cluster_server::{Cluster, ClusterServer};
use pentad_client::wire::complete::{
    self as wire, Member, MembersRequest, MembersResponse, NodeIdentity, Role, StatusRequest, StatusResponse,
};
use pentad_client::{Client, Failure, FailureKind};
use pentad_engine::Options;
use pentad_testkit::{PATIENCE, eventually, free_address};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming};

use super::local::{Behavior, Local};
use crate::server::keys::keys_server;

/// The cluster id of all servers in these tests.
pub(super) const CLUSTER_ID: &[u8] = b"cluster of tests";

/// Longest value in these stores.
pub(super) const VALUE_BYTES_MAX: usize = 100_000;

/// A running server. It has its own runtime, so that all its connections can end at once.
pub(super) struct Server {
    pub(super) address: String,
    pub(super) local: Local,
    pub(super) removals: Arc<AtomicU32>,
    runtime: Option<Runtime>,
    path: PathBuf,
}

impl Server {
    /// Serves a new store at `path`.
    pub(super) async fn start(path: &Path, behavior: Behavior) -> Self {
        let listener = TcpListener::bind(free_address()).await.expect("there is a free port");
        Self::serve(path.to_owned(), behavior, listener)
    }

    fn serve(path: PathBuf, behavior: Behavior, listener: TcpListener) -> Self {
        let store =
            Options::new().value_bytes_max(VALUE_BYTES_MAX as u64).open(&path).expect("the store opens");
        let address = listener.local_addr().unwrap().to_string();
        let listener = listener.into_std().unwrap();
        let local = Local::new(store, behavior);
        let removals = Arc::default();
        let cluster = TestCluster { address: Arc::from(address.as_str()), removals: Arc::clone(&removals) };
        let services = tonic::transport::Server::builder()
            .add_service(keys_server(local.clone(), None))
            .add_service(ClusterServer::new(cluster));
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            services.serve_with_incoming(TcpListenerStream::new(listener)).await.expect("the server serves");
        });
        Self { address, local, removals, runtime: Some(runtime), path }
    }

    /// A client that knows only this server.
    pub(super) async fn client(&self) -> Client {
        Client::connect([self.address.clone()]).await.expect("the server answers")
    }

    /// Blocks the only thread of the server, like a stopped process, until the result is dropped.
    pub(super) async fn pause(&self) -> std::sync::mpsc::Sender<()> {
        let ((resume, resumed), (pause, paused)) =
            (std::sync::mpsc::channel(), tokio::sync::oneshot::channel());
        self.runtime
            .as_ref()
            .expect("the server runs")
            .spawn(async move { (pause.send(()), resumed.recv()) });
        paused.await.unwrap();
        resume
    }

    /// Closes all connections at once, like a killed process.
    pub(super) fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // A task that ran on could still send the commits that follow. A runtime cannot wait inside another one.
            let stop = move || runtime.shutdown_timeout(PATIENCE);
            std::thread::spawn(stop).join().expect("the runtime ends");
        }
    }

    /// Kills the server, and serves its store again at the same address.
    pub(super) async fn restart(mut self) -> Self {
        self.kill();
        self.local.store.close().expect("the store closes");
        let listener = eventually("the port is free", async || TcpListener::bind(&self.address).await).await;
        let path = self.path.clone();
        // Drops the last handle, which releases the lock on the store.
        drop(self);
        Self::serve(path, Behavior::default(), listener)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The methods of the service `Cluster` that a client needs to connect.
struct TestCluster {
    address: Arc<str>,
    /// The number of requested removals.
    removals: Arc<AtomicU32>,
}

fn no<T>() -> Result<Response<T>, Status> {
    Err(Failure::new(FailureKind::Unsupported, "this is a test").into())
}

#[tonic::async_trait]
impl Cluster for TestCluster {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let address = self.address.to_string();
        Ok(Response::new(StatusResponse {
            node: Some(NodeIdentity { node_id: 1, address: address.clone(), ..NodeIdentity::default() }),
            role: Role::Leader.into(),
            leader_id: Some(1),
            leader_address: address,
            protocol_versions: vec![1],
            is_member: true,
            ..StatusResponse::default()
        }))
    }

    async fn members(&self, _: Request<MembersRequest>) -> Result<Response<MembersResponse>, Status> {
        let member = Member {
            id: 1,
            address: self.address.to_string(),
            role: Role::Leader.into(),
            status: wire::MemberStatus::Active.into(),
            reachable: true,
            ..Member::default()
        };
        let cluster_id = bytes::Bytes::from_static(CLUSTER_ID);
        Ok(Response::new(MembersResponse {
            members: vec![member],
            leader_id: Some(1),
            cluster_id,
            ..Default::default()
        }))
    }

    async fn bootstrap(
        &self,
        _: Request<wire::BootstrapRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        no()
    }

    async fn join(&self, _: Request<wire::JoinRequest>) -> Result<Response<wire::JoinResponse>, Status> {
        no()
    }

    async fn add_learner(
        &self,
        _: Request<wire::AddLearnerRequest>,
    ) -> Result<Response<MembersResponse>, Status> {
        no()
    }

    async fn promote(&self, _: Request<wire::PromoteRequest>) -> Result<Response<MembersResponse>, Status> {
        no()
    }

    /// Never finishes.
    async fn remove(&self, _: Request<wire::RemoveRequest>) -> Result<Response<MembersResponse>, Status> {
        self.removals.fetch_add(1, Ordering::Relaxed);
        std::future::pending().await
    }

    async fn transfer_leadership(
        &self,
        _: Request<wire::TransferLeadershipRequest>,
    ) -> Result<Response<wire::TransferLeadershipResponse>, Status> {
        no()
    }

    async fn snapshot(
        &self,
        _: Request<wire::SnapshotRequest>,
    ) -> Result<Response<wire::SnapshotResponse>, Status> {
        no()
    }

    type BackupStream = futures_util::stream::Empty<Result<wire::BackupResponse, Status>>;

    async fn backup(
        &self,
        _: Request<Streaming<wire::BackupRequest>>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        no()
    }
}
