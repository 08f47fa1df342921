//! Tests of how the network client repeats calls whose replies are lost, refused or late.
//!
//! The test server misbehaves as its `Behavior` says. `server.local` has that behavior with its counters, and
//! the store itself. A failed write has an *unknown outcome* if it may have been applied. The client must
//! report that whenever it is so, and should report a known outcome otherwise.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use pentad_client::{Client, ClientApi, Failure, FailureKind, KvBackend, Transport as _};
use pentad_keyspace::Batch;
use pentad_protocol::keyspace::write::message_of;
use pentad_testkit::{PATIENCE, eventually};

use super::local::Behavior;
use super::server::Server;

/// Puts a value through the connection on the runtime of the test, and returns the whole failure.
async fn put(client: &Client, key: &str, value: &str) -> Result<(), Failure> {
    let mut batch = Batch::new();
    batch.put(key, value);
    client.call(message_of(batch)?.into()).await.map(drop)
}

/// A server that applies the next `count` writes, but reports each as timed out.
fn losing_replies(count: u32) -> Behavior {
    Behavior { lost_replies: AtomicU32::new(count), ..Behavior::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f19_a_write_whose_answer_is_lost_is_repeated_and_applied_once() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), losing_replies(2)).await;
    let client = server.client().await;
    assert_eq!(client.increment("n", 1).await.unwrap(), 1);
    assert_eq!(client.increment("n", 1).await.unwrap(), 2);

    // The two lost replies add two attempts to the two writes. A slow answer can add another attempt.
    assert!(server.local.behavior.writes.load(Ordering::Relaxed) >= 4);
    assert_eq!(server.local.store.sequence().0, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f35_a_slow_server_gets_each_write_once_and_the_backlog_fails_with_a_known_outcome() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let builder = Client::builder().deadline(PATIENCE).attempt(Duration::from_millis(200));
    let client = builder.connect([server.address.clone()]).await.unwrap();
    let put = async |client: Client| put(&client, "k", "v").await;

    // The closed gate holds all writes in the server. The client sends 2,048 writes at a time, so half of the
    // 4,096 puts wait in its backlog.
    let Behavior { gate, writes, .. } = &server.local.behavior;
    let closed_gate = gate.write().await;
    let puts = tokio::task::JoinSet::from_iter((0..4_096).map(|_| put(client.clone())));
    eventually("the stream is full", async || writes.load(Ordering::Relaxed) >= 2_048).await;

    // A further put runs out of time in the backlog. It has never left, so its outcome is known.
    let failure = put(client.with_deadline(Duration::from_millis(500))).await.unwrap_err();
    assert_eq!((failure.kind(), failure.outcome_unknown), (FailureKind::Overloaded, false), "{failure}");

    // The other puts succeed, and none was repeated during the wait.
    drop(closed_gate);
    assert!(puts.join_all().await.iter().all(Result::is_ok));
    assert_eq!(writes.load(Ordering::Relaxed), 4_096);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f19_a_write_that_is_not_answered_is_of_unknown_outcome() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), losing_replies(u32::MAX)).await;
    let client = server.client().await;
    // On a busy machine the deadline may pass before the write leaves. Only such a write has a known outcome.
    // So try with a new key each time, until a write has left.
    let mut attempt = 0;
    let key = eventually("a write leaves", async || {
        attempt += 1;
        let hasty = client.with_deadline(Duration::from_millis(300));
        let failure = put(&hasty, &attempt.to_string(), "v").await.unwrap_err();
        assert!(failure.outcome_unknown || server.local.store.is_empty(), "{failure}");
        failure.outcome_unknown.then(|| attempt.to_string())
    })
    .await;

    let value =
        eventually("it is applied after all", async || ClientApi::get(&client, &key).await.unwrap()).await;
    assert_eq!(value, "v");
    assert_eq!(server.local.store.len(), 1, "a write with a known outcome was applied");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_a_follower_refuses_is_asked_again() {
    let directory = tempfile::tempdir().unwrap();
    let behavior = Behavior { refused_writes: AtomicU32::new(3), ..Behavior::default() };
    let server = Server::start(&directory.path().join("store"), behavior).await;
    let client = server.client().await;
    ClientApi::put(&client, "k", "v").await.unwrap();
    // The put has met all three refusals.
    assert_eq!(server.local.behavior.refused_writes.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f13_calls_go_on_when_a_node_is_killed_and_comes_back() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    client.set("before", b"1").await.unwrap();
    let writing = tokio::spawn({
        let client = client.clone();
        async move {
            for number in 0..200 {
                client.set(&format!("k{number}"), b"v").await.unwrap();
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    });
    eventually("the writes are under way", async || server.local.store.len() > 10).await;
    let server = server.restart().await;
    writing.await.expect("every write was acknowledged");
    // The store has the key `before` and all 200 keys of the loop.
    assert_eq!(server.local.store.len(), 201);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_not_there_is_named_and_the_others_are_asked() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    // Nothing listens on port 1. The client uses the other address.
    let client = Client::connect(["127.0.0.1:1".to_owned(), server.address.clone()]).await.unwrap();
    for number in 0..20 {
        client.set(&format!("k{number}"), b"v").await.unwrap();
        assert!(ClientApi::get_eventual(&client, format!("k{number}")).await.unwrap().is_some());
    }

    // Without another address, the failure names the one that does not answer.
    let failure = Client::connect(["127.0.0.1:1"]).await.unwrap_err();
    assert_eq!(failure.kind(), FailureKind::Unavailable);
    assert!(failure.message.contains("127.0.0.1:1"), "{failure}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_never_left_is_not_of_unknown_outcome() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    client.set("k", b"v").await.unwrap();
    let client = client.with_deadline(Duration::from_millis(300));

    server.kill();
    eventually("nobody listens any more", async || {
        tokio::net::TcpStream::connect(&server.address).await.is_err()
    })
    .await;

    // This call may meet the old connection and have an unknown outcome. The next one must not.
    let _first_call_after_kill = client.set("k", b"w").await;
    let failure = put(&client, "k", "x").await.unwrap_err();
    assert!(!failure.outcome_unknown, "{failure:?}");
    assert_eq!(failure.kind(), FailureKind::Unavailable);
}

/// 500 concurrent writes and then 500 concurrent reads share one client, and each gets its reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_many_concurrent_calls_gets_its_reply() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    let writes = (0..500).map(|number| {
        let client = client.clone();
        async move { ClientApi::put(&client, format!("k{number}"), "v").await }
    });
    for written in futures_util::future::join_all(writes).await {
        written.unwrap();
    }
    let reads = (0..500).map(|number| {
        let client = client.clone();
        async move { ClientApi::get(&client, format!("k{number}")).await }
    });
    for read in futures_util::future::join_all(reads).await {
        assert_eq!(read.unwrap().as_deref(), Some(&b"v"[..]));
    }
}

/// Regression: if a node of another cluster had taken over an address, the client asked it until the deadline
/// and then reported it as unavailable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_is_reported_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await.with_deadline(PATIENCE);
    server.local.behavior.is_foreign.store(true, Ordering::Relaxed);
    let begun = Instant::now();
    let failure = put(&client, "k", "v").await.unwrap_err();
    assert_eq!(failure.kind(), FailureKind::Mismatch, "{failure}");
    assert!(!failure.outcome_unknown && failure.message.contains(&server.address), "{failure}");
    assert!(begun.elapsed() < PATIENCE / 2);
}

/// Regression: a change of the members whose connection broke was reported as not made, and the command then
/// asked the next node for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f19_f23_a_change_of_the_members_whose_connection_breaks_is_asked_for_once_and_of_unknown_outcome() {
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    let removing = tokio::spawn(async move { client.cluster().remove(1).await });
    eventually("it is asked for", async || server.local.behavior.member_changes.load(Ordering::Relaxed) > 0)
        .await;
    server.kill();
    let failure = removing.await.unwrap().unwrap_err();
    assert!(failure.outcome_unknown && failure.to_string().contains("check the members"), "{failure}");
    assert_eq!(server.local.behavior.member_changes.load(Ordering::Relaxed), 1);
}

/// Regression: the client asked a silent node again after half a second, and each such read waited for its
/// timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eventual_reads_avoid_a_silent_node_until_it_answers_a_probe() {
    let directory = tempfile::tempdir().unwrap();
    let healthy = Server::start(&directory.path().join("healthy"), Behavior::default()).await;
    let silent = Server::start(&directory.path().join("silent"), Behavior::default()).await;
    // Only the node that will fall silent has the key, so a read that finds it has reached that node.
    silent.local.store.put("k", "v").unwrap();
    let connect = async || Client::connect([&healthy.address, &silent.address]).await;
    // The deadline allows one attempt, so each read that goes to the silent node fails.
    let client = eventually("a node answers", connect).await.with_deadline(Duration::from_millis(500));
    let reaches_silent = async || client.get_eventual("k").await.ok().flatten();
    eventually("the node is in use", reaches_silent).await;

    // While that node is paused, 20 reads in a row must succeed, spread over at least a second.
    let pause = silent.pause().await;
    eventually("no read fails for longer than any backoff", async || {
        for _ in 0..20 {
            client.get_eventual("k").await.ok()?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Some(())
    })
    .await;

    drop(pause);
    eventually("the node is in use again", reaches_silent).await;
}
