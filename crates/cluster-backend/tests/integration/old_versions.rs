//! Nodes that are too old are refused. A mock plays such a node, with the level that its version sends.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use pentad_cluster_backend::{ErrorKind, Node};
use pentad_keyspace::{Batch, Expiry};
use pentad_protocol::Failure;
use pentad_protocol::wire::{self, cluster_client::ClusterClient, peer_client::PeerClient};
use pentad_testkit::{PATIENCE, eventually};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::body::Body;
use tonic::transport::{Channel, Server};

use crate::support::set;

const LEVEL_OF_0_1_2: u32 = 3;
const LEVEL_OF_0_1_3: u32 = 4;
const LEVEL_OF_0_2_0: u32 = 5;

/// Answers greetings, and counts all other calls.
#[derive(Clone)]
struct MockNode {
    identity: wire::NodeIdentity,
    level: Arc<AtomicU32>,
    other_calls: Arc<AtomicU32>,
}

impl MockNode {
    async fn start(level: u32) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let identity = wire::NodeIdentity {
            address: listener.local_addr().unwrap().to_string(),
            store_id: vec![1; 16].into(),
            incarnation: vec![2; 16].into(),
            ..Default::default()
        };
        let mock = Self { identity, level: Arc::new(level.into()), other_calls: Arc::default() };
        tokio::spawn(Server::builder().serve_with_incoming(mock.clone(), TcpListenerStream::new(listener)));
        mock
    }

    fn greeting(&self) -> wire::Greeting {
        let node = Some(self.identity.clone());
        wire::Greeting { versions: vec![1], node, level: self.level.load(SeqCst), ..Default::default() }
    }

    /// Asks `node` to admit the mock as a learner, and claims `level`.
    async fn join(&self, node: &Node, level: u32) -> Result<wire::JoinResponse, tonic::Status> {
        let request = wire::JoinRequest { node: Some(self.identity.clone()), becomes_voter: false, level };
        Ok(ClusterClient::new(channel_to(node)).join(request).await?.into_inner())
    }
}

impl tower_service::Service<http::Request<Body>> for MockNode {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let mock = self.clone();
        Box::pin(async move {
            let path = request.uri().path();
            if path.ends_with("/Greet") {
                let greet = |_: wire::Greeting| async { Ok::<_, Failure>(mock.greeting()) };
                return Ok(pentad_server::grpc::unary(request, greet).await);
            }
            // The list of members asks every member for its status.
            if !path.ends_with("/Status") {
                mock.other_calls.fetch_add(1, SeqCst);
            }
            Ok(tonic::Status::unavailable("this is a mock").into_http())
        })
    }
}

fn channel_to(node: &Node) -> Channel {
    Channel::from_shared(format!("http://{}", node.address().unwrap())).unwrap().connect_lazy()
}

#[track_caller]
fn assert_refusal(text: &str, version: &str) {
    assert!(text.contains(&format!("runs Pentad {version}")), "{text}");
    assert!(text.contains("upgrade every node to 0.1.3 first"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_node_can_neither_greet_nor_join_nor_be_added() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path()).listen("127.0.0.1:0").threads(2).start().unwrap();
    set(&node, "a", "1").await;
    for (level, version) in [(0, "0.1.0"), (2, "0.1.1"), (LEVEL_OF_0_1_2, "0.1.2")] {
        let old = MockNode::start(level).await;
        let greeted = PeerClient::new(channel_to(&node)).greet(old.greeting()).await;
        assert_refusal(greeted.unwrap_err().message(), version);
        assert_refusal(old.join(&node, level).await.unwrap_err().message(), version);
        let added = node.add(&old.identity.address, false).await;
        assert_refusal(&added.unwrap_err().to_string(), version);
    }
    assert_eq!(node.members().await.unwrap().members.len(), 1);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_join_an_old_cluster() {
    let old = MockNode::start(LEVEL_OF_0_1_2).await;
    let directory = tempfile::tempdir().unwrap();
    let builder = Node::builder(directory.path()).listen("127.0.0.1:0").threads(2);
    let node = builder.join(&old.identity.address).start().unwrap();
    let error = tokio::time::timeout(PATIENCE, node.failed()).await.expect("the node gives up");
    assert_eq!(error.kind(), ErrorKind::Mismatch);
    assert_refusal(&error.to_string(), "0.1.2");
    assert_eq!(old.other_calls.load(SeqCst), 0);
}

/// An operator has stopped a cluster for the upgrade, and has forgotten one member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_member_is_left_out_until_it_is_upgraded() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path()).listen("127.0.0.1:0").threads(2).start().unwrap();
    set(&node, "a", "1").await;
    // The mock becomes a member that the recorded level does not cover.
    let old = MockNode::start(LEVEL_OF_0_1_2).await;
    let wire::JoinResponse { cluster_id, node_id } = old.join(&node, LEVEL_OF_0_1_3).await.unwrap();

    let problem = eventually("the leader names the version", async || {
        let health = node.members().await.unwrap().health;
        health.into_iter().map(|member| member.problem).find(|problem| problem.contains("runs Pentad"))
    })
    .await;
    assert_refusal(&problem, "0.1.2");
    let from = Some(wire::NodeIdentity { cluster_id, node_id, ..old.identity.clone() });
    let header = Some(wire::PeerHeader { from, to_node_id: 1 });
    let request = wire::ReadIndexRequest { header, ..Default::default() };
    let read_index = async || PeerClient::new(channel_to(&node)).read_index(request.clone()).await;
    assert_refusal(read_index().await.unwrap_err().message(), "0.1.2");

    // Commands of every level go on without that member.
    let mut batch = Batch::default();
    batch.delete_hashed(1);
    node.keyspace().commit(batch).await.unwrap();
    assert_eq!(old.other_calls.load(SeqCst), 0, "the old member got an append");

    old.level.store(LEVEL_OF_0_1_3, SeqCst);
    eventually("the leader sends appends", async || old.other_calls.load(SeqCst) > 0).await;
    read_index().await.unwrap();
    node.shutdown().await;
}

/// Such a member stopped applying the log, and nothing named the cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_gone_back_to_0_1_3_after_a_pack_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path()).listen("127.0.0.1:0").threads(2).start().unwrap();
    set(&node, "a", "1").await;
    let keyspace = node.keyspace();
    let mut batch = Batch::new();
    for number in 0..12 {
        let mut upload = keyspace.upload().unwrap();
        upload.write(&vec![7; 1 << 20]).unwrap();
        batch.put_content(number.to_string(), upload.finish().unwrap(), Expiry::Never);
    }
    keyspace.commit(batch).await.unwrap();

    let old = MockNode::start(LEVEL_OF_0_1_3).await;
    old.join(&node, LEVEL_OF_0_2_0).await.unwrap();
    eventually("the leader names the version", async || {
        let health = node.members().await.unwrap().health;
        health.iter().any(|member| member.problem.contains("runs Pentad 0.1.3, which lacks commands"))
    })
    .await;
    assert_eq!(old.other_calls.load(SeqCst), 0, "the old member got an append");

    old.level.store(LEVEL_OF_0_2_0, SeqCst);
    eventually("the leader sends appends", async || old.other_calls.load(SeqCst) > 0).await;
    node.shutdown().await;
}
