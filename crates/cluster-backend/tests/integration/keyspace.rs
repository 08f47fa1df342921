//! The keyspace of a node and of a client, from threads with and without a runtime.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_client::Client;
use pentad_cluster_backend::Node;
use pentad_keyspace::{
    At, Batch, Consistency, ErrorKind, Event, KeyRange, Keyspace, Lookup, Row, Scan, WatchRequest, wait,
};

pub(crate) fn start() -> (tempfile::TempDir, Node, [String; 1]) {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path().join("node")).listen("127.0.0.1:0").threads(1).start().unwrap();
    let address = node.address().unwrap().to_string();
    (dir, node, [address])
}

pub(crate) fn put(keyspace: &dyn Keyspace, key: &str, value: impl AsRef<[u8]>) -> u64 {
    let mut batch = Batch::new();
    batch.put(key, value);
    wait(keyspace.commit(batch)).unwrap().sequence.unwrap()
}

/// Uses a new namespace with blocking calls only.
fn exercise(own: &Arc<dyn Keyspace>, name: &str) {
    assert!(wait(own.find_namespace(name, Consistency::Linearizable)).unwrap().is_none());
    let keyspace = wait(own.open_namespace(name)).unwrap();
    let mut watch = wait(keyspace.watch(WatchRequest::default())).unwrap();
    let first = put(&*keyspace, "a", "1");
    let view = wait(keyspace.view(At::NOW)).unwrap();
    put(&*keyspace, "a", "2");
    assert_eq!(wait(keyspace.get(Lookup::Key(b"a"), Consistency::Linearizable)).unwrap().unwrap(), "2");
    let (value, info) = wait(view.entry(Lookup::Key(b"a"))).unwrap().unwrap();
    assert_eq!((&value[..], info.sequence, view.sequence()), (&b"1"[..], first, first));
    let rows: Vec<_> =
        wait(view.scan(Scan::new(KeyRange::ALL)).map_ok(Row::into_pair).try_collect()).unwrap();
    assert_eq!(rows, [("a".into(), "1".into())]);
    let mut events = std::iter::from_fn(|| wait(watch.next())).map(Result::unwrap);
    let event = events.find(|event| !matches!(event, Event::Progress(_)));
    std::assert_matches!(&event, Some(Event::Commit(commit)) if commit.sequence == first);
    assert_eq!(watch.resume_at(), first + 1);
    let commits: Vec<_> = wait(wait(keyspace.commits(first)).unwrap().try_collect()).unwrap();
    assert_eq!(Vec::from_iter(commits.iter().map(|commit| commit.sequence)), [first, first + 1]);
    assert_eq!(wait(keyspace.view(At::Commit(first + 2))).unwrap_err().kind(), ErrorKind::NotRetained);
    assert_eq!(
        (wait(keyspace.status(Consistency::Lease)).unwrap().entries, own.sequence_seen()),
        (1, first + 1)
    );
}

#[test]
fn a_thread_without_a_runtime_waits_for_a_node_and_for_a_client() {
    let (_dir, node, addresses) = start();
    exercise(&node.keyspace(), "node");
    let client = Client::builder().connect_blocking(addresses).unwrap();
    exercise(&client.keyspace(), "client");
    assert_eq!(client.keyspace().store_id(), node.keyspace().store_id());
    assert_eq!(wait(client.drive(client.cluster().status())).len(), 1);
}

#[tokio::test]
async fn a_task_without_budget_waits_on_the_only_thread_of_its_runtime() {
    let (_dir, node, addresses) = start();
    let client = Client::connect(addresses).await.unwrap();
    while tokio::task::coop::has_budget_remaining() {
        tokio::task::coop::consume_budget().await;
    }
    exercise(&node.keyspace(), "node");
    exercise(&client.keyspace(), "client");
}
