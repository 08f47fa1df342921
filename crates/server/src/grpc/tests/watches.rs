//! Tests of watches over the network: a watch reports whole commits, each once, even if connections break.
//!
//! `WatchEvent::Watching(n)` says that the watch goes on with the commit `n`. `WatchEvent::Lost(n)` says that
//! the commits before `n` are gone.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::{ClientApi, FailureKind, Watch, WatchEvent, WatchFilter, WatchFrom};
use pentad_engine::Sequence;
use pentad_keyspace::Batch;
use pentad_testkit::{PATIENCE, eventually};

use super::local::Behavior;
use super::server::Server;

/// The next event, which must arrive and must not be an error.
pub(super) async fn next_event(watch: &mut Watch) -> WatchEvent {
    let event = tokio::time::timeout(PATIENCE, watch.next()).await;
    event.expect("an event arrives").expect("the watch goes on").expect("nothing is wrong")
}

/// The sequence of the next commit, and the number of its changes. Skips the events `Watching`.
async fn next_commit(watch: &mut Watch) -> (u64, usize) {
    loop {
        match next_event(watch).await {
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

    // Commit 2 comes before the restart, and commit 3 after it.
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
    // The commit has 4.5 MB, so the server splits it into several messages.
    let mut batch = Batch::new();
    for number in 0..50_u8 {
        batch.put([number], vec![number; 90_000]);
    }
    client.keyspace().commit(batch).await.unwrap();
    let mut watch = client.watch(WatchFilter::All, WatchFrom { until_now: true, ..WatchFrom::sequence(1) });
    assert_eq!(next_commit(&mut watch).await, (1, 50));
    assert!(watch.next().await.is_none());
}

/// The client must forget the parts that it has, because the next connection sends them again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_arrives_once_if_the_connection_breaks_between_its_parts() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    // The commit has about 1 MB, and an unread watch buffers 256 KiB.
    let mut batch = pentad_engine::Batch::new();
    for number in 0..30_000_u32 {
        batch.put(number.to_be_bytes(), vec![0; 20]);
    }
    server.local.store.commit(batch).unwrap();
    let client = server.client().await;
    let mut watch = client.watch(WatchFilter::All, WatchFrom::sequence(1));
    assert_eq!(next_event(&mut watch).await, WatchEvent::Watching(1));
    // A second watch reads the whole commit, which gives the first one time to fill its buffer.
    assert_eq!(next_commit(&mut client.watch(WatchFilter::All, WatchFrom::sequence(1))).await, (1, 30_000));

    let server = server.restart().await;
    assert_eq!(next_commit(&mut watch).await, (1, 30_000));
    assert_eq!(watch.resume_at(), Some(2));
    drop(server);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_from_what_is_not_there_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(&directory.path().join("store"), Behavior::default()).await;
    let client = server.client().await;
    // The store is empty, so a watch cannot begin at commit 9.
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
    // The server refuses the first three reads as if it lagged behind, and the watch must try again.
    let behavior = Behavior { lagging_reads: AtomicU32::new(3), ..Behavior::default() };
    let server = Server::start(&directory.path().join("store"), behavior).await;
    let client = server.client().await;
    client.put("a", "1").await.unwrap();
    let mut watch = client.watch(WatchFilter::All, WatchFrom::sequence(2));
    assert_eq!(next_event(&mut watch).await, WatchEvent::Watching(2));
    client.put("a", "2").await.unwrap();
    assert_eq!(next_commit(&mut watch).await, (2, 1));
    assert_eq!(server.local.behavior.lagging_reads.load(Ordering::Relaxed), 0);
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

    // While the server is down, the store gets the commits 2 to 9, and drops those before 6.
    let mut server = server;
    server.kill();
    for number in 0..8 {
        server.local.store.put("a", number.to_string()).unwrap();
    }
    server.local.store.prune(Sequence(6)).unwrap();

    let server = server.restart().await;
    assert_eq!(next_event(&mut watch).await, WatchEvent::Lost(6));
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
        // This task reads the watch throughout. It returns the first commit, or a failure with its time.
        let first_commit = tokio::spawn(async move {
            loop {
                match watch.next().await.expect("a watch ends with an error") {
                    Ok(WatchEvent::Commit(commit)) => return Ok((commit.sequence, commit.changes.len())),
                    Ok(_) => {}
                    Err(failure) => return Err((failure, std::time::Instant::now())),
                }
            }
        });
        // The watch stays quiet for longer than the client's deadline of a second, but not for so long that
        // the client would give up on a silent node.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        let stopped_at = std::time::Instant::now();
        let server = server.restart().await;
        server.local.store.put("a", "1").unwrap();
        let result = first_commit.await.unwrap();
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
