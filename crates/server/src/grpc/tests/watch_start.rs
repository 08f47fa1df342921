//! Tests of the moment at which a watch of the network client begins.
//!
//! `Client::watch` returns at once, and opens the watch in the background. The watch must still report
//! everything that the same client does afterwards. So the later calls of that client wait until the watch
//! has begun.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_client::{ClientApi, FailureKind, StoreEngine, Watch, WatchEvent, WatchFilter, WatchFrom};
use pentad_keyspace::Batch;
use pentad_testkit::{PATIENCE, eventually};

use super::local::Behavior;
use super::server::Server;
use super::watches::next_event;

/// Asserts that `watch` has begun before the first commit of the store, and reports that commit.
async fn assert_reports_first_commit(watch: &mut Watch) {
    assert_eq!(next_event(watch).await, WatchEvent::Watching(1));
    std::assert_matches!(next_event(watch).await, WatchEvent::Commit(commit) if commit.sequence == 1);
}

/// Regression: a watch began at its first poll, so the changes between a list and that poll were lost.
#[tokio::test]
async fn f12_a_watch_has_every_change_after_a_later_list() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), Behavior::default()).await;
    let client = server.client().await;
    let mut watch = client.watch(WatchFilter::prefix("service/"), WatchFrom::now());
    assert_eq!(client.with_deadline(PATIENCE).scan_prefix("service/").await.unwrap().entries, []);

    // The key appears and expires before the first poll of the watch.
    server.local.store.put_expiring("service/a", "up", Duration::from_millis(1)).unwrap();
    eventually("the key expires", async || server.local.store.is_empty()).await;
    assert_reports_first_commit(&mut watch).await;
    std::assert_matches!(next_event(&mut watch).await, WatchEvent::Expired(_));
}

/// `put_batch` blocks the only thread of the test's runtime, so the task that opens the watch cannot run
/// there. The watch must still begin before the write.
#[tokio::test]
async fn f12_a_blocking_write_comes_after_a_watch() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), Behavior::default()).await;
    let client = server.client().await;
    let mut watch = client.watch(WatchFilter::All, WatchFrom::now());
    client.put_batch(&[("a".into(), "1".into())]).unwrap();
    assert_reports_first_commit(&mut watch).await;
}

#[tokio::test]
async fn an_unread_watch_reaches_its_node_and_survives_a_hung_attempt() {
    let directory = tempfile::tempdir().unwrap();
    // The first attempt to open the watch never gets an answer.
    let behavior = Behavior { hung_reads: AtomicU32::new(1), ..Behavior::default() };
    let server = Server::start(directory.path(), behavior).await;
    let client = server.client().await;
    let mut watch = client.watch(WatchFilter::All, WatchFrom::now());
    // Nobody polls the watch, but its first attempt reaches the server and uses up the hung read.
    eventually("the watch arrives", async || server.local.behavior.hung_reads.load(Ordering::Relaxed) == 0)
        .await;
    client.put("a", "1").await.unwrap();
    assert_reports_first_commit(&mut watch).await;
}

#[tokio::test]
async fn a_call_waits_for_a_watch_only_until_its_deadline_or_the_drop() {
    let directory = tempfile::tempdir().unwrap();
    // No attempt to open the watch gets an answer.
    let behavior = Behavior { hung_reads: AtomicU32::new(u32::MAX), ..Behavior::default() };
    let server = Server::start(directory.path(), behavior).await;
    let client = server.client().await;
    let watch = client.with_deadline(PATIENCE).watch(WatchFilter::All, WatchFrom::now());

    // A write waits for the watch until its own deadline, and never leaves the client.
    let hasty = client.with_deadline(Duration::from_millis(100));
    let mut batch = Batch::new();
    batch.put("a", "1");
    let error = hasty.keyspace().commit(batch).await.unwrap_err();
    assert!(error.to_string().contains("earlier watch") && !error.is_outcome_unknown(), "{error}");
    assert_eq!(server.local.behavior.writes.load(Ordering::Relaxed), 0);

    // Once the watch is dropped, writes no longer wait for it.
    drop(watch);
    client.put("a", "1").await.unwrap();
}

#[tokio::test]
async fn a_refused_watch_fails_no_other_call() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), Behavior::default()).await;
    let client = server.client().await;
    let mut watch = client.watch_in_namespace("missing", WatchFilter::All, WatchFrom::now());
    client.put("a", "1").await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap_err().kind(), FailureKind::KeyNotFound);
}
