//! Tests that a client at its limits waits or is refused, while others are served.

use pentad_client::wire::keys_client::KeysClient;
use pentad_client::wire::{GetRequest, WatchRequest};
use pentad_client::{Client, ClientApi as _, Failure, FailureKind};
use pentad_cluster_backend::Node;
use pentad_testkit::{PATIENCE, eventually};
use tonic::transport::Channel;

use crate::support::{set, text};

async fn connect(node: &Node) -> KeysClient<Channel> {
    KeysClient::connect(format!("http://{}", node.address().unwrap())).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f24_a_watch_beyond_the_limit_is_refused_until_one_ends() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path()).listen("127.0.0.1:0").watches_max(2).start().unwrap();
    set(&node, "k", "v").await;
    let mut keys = connect(&node).await;
    let first = keys.watch(WatchRequest::default()).await.unwrap();
    let _second = keys.watch(WatchRequest::default()).await.unwrap();
    let refused = Failure::from(keys.watch(WatchRequest::default()).await.unwrap_err());
    assert_eq!(refused.kind(), FailureKind::Overloaded);
    assert!(refused.message.contains("this node is at its limit of 2 watches"), "{}", refused.message);
    let healthy = Client::connect([node.address().unwrap().to_string()]).await.unwrap();
    healthy.put("k", "w").await.unwrap();
    drop(first);
    eventually("another watch is accepted", async || keys.watch(WatchRequest::default()).await.is_ok()).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f24_a_connection_with_all_its_streams_waits_and_others_do_not() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::builder(directory.path()).listen("127.0.0.1:0").streams_max(2).start().unwrap();
    set(&node, "k", "v").await;
    let mut greedy = connect(&node).await;
    let first = greedy.watch(WatchRequest::default()).await.unwrap();
    let _second = greedy.watch(WatchRequest::default()).await.unwrap();
    let get = || GetRequest { key: text("k"), ..Default::default() };
    let mut waits = greedy.clone();
    let waiting = tokio::spawn(async move { waits.get(get()).await });
    let mut healthy = connect(&node).await;
    for _ in 0..10 {
        healthy.get(get()).await.unwrap();
    }
    assert!(!waiting.is_finished(), "its connection has as many streams as it may have");
    drop(first);
    let answered = tokio::time::timeout(PATIENCE, waiting).await.expect("a stream is free again");
    assert_eq!(answered.unwrap().unwrap().into_inner().value, Some(text("v")));
    node.shutdown().await;
}
