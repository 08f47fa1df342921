//! Tests of watches over the network: whole commits, each once, even if connections break.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::{Batch, ClientApi, FailureKind, Watch, WatchEvent, WatchFilter, WatchFrom};

use pentad_engine::Sequence;
use pentad_testkit::{PATIENCE, eventually};

use super::local::Behavior;
use super::server::Server;

pub(super) async fn next(watch: &mut Watch) -> WatchEvent {
    let event = tokio::time::timeout(PATIENCE, watch.next()).await;
    event.expect("an event arrives").expect("the watch goes on").expect("nothing is wrong")
}

async fn next_commit(watch: &mut Watch) -> (u64, usize) {
    loop {
        match next(watch).await {
            WatchEvent::Commit(commit) => return (commit.sequence, commit.changes.len()),
            WatchEvent::Watching(_) => {}
            other => panic!("got {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f12_a_watch_outlives_the_connection() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    client.put("a", "1").await.unwrap();
    let mut watch = client.watch(WatchFilter::All, WatchFrom::sequence(1));
    assert_eq!(next_commit(&mut watch).await, (1, 1));
    client.put("b", "2").await.unwrap();
    let server = server.restart().await;
    client.put("c", "3").await.unwrap();
    assert_eq!(next_commit(&mut watch).await, (2, 1));
    assert_eq!(next_commit(&mut watch).await, (3, 1));
    assert_eq!(watch.resume_at(), Some(4));
    drop(server);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_commit_arrives_whole() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    let mut batch = Batch::new();
    for number in 0..50_u8 {
        batch.put([number], vec![number; 90_000]);
    }
    client.keys().commit(batch).await.unwrap();
    let mut watch = client.watch(WatchFilter::All, WatchFrom { until_now: true, ..WatchFrom::sequence(1) });
    assert_eq!(next_commit(&mut watch).await, (1, 50));
    assert!(watch.next().await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_from_what_is_not_there_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    let mut watch = client.watch(WatchFilter::key("k"), WatchFrom::sequence(9));
    let failure = watch.next().await.expect("an event").unwrap_err();
    assert_eq!(failure.kind(), FailureKind::Pruned);
    assert!(watch.next().await.is_none());
}

/// Regression: a watch failed when it continued at a node that had not yet applied the commits already
/// received from another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f12_a_watch_that_is_taken_up_at_a_node_that_is_behind_waits_for_it() {
    let directory = tempfile::tempdir().unwrap();
    let behavior = Behavior { is_behind: AtomicU32::new(3), ..Behavior::default() };
    let server = Server::start(&directory.path().join("store"), behavior).await;
    let client = server.client().await;
    client.put("a", "1").await.unwrap();
    let mut watch = client.watch(WatchFilter::All, WatchFrom::sequence(2));
    assert_eq!(next(&mut watch).await, WatchEvent::Watching(2));
    client.put("a", "2").await.unwrap();
    assert_eq!(next_commit(&mut watch).await, (2, 1));
    assert_eq!(server.local.behavior.is_behind.load(Ordering::Relaxed), 0);
}

/// Regression: a watch that lost its position while it was disconnected ended with an error instead of
/// reporting the lost commits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f12_commits_pruned_while_a_watch_was_cut_off_are_reported_as_lost() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    client.put("a", "1").await.unwrap();
    let mut watch = client.watch(WatchFilter::All, WatchFrom::sequence(1));
    assert_eq!(next_commit(&mut watch).await, (1, 1));
    // The watch is not read while these commits arrive. Then the connection breaks.
    let mut server = server;
    server.kill();
    for number in 0..8 {
        server.local.store.put("a", number.to_string()).unwrap();
    }
    server.local.store.prune(Sequence(6)).unwrap();
    let server = server.restart().await;
    assert_eq!(next(&mut watch).await, WatchEvent::Lost(6));
    assert_eq!(next_commit(&mut watch).await, (6, 1));
    drop(server);
}

/// Regression: the deadline of a watch counted from its last event, so a watch that had been quiet for longer
/// ended together with its connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f12_a_watch_of_what_seldom_changes_outlives_the_connection_too() {
    // On a busy machine the restart alone may take longer than the deadline. Only that run is repeated.
    let commit = eventually("the watch outlives the restart", async || {
        let directory = tempfile::tempdir().unwrap();
        let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
        let client = server.client().await.with_deadline(Duration::from_secs(1));
        let mut watch = client.watch(WatchFilter::All, WatchFrom::now());
        assert_eq!(watch.next().await?.ok()?, WatchEvent::Watching(1));
        let stream = tokio::spawn(async move {
            loop {
                match watch.next().await.expect("a watch ends with an error") {
                    Ok(WatchEvent::Commit(commit)) => return Ok((commit.sequence, commit.changes.len())),
                    Ok(_) => {}
                    Err(failure) => return Err((failure, std::time::Instant::now())),
                }
            }
        });
        // Longer than the client's deadline, but shorter than the longest silence of a node.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        let stopped_at = std::time::Instant::now();
        let server = server.restart().await;
        server.local.store.put("a", "1").unwrap();
        let result = stream.await.unwrap();
        if let Err((failure, failed_at)) = &result {
            // A watch may give up a little early, if its next pause would pass the deadline.
            assert!(
                *failed_at >= stopped_at + Duration::from_millis(500),
                "the watch did not wait: {failure}"
            );
        }
        result.ok()
    })
    .await;
    assert_eq!(commit, (1, 1));
}
