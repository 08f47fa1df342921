//! Tests of nodes that start from an older image of their disk.

use pentad_testkit::{PATIENCE, copy_tree, eventually};
use pentad_testkit_nodes::Cluster;

use crate::http::{fetch, metric};
use crate::support::{call, put, set, three};

/// The number of the directory that holds the image.
const IMAGE: usize = 3;

/// Three nodes, and an image of node 1 from before any write.
async fn trio_with_image() -> Cluster {
    let mut trio = three().await;
    trio.agree().await;
    trio.stop(1).await;
    copy_tree(&trio.path(1), &trio.path(IMAGE));
    trio.restart(1).await;
    trio
}

async fn set_back(trio: &mut Cluster) {
    trio.stop(1).await;
    std::fs::remove_dir_all(trio.path(1)).unwrap();
    std::fs::rename(trio.path(IMAGE), trio.path(1)).unwrap();
}

/// Regression: such a follower never caught up, and nothing showed it. When another node died, puts hung.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f28_a_follower_from_an_older_image_is_reported_and_counts_again() {
    let mut trio = trio_with_image().await;
    // The leader needs the acknowledgement of node 1 for this write.
    trio.stop(2).await;
    set(trio.node(0), "k", "v").await;
    set_back(&mut trio).await;
    trio.restart(1).await;
    trio.agree().await;
    set(trio.node(1), "k", "w").await;
    for node in trio.all() {
        eventually("the status page reports it", async || {
            let page = fetch(node, "/").await;
            page.contains("has lost log entries") && page.contains("has its lost entries back")
        })
        .await;
        let metrics = fetch(node, "/metrics").await;
        assert_eq!(
            metric(&metrics, "pentad_raft_member_log_losses_total{member=\"2\"}"),
            Some(1.0),
            "{metrics}"
        );
        eventually("it is ready", async || fetch(node, "/readyz").await.starts_with("HTTP/1.1 200 ")).await;
    }
    let info = format!("pentad_raft_member_info{{member=\"2\",version=\"{}\"}}", env!("CARGO_PKG_VERSION"));
    assert_eq!(metric(&fetch(trio.node(0), "/metrics").await, &info), Some(1.0));
    eventually("the lag of the stopped node grows", async || {
        metric(&fetch(trio.node(0), "/metrics").await, "pentad_raft_member_lag_seconds{member=\"3\"}")
            > Some(0.0)
    })
    .await;
}

/// Nobody can notice the image while the only node with the lost writes is down. Regression: that node then
/// followed the new leader, with other data at the same indexes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f20_f28_a_node_with_writes_that_its_cluster_has_lost_ends_and_keeps_them() {
    let mut trio = trio_with_image().await;
    trio.stop(2).await;
    for number in 0..10 {
        set(trio.node(0), "lost", &number.to_string()).await;
    }
    set_back(&mut trio).await;
    trio.stop(0).await;
    trio.restart(1).await;
    trio.restart(2).await;
    eventually("the two elect a leader", async || call(trio.node(2), put("k", "v")).await.is_ok()).await;
    trio.restart(0).await;
    let store = trio.node(0).store().unwrap();
    let error = tokio::time::timeout(PATIENCE, trio.node(0).failed()).await.unwrap().to_string();
    assert!(error.contains("may hold acknowledged writes that the cluster has lost"), "{error}");
    assert_eq!(store.get("lost").unwrap().as_deref(), Some(&b"9"[..]));
}
